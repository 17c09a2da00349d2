//! Tests of the authorizer. All clients are anonymous and are told apart by their loopback
//! addresses, so that these tests depend on no authentication mechanism.

mod cases;
mod group_cases;
mod nodes;
mod on_behalf;
mod on_kafka;
mod verdicts;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use bytes::Bytes;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::*;
use ottla_config::AuthorizerSettings;
use ottla_integration::metrics::{Page, sum};
use ottla_integration::ottla::{OttlaOptions, OttlaProcess};
use ottla_integration::raw::{RawClient, batch};
use ottla_integration::wait::wait_for;
use ottla_metadata::acl::{Operation, ResourceKind};
use ottla_wire::codec::ApiKey;

use self::cases::{Case, text};
use crate::cluster_faults::{command_output, wait_for_line};

const DENIALS: [i16; 4] = [29, 30, 31, 53];
/// A topic, a group and a transactional id that only the administrator may know of.
const HIDDEN: &str = "hidden";
/// An address that has no rights, unless a test grants it some.
const STRANGER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);
const WAIT: std::time::Duration = std::time::Duration::from_secs(60);

/// The ACL that gives a host a right, written `Operation Type name`.
fn creation(right: &str, host: &str) -> AclCreation {
    let [operation, kind, name] = Vec::from_iter(right.split(' '))[..] else { panic!("{right}") };
    AclCreation::default()
        .with_resource_type(ResourceKind::from_name(kind).unwrap().code())
        .with_resource_name(text(name))
        .with_principal(text("User:ANONYMOUS"))
        .with_host(text(host))
        .with_operation(Operation::from_name(operation).unwrap().code())
        .with_permission_type(3)
}

fn create(admin: &mut RawClient, acls: Vec<AclCreation>) {
    let response = admin.call(3, &CreateAclsRequest::default().with_creations(acls)).unwrap();
    assert!(response.results.iter().all(|it| it.error_code == 0), "{response:?}");
}

fn with_authorizer() -> OttlaOptions {
    OttlaOptions::default()
        .set("authorizer.class.name", AuthorizerSettings::CLASS_NAME)
        .set("offsets.topic.num.partitions", 1)
        .set("share.coordinator.state.topic.num.partitions", 1)
        .set("transaction.state.log.num.partitions", 1)
}

fn rights_of_localhost() -> Vec<AclCreation> {
    let all = ["All Topic *", "All Group *", "All TransactionalId *", "All Cluster kafka-cluster"];
    all.map(|right| creation(right, "127.0.0.1")).into()
}

/// A broker on which 127.0.0.1 has every right and nobody else has any, and a client from there.
fn start() -> (OttlaProcess, RawClient) {
    let options = with_authorizer().set("ottla.metrics.listener", "127.0.0.1:0");
    let mut broker = options.set("super.users", "User:ANONYMOUS").start();
    create(&mut RawClient::connect(broker.port()).unwrap(), rights_of_localhost());
    broker.set("super.users", "");
    broker.restart();
    let admin = RawClient::connect(broker.port()).unwrap();
    (broker, admin)
}

fn append(client: &mut RawClient, topic: &str) -> i16 {
    client.send_batch(topic, 0, -1, batch(None, &[Bytes::from_static(b"v")])).unwrap();
    client.produced().unwrap().error
}

/// Creates the topics, offsets, transactional id and ACL that the cases use or must not see.
fn populate(broker: &OttlaProcess, admin: &mut RawClient) {
    for topic in ["t", "d", HIDDEN] {
        assert_eq!((admin.create_topic(topic, 1).unwrap(), append(admin, topic)), (0, 0));
    }
    for (group, topic) in [("g", "t"), ("g", HIDDEN), (HIDDEN, HIDDEN)] {
        let reset =
            format!("--reset-offsets --to-latest --execute --group {group} --topic {topic}");
        let output = command_output(&format!("consumer-groups {reset}"), &broker.bootstrap());
        assert!(output.contains("NEW-OFFSET"), "{output}");
    }
    let find = FindCoordinatorRequest::default().with_key_type(1).with_key(text(HIDDEN));
    let init = InitProducerIdRequest::default().with_transactional_id(Some(text(HIDDEN)));
    wait_for("a transactional id", WAIT, || {
        admin.call(1, &find).unwrap();
        let response = admin.call(4, &init.clone().with_transaction_timeout_ms(9_000)).unwrap();
        (response.error_code == 0).then_some(())
    });
    create(admin, vec![creation("Read Topic t", "*").with_principal(text("User:victim"))]);
}

/// All that a request could change: the metadata log and every partition, internal ones included.
fn state(broker: &OttlaProcess) -> [String; 3] {
    let run = |command| command_output(command, &broker.bootstrap());
    let quorum = run("metadata-quorum describe --status");
    let committed = quorum.lines().find(|line| line.starts_with("HighWatermark")).unwrap();
    [committed.to_owned(), run("get-offsets --time -1"), run("get-offsets --time -2")]
}

/// The address that has the rights of case `index`, except the one at position `lacks`.
fn host(index: usize, lacks: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 1, index.try_into().unwrap(), (lacks + 1).try_into().unwrap())
}

fn assert_every_version_has_a_case(admin: &mut RawClient, cases: &[Case]) {
    let versions =
        |case: &Case| Vec::from_iter(case.versions.clone().map(|it| (case.key as i16, it)));
    let covered: BTreeSet<_> = cases.iter().flat_map(versions).collect();
    let before_login = [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];
    for api in admin.call(0, &ApiVersionsRequest::default()).unwrap().api_keys {
        let key = ApiKey::try_from(api.api_key).unwrap();
        for version in api.min_version..=api.max_version {
            let is_covered = covered.contains(&(api.api_key, version));
            assert!(is_covered || before_login.contains(&key), "no case for {key:?} {version}");
        }
    }
}

#[test]
#[ignore = "gate"]
fn every_request_needs_exactly_its_rights_in_every_version() {
    let (broker, mut admin) = start();
    populate(&broker, &mut admin);
    let all = admin.call(12, &MetadataRequest::default().with_topics(None)).unwrap().topics;
    let topic = all.iter().find(|it| it.name == Some(text("t"))).unwrap();
    let (cases, id) = (cases::all(topic), topic.topic_id.to_string());
    assert_every_version_has_a_case(&mut admin, &cases);
    let mut acls = Vec::new();
    for (index, Case { rights, .. }) in cases.iter().enumerate() {
        for lacks in 0..=rights.len() {
            let held = rights.iter().enumerate().filter(|(at, _)| *at != lacks);
            acls.extend(held.map(|(_, it)| creation(it.0, &host(index, lacks).to_string())));
        }
    }
    create(&mut admin, acls);
    let connect = |from| RawClient::connect_from(from, broker.port()).unwrap();

    // A missing share group is reported before a denied topic.
    let create_queue = cases.iter().find(|it| it.key == ApiKey::AlterShareGroupOffsets).unwrap();
    wait_for("a share group", WAIT, || {
        (create_queue.send)(&mut admin, 0).1.iter().all(|code| *code == 0).then_some(())
    });
    let before = state(&broker);
    for (index, case) in cases.iter().enumerate() {
        let stranger = case.rights.first().map(|it| (Ipv4Addr::new(127, 2, 0, 1), it));
        let partial = case.rights.iter().enumerate().map(|(at, it)| (host(index, at), it));
        for (from, (right, code)) in partial.filter(|(_, it)| it.1 != 0).chain(stranger) {
            let mut client = connect(from);
            for version in case.versions.clone() {
                let (response, codes) = (case.send)(&mut client, version);
                let what =
                    format!("{:?} {version} from {from} without {right}: {response}", case.key);
                let errors: BTreeSet<_> = codes.into_iter().filter(|it| *it != 0).collect();
                assert_eq!(errors, (*code != 0).then_some(*code).into_iter().collect(), "{what}");
                assert!(!response.contains(HIDDEN), "{what}");
                assert!(!(response.contains(&id) && response.contains("\"t\"")), "{what}");
            }
        }
    }
    assert_eq!(state(&broker), before);

    for (index, case) in cases.iter().enumerate() {
        let mut client = connect(host(index, case.rights.len()));
        let sees_all = case.rights.iter().any(|(right, _)| right.contains(" Cluster "));
        for version in case.versions.clone() {
            let (response, codes) = (case.send)(&mut client, version);
            let what = format!("{:?} {version} with {:?}: {response}", case.key, case.rights);
            assert!(!codes.iter().any(|code| DENIALS.contains(code)), "{what}");
            assert!(sees_all || !response.contains(HIDDEN), "{what}");
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
fn a_group_reveals_no_topic_that_the_caller_may_not_describe() {
    let (broker, mut admin) = start();
    populate(&broker, &mut admin);
    let rights = ["Read Group *", "Describe Topic d"];
    create(&mut admin, rights.map(|it| creation(it, &STRANGER.to_string())).into());
    let mut stranger = RawClient::connect_from(STRANGER, broker.port()).unwrap();
    let all = admin.call(12, &MetadataRequest::default().with_topics(None)).unwrap().topics;
    for pair in group_cases::membership().chunks(2) {
        let [join, describe] = pair else { panic!("a join and a description") };
        wait_for(&format!("a denial of {:?}", describe.key), WAIT, || {
            (join.send)(&mut admin, *join.versions.end());
            let (response, codes) = (describe.send)(&mut stranger, *describe.versions.end());
            (codes == [29] && !response.contains("\"t\"")).then_some(())
        });
    }
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text("pattern"))
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(9_000)
        .with_subscribed_topic_regex(Some(text(".*")))
        .with_topic_partitions(Some(Vec::new()));
    let assigned = wait_for("an assignment", WAIT, || {
        let topics = stranger.call(1, &join).unwrap().assignment?.topic_partitions;
        (!topics.is_empty()).then(|| Vec::from_iter(topics.iter().map(|it| it.topic_id)))
    });
    assert_eq!(assigned, [all.iter().find(|it| it.name == Some(text("d"))).unwrap().topic_id]);
}

#[test]
fn a_change_of_settings_cannot_open_the_registry_to_wildcards() {
    let (broker, _admin) = start();
    let bootstrap = broker.bootstrap();
    let run = |command: &str| command_output(command, &bootstrap);
    let settings = "--config flush.messages=1 --config max.message.bytes=8388608";
    run(&format!("topics --create --topic _schemas {settings}"));
    run("acls --add --allow-principal User:alice --operation Write --topic *");
    let refusal = run("configs --alter --topic _schemas --add-config max.message.bytes=9000000");
    assert!(refusal.contains("would let wildcard ACLs write"), "{refusal}");
    assert!(run("acls --explain alice Write orders").contains("ALLOWED"));
    assert!(run("acls --explain alice Write _schemas").contains("DENIED"));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
fn a_denial_is_logged_once_with_a_command_that_lifts_it() {
    let (mut broker, mut admin) = start();
    assert_eq!(admin.create_topic("t", 1).unwrap(), 0);
    let bootstrap = broker.bootstrap();
    let run = |command: &str| command_output(command, &bootstrap);
    let mut client = RawClient::connect_from(STRANGER, broker.port()).unwrap();
    assert_eq!([append(&mut client, "t"), append(&mut client, "t")], [29, 29]);
    wait_for_line("access denied", || broker.log());
    let log = broker.log();
    assert_eq!(log.matches("access denied").count(), 1, "{log}");
    let denied = r#"ottla_access_denied_total{resource="Topic",operation="Write"}"#;
    assert_eq!(sum(&Page::scrape(&mut broker), denied), Some(2.0));
    let advice = log.split_once("run `ottla ").unwrap().1.split_once('`').unwrap().0;
    assert!(run(advice).contains("Adding ACLs for resource"));
    assert_eq!(append(&mut client, "t"), 0);
    let entry = "\t(principal=User:ANONYMOUS, host=*, operation=WRITE, permissionType=ALLOW)";
    assert!(run("acls --list --topic t").contains(entry));

    let explain = || run("acls --explain ANONYMOUS Write t --host 127.0.0.9");
    assert!(explain().starts_with("ALLOWED"), "{}", explain());
    let deny = "acls --add --deny-principal User:* --deny-host 127.0.0.8/31";
    run(&format!("{deny} --topic t --resource-pattern-type prefixed"));
    assert_eq!([append(&mut client, "t"), append(&mut admin, "t")], [29, 0]);
    let denied = explain();
    assert!(denied.starts_with("DENIED") && denied.contains("All Topic prefix t"), "{denied}");
    let advice = denied.split_once("to allow it: ottla ").unwrap().1.trim().replace('\'', "");
    assert!(run(&advice.replace(" --force", "")).contains("nothing was removed"));
    assert_eq!(run(&advice), "Removed 1 ACL.\n");
    assert_eq!(append(&mut client, "t"), 0);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
fn a_right_does_not_reveal_more_than_it_covers() {
    let (broker, mut admin) = start();
    assert_eq!(admin.create_topic("hidden.one", 1).unwrap(), 0);
    create(
        &mut admin,
        ["Create Topic *", "Read Topic n"].map(|it| creation(it, "127.0.0.9")).into(),
    );
    let mut client = RawClient::connect_from(STRANGER, broker.port()).unwrap();
    let topics = ["n", "hidden_one"].map(|name| {
        let topic = create_topics_request::CreatableTopic::default().with_name(text(name));
        topic.with_num_partitions(1).with_replication_factor(1)
    });
    let response = client.call(7, &CreateTopicsRequest::default().with_topics(topics.into()));
    let [created, collided] = &response.unwrap().topics[..] else { panic!("two topics") };
    assert_eq!((created.error_code, created.topic_config_error_code), (0, 29));
    assert_eq!((created.configs.as_deref(), collided.error_code), (Some(&[][..]), 17));
    assert!(!format!("{collided:?}").contains("hidden.one"));

    let all = MetadataRequest::default().with_topics(None);
    let all = all.with_include_topic_authorized_operations(true);
    let seen =
        client.call(10, &all.clone().with_include_cluster_authorized_operations(true)).unwrap();
    let operations: Vec<_> = seen.topics.iter().map(|it| it.topic_authorized_operations).collect();
    assert_eq!(
        (operations, seen.cluster_authorized_operations),
        (vec![1 << 3 | 1 << 5 | 1 << 8], 0)
    );

    let id = admin.call(10, &all).unwrap().topics[0].topic_id;
    let topic =
        delete_topics_request::DeleteTopicState::default().with_name(None).with_topic_id(id);
    let response =
        client.call(6, &DeleteTopicsRequest::default().with_topics(vec![topic])).unwrap();
    assert_eq!((response.responses[0].error_code, &response.responses[0].name), (29, &None));
}

#[test]
fn commands_need_no_more_rights_than_kafkas_and_name_a_denial_as_such() {
    let (broker, mut admin) = start();
    let run = |command: &str| command_output(command, &broker.bootstrap());
    assert_eq!(["t", HIDDEN].map(|topic| admin.create_topic(topic, 1).unwrap()), [0, 0]);
    run("acls --add --deny-principal User:* --operation Describe --topic hidden --cluster");
    assert!(run("topics --describe --topic t").contains("PartitionCount: 1"));
    for command in ["consume hidden --max-messages 1", "cluster status"] {
        let output = run(command);
        assert!(output.contains("is denied") && !output.contains("quorum"), "{command}: {output}");
    }
}

#[test]
fn acls_are_not_accepted_or_silently_ignored_without_an_authorizer() {
    let (mut broker, _) = start();
    broker.set("authorizer.class.name", "");
    broker.restart();
    wait_for_line("this node does not enforce them", || broker.log());
    let output =
        command_output("acls --add --allow-principal User:a --cluster", &broker.bootstrap());
    assert!(output.contains("this broker has no authorizer"), "{output}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
fn the_logged_remedy_lets_a_producer_start() {
    let (broker, _) = start();
    let mut client = RawClient::connect_from(STRANGER, broker.port()).unwrap();
    let follow = |denial: &str| {
        wait_for_line(denial, || broker.log());
        let log = broker.log();
        let line = log.lines().find(|line| line.contains(denial)).unwrap();
        let command = line.split('`').nth(1).unwrap().trim_start_matches("ottla ");
        assert!(command.contains("--operation Write"), "{line}");
        command_output(command, &broker.bootstrap());
    };
    let init = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(1_000);
    assert_eq!(client.call(1, &init).unwrap().error_code, 31);
    follow("may write to no topic");
    assert_eq!(client.call(1, &init).unwrap().error_code, 0);

    let find = FindCoordinatorRequest::default().with_key(text("x")).with_key_type(1);
    assert_eq!(client.call(1, &find).unwrap().error_code, 53);
    follow("TransactionalId x");
    let init = init.with_transactional_id(Some(text("x")));
    wait_for("a producer id", WAIT, || {
        client.call(1, &find).unwrap();
        (client.call(1, &init).unwrap().error_code == 0).then_some(())
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
fn a_hidden_transaction_does_not_seem_to_hang_to_one_who_could_abort_it() {
    let (broker, mut admin) = start();
    populate(&broker, &mut admin);
    let listed = admin.call(0, &ListTransactionsRequest::default()).unwrap().transaction_states;
    let lookup =
        ListTransactionsRequest::default().with_producer_id_filters(vec![listed[0].producer_id]);
    let mut stranger = RawClient::connect_from(STRANGER, broker.port()).unwrap();
    assert_eq!(stranger.call(0, &lookup).unwrap(), ListTransactionsResponse::default());
    create(&mut admin, vec![creation("Alter Cluster kafka-cluster", &STRANGER.to_string())]);
    assert_eq!(stranger.call(0, &lookup).unwrap().error_code, 53);
    assert_eq!(admin.call(0, &lookup).unwrap().transaction_states, listed);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
fn naming_a_dead_letter_topic_needs_the_right_to_write_to_it() {
    let (broker, mut admin) = start();
    let rights = ["AlterConfigs Group g", "Write Topic dlq.own"];
    create(&mut admin, rights.map(|right| creation(right, &STRANGER.to_string())).into());
    let mut client = RawClient::connect_from(STRANGER, broker.port()).unwrap();
    macro_rules! set {
        ($module:ident, $request:ty, $topic:expr) => {{
            let setting = $module::AlterableConfig::default()
                .with_name(text(ottla_config::DEAD_LETTER_TOPIC))
                .with_value(Some(text($topic)));
            let group = $module::AlterConfigsResource::default()
                .with_resource_type(32)
                .with_resource_name(text("g"))
                .with_configs(vec![setting]);
            let request = <$request>::default().with_resources(vec![group]);
            client.call(1, &request).unwrap().responses[0].error_code
        }};
    }
    for (topic, code) in [("dlq.other", 29), (" dlq.other ", 29), ("dlq.own", 0)] {
        let whole = set!(alter_configs_request, AlterConfigsRequest, topic);
        let part = set!(incremental_alter_configs_request, IncrementalAlterConfigsRequest, topic);
        assert_eq!((whole, part), (code, code), "{topic}");
    }
}
