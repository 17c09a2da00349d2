//! What the broker creates or writes for a group needs the rights of the client that asked for it.

use kafka_protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};
use kafka_protocol::messages::{
    AlterConfigsRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest,
    StreamsGroupHeartbeatRequest, alter_configs_request as replace,
    incremental_alter_configs_request as change,
};
use ottla_config::{AuthorizerSettings, DEAD_LETTER_TOPIC};
use ottla_integration::OttlaOptions;
use ottla_integration::raw::RawClient;
use ottla_integration::wait::wait_for;
use serde_json::json;

use super::cases::text;
use super::{STRANGER, WAIT, append, create, creation, start};
use crate::cluster_faults::{command_output, wait_for_line};

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
fn internal_topics_need_create_and_dead_letters_need_write() {
    let (broker, mut admin) = start();
    assert_eq!(admin.create_topic("t", 1).unwrap(), 0);
    let mut grant = |right| create(&mut admin, vec![creation(right, &STRANGER.to_string())]);
    grant("All Group *");
    grant("Describe Topic *");
    let client = &mut RawClient::connect_from(STRANGER, broker.port()).unwrap();

    assert_eq!(name_dead_letter_topic(client), [29, 29]);
    grant("Write Topic dlq.jobs");
    assert_eq!(name_dead_letter_topic(client), [0, 0]);

    wait_for("a coordinator", WAIT, || join(client));
    let status = join(client).unwrap();
    assert!(status.contains("no right to create app-changelog"), "{status}");
    grant("Create Topic app-changelog");
    wait_for("the changelog", WAIT, || join(client).filter(String::is_empty));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
fn dead_letters_wait_while_whoever_named_their_topic_lacks_a_right() {
    let (broker, mut admin) = start();
    assert_eq!((admin.create_topic("t", 1).unwrap(), append(&mut admin, "t")), (0, 0));
    let mut grant = |right| create(&mut admin, vec![creation(right, &STRANGER.to_string())]);
    let run = |command| command_output(command, &broker.bootstrap());
    run("topics --create --topic dlq.jobs --config errors.deadletterqueue.group.enable=true");
    grant("AlterConfigs Group queue");
    grant("Write Topic dlq.jobs");
    let client = &mut RawClient::connect_from(STRANGER, broker.port()).unwrap();
    assert_eq!(name_dead_letter_topic(client), [0, 0]);
    // Neither another setting nor an attempt on the stored owner changes who answers for them.
    run("configs --alter --group queue --add-config share.auto.offset.reset=earliest");
    let removal = change::AlterableConfig::default()
        .with_name(text("ottla.share.dead.letter.owner"))
        .with_config_operation(1);
    let group = change::AlterConfigsResource::default()
        .with_resource_type(32)
        .with_resource_name(text("queue"))
        .with_configs(vec![removal]);
    client.call(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![group])).unwrap();

    run("console-share-consumer --topic t --group queue --reject --max-messages 1");
    wait_for_line("(127.0.0.9 User:ANONYMOUS) needs Read on the source topic", || broker.log());
    let has_letter = || run("get-offsets --topic dlq.jobs").contains("dlq.jobs:0:1");
    assert!(!has_letter());
    grant("Read Topic t");
    wait_for("the letter", WAIT, || has_letter().then_some(()));

    let denial = "--deny-principal User:ANONYMOUS --deny-host 127.0.0.9 --operation Write";
    let change_denial = |how: &str| {
        command_output(&format!("acls {how} {denial} --topic dlq.jobs"), &broker.bootstrap())
    };
    change_denial("--add");
    assert_eq!(append(&mut admin, "t"), 0);
    run("console-share-consumer --topic t --group queue --reject --max-messages 1");
    wait_for("the doctor's finding", WAIT, || {
        let report = crate::monitoring::run("doctor", &broker.bootstrap(), "").out;
        let report = Vec::from_iter(report.split_whitespace()).join(" ");
        report.contains("needs Write on the dead-letter topic").then_some(())
    });
    assert!(has_letter(), "the second letter waits");
    change_denial("--remove --force");
    wait_for("the second letter", WAIT, || {
        run("get-offsets --topic dlq.jobs").contains("dlq.jobs:0:2").then_some(())
    });
}

#[test]
#[ignore = "gate"]
fn a_new_queue_reports_an_open_or_a_forbidden_dead_letter_topic() {
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let broker = OttlaOptions::default()
        .with_http()
        .set("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("listener.name.plaintext.plain.sasl.jaas.config", format!(r#"{module} user_ann="a";"#))
        .set("authorizer.class.name", AuthorizerSettings::CLASS_NAME)
        .set("allow.everyone.if.no.acl.found", true)
        .start();
    let ann = broker.http().login("ann", "a");
    let login = tempfile::NamedTempFile::new().unwrap();
    let settings = "security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN sasl.username=ann";
    std::fs::write(&login, format!("{settings} sasl.password=a").replace(' ', "\n")).unwrap();
    let allow = |right: &str| {
        let words = format!("acls --add --command-config {}", login.path().display());
        command_output(&format!("{words} --allow-principal User:{right}"), &broker.bootstrap())
    };
    let create = || ann.post("/api/queues", &json!({"topic": "jobs"}));
    let warnings = || create().ok()["warnings"].to_string();

    assert_eq!(warnings(), "[]");
    allow("ann --operation All --topic jobs");
    assert!(warnings().contains("dlq.jobs gets the failed jobs of jobs, but is open to all"));
    allow("ann --operation All --topic dlq.jobs");
    assert_eq!(warnings(), "[]");
    allow("bob --operation All --topic dlq.mail");
    assert_eq!(ann.post("/api/queues", &json!({"topic": "mail"})).status, 403);
    allow("bob --operation All --cluster");
    assert!(warnings().contains("cannot check who may read"));
}

/// The error codes of both requests that change settings.
fn name_dead_letter_topic(client: &mut RawClient) -> [i16; 2] {
    macro_rules! code {
        ($request:ty, $parts:ident) => {{
            let setting = $parts::AlterableConfig::default()
                .with_name(text(DEAD_LETTER_TOPIC))
                .with_value(Some(text("dlq.jobs")));
            let group = $parts::AlterConfigsResource::default()
                .with_resource_type(32)
                .with_resource_name(text("queue"))
                .with_configs(vec![setting]);
            let request = <$request>::default().with_resources(vec![group]);
            client.call(1, &request).unwrap().responses[0].error_code
        }};
    }
    [code!(AlterConfigsRequest, replace), code!(IncrementalAlterConfigsRequest, change)]
}

/// Joins a streams group that has one store, and returns the text of the statuses.
fn join(client: &mut RawClient) -> Option<String> {
    client.call(1, &FindCoordinatorRequest::default().with_key(text("app"))).unwrap();
    let part = Subtopology::default()
        .with_source_topics(vec![text("t")])
        .with_state_changelog_topics(vec![TopicInfo::default().with_name(text("app-changelog"))]);
    let request = StreamsGroupHeartbeatRequest::default()
        .with_group_id(text("app"))
        .with_member_id(text("member"))
        .with_rebalance_timeout_ms(9_000)
        .with_topology(Some(Topology::default().with_subtopologies(vec![part])))
        .with_active_tasks(Some(Vec::new()))
        .with_standby_tasks(Some(Vec::new()))
        .with_warmup_tasks(Some(Vec::new()));
    let response = client.call(0, &request).unwrap();
    let details = response.status.iter().flatten().map(|it| it.status_detail.as_str());
    (response.error_code == 0).then(|| details.collect())
}
