//! Kafka's protections survive a takeover or stop it, and the advice of each refusal works.

use super::*;

pub(super) const OPEN_AUTHORIZER: [&str; 3] = [
    "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
    "allow.everyone.if.no.acl.found=true",
    "ottla.zookeeper.allow.unauthorized.writes=true",
];

/// Asserts that the dry run and the start both refuse for `reason`, and returns the start's output.
#[track_caller]
pub(super) fn refused(properties: &Path, overrides: &[&str], reason: &str) -> String {
    let options: String = overrides.iter().flat_map(|pair| [" --override ", pair]).collect();
    let planned = ottla(&format!("start --dry-run {}{options}", properties.display()));
    assert!(planned.as_ref().is_err_and(|text| text.contains(reason)), "{reason}: {planned:?}");
    let mut broker = spawn(properties, overrides);
    assert_eq!(broker.wait_for_exit(LIMIT).code(), Some(1));
    assert!(broker.output().contains(reason), "{reason}: {}", broker.output());
    broker.output()
}

/// Runs the `ottla zookeeper-shell` command that `advice` quotes, as pasted into a shell.
#[track_caller]
fn follow(advice: &str) {
    let words = advice.split('`').find_map(|it| it.strip_prefix("ottla zookeeper-shell "));
    let line = format!("\"$0\" zookeeper-shell {}", words.expect("a command"));
    let output = Command::new("sh").args(["-c", &line]).arg(binary::ottla()).output();
    assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{line}: {output:?}");
}

#[test]
fn dynamic_security_settings_are_refused_and_limits_are_imported() {
    let kafka = Stopped::with_isr("0");
    let properties = kafka.broker(0, &fixture(1));
    let (closed, allowed) = ("max.connections.per.ip", "max.connections.per.ip.overrides");
    let defaults = format!(
        r#"{{"config":{{"{closed}":"0","{allowed}":"127.0.0.1:50","num.io.threads":"-1"}}}}"#
    );
    kafka.create("/config/brokers/<default>", &defaults);
    let own = format!(r#"{{"config":{{"{closed}":"0","ssl.key.password":"s3cret"}}}}"#);
    kafka.create("/config/brokers/0", &own);
    let advice = refused(&properties, &[], "with ssl.key.password, which");
    assert!(!advice.contains("s3cret"), "{advice}");
    follow(&advice);
    let _broker = ready(spawn(&properties, &["quota.producer.default=1000"]));
    for (entity, expected) in [
        ("--broker-defaults", "max.connections.per.ip=0"),
        ("--broker 0", "max.connections.per.ip=0"),
        ("--entity-type clients --entity-default", "producer_byte_rate=1000"),
    ] {
        let found = ottla(&format!("configs --describe {entity} -b {}", kafka.address(0)));
        assert!(found.as_ref().is_ok_and(|it| it.contains(expected)), "{entity}: {found:?}");
    }
}

#[test]
fn the_dry_run_checks_logins_stores_listeners_and_the_authorizer() {
    let kafka = Stopped::with_isr("0");
    let properties = kafka.broker(0, &fixture(1));
    let with = |other: &str| format!("listeners=PLAINTEXT://127.0.0.1:0,{other}://127.0.0.1:0");
    refused(&properties, &[&with("SASL_PLAINTEXT"), "sasl.enabled.mechanisms=GSSAPI"], "GSSAPI");
    refused(&properties, &[&with("SSL"), "ssl.keystore.location=absent"], "absent");
    let taken = format!("listeners=PLAINTEXT://{}", kafka.server.address());
    refused(&properties, &[&taken], "cannot listen");
    let mut closed = vec![OPEN_AUTHORIZER[0], OPEN_AUTHORIZER[2]];
    refused(&properties, &closed, "add User:ANONYMOUS to super.users");
    closed.push("super.users=User:ANONYMOUS");
    let _broker = ready(spawn(&properties, &closed));
    dry_run(&properties).expect("the running broker's lock and ports are no obstacle");
}

#[test]
fn protected_znodes_are_refused_until_they_are_opened() {
    let kafka = Stopped::with_isr("0");
    let (properties, remedy) = (kafka.broker(0, &fixture(1)), "--zookeeper.acl unsecure");
    refused(&properties, &["zookeeper.set.acl=true"], remedy);
    for (path, others) in [("/config/topics/t", ""), ("/brokers/topics", ",world:anyone:r")] {
        let set = |acl: &str| kafka.shell(&format!("addauth digest a:b\nsetAcl {path} {acl}"));
        set(&format!("auth::cdrwa{others}")).expect("protected");
        assert!(refused(&properties, &[], remedy).contains(path));
        set("world:anyone:cdrwa").expect("opened");
    }
    ready(spawn(&properties, &[]));
}

#[test]
fn an_import_without_zookeeper_does_not_open_topics_to_everybody() {
    let kafka = Stopped::with_isr("0");
    let properties = kafka.broker(0, &fixture(1));
    let mut overrides = [&OPEN_AUTHORIZER[..], &["zookeeper.connect="]].concat();
    for advice in ["ottla.unknown.logs=import", "allow.everyone.if.no.acl.found=false"] {
        refused(&properties, &overrides, advice);
        overrides.push(advice);
    }
    let _broker = ready(spawn(&properties, &overrides));
    assert_eq!(
        ottla(&format!("topics --list -b {}", kafka.address(0))).expect("a list").trim(),
        ""
    );
    assert_eq!(kafka.segment(0), fixture(1));
}

#[test]
fn a_takeover_waits_for_a_late_zookeeper_whatever_the_policy_for_unknown_logs() {
    for policy in ["ottla.unknown.logs=quarantine", "ottla.unknown.logs=import"] {
        let mut kafka = Stopped::with_isr("0");
        let properties = kafka.broker(0, &fixture(1));
        kafka.server.kill();
        let broker = spawn(&properties, &[policy, "zookeeper.connection.timeout.ms=1"]);
        wait_for("the wait", LIMIT, || broker.output().find("waiting for ZooKeeper"));
        kafka.server.start_again();
        assert!(ready(broker).output().contains("takes over the Kafka cluster"));
        assert_eq!(kafka.segment(0), fixture(1));
    }
}

#[test]
fn acl_changes_in_zookeeper_after_a_takeover_are_reported() {
    let kafka = Stopped::with_isr("0");
    let old = "/kafka-acl-changes/acl_changes_0000000000";
    kafka.create(old, "Topic:old");
    let resources = ["/kafka-acl/Topic/other", "/kafka-acl-extended/prefixed/Topic/other"];
    let acls = r#"{"version":1,"acls":[]}"#;
    for path in resources {
        kafka.create(path, acls);
    }
    let broker = ready(spawn(&kafka.broker(0, &fixture(1)), &OPEN_AUTHORIZER));
    wait_for("the old notification to go", LIMIT, || kafka.shell(&format!("get {old}")).err());
    for path in resources {
        assert!(kafka.shell(&format!("set {path} {acls}")).is_err(), "{path}");
        assert!(kafka.shell(&format!("create {path}2 {acls}")).is_err(), "{path}");
        assert!(kafka.shell(&format!("delete {path}")).is_err(), "{path}");
        assert!(kafka.shell(&format!("get {path}")).is_ok(), "{path}");
    }
    kafka.create("/kafka-acl-extended-changes/acl_changes_0000000000", "Topic:new");
    wait_for("the warning", LIMIT, || broker.output().find("Topic:new"));
    assert!(!broker.output().contains("Topic:old"));
    let doctor = || ottla(&format!("doctor -b {}", kafka.address(0))).unwrap_or_else(|text| text);
    follow(&doctor());
    assert!(!doctor().contains("ACL change"));
}

#[test]
fn acl_znodes_cannot_be_created_after_a_takeover() {
    let kafka = Stopped::with_isr("0");
    let _broker = ready(spawn(&kafka.broker(0, &fixture(1)), &OPEN_AUTHORIZER));
    for root in ["/kafka-acl", "/kafka-acl-extended"] {
        wait_for("the root", LIMIT, || kafka.shell(&format!("ls {root}")).ok());
        assert!(kafka.shell(&format!("create {root}/Topic x")).is_err(), "{root}");
    }
}

#[test]
fn brokers_with_a_scram_user_each_form_a_quorum_after_a_full_restart() {
    let kafka = Stopped::with_isr("0");
    let znode = format!(r#"{{"version":1,"config":{{"SCRAM-SHA-256":"{PENCIL}"}}}}"#);
    let files = [0, 1].map(|id| {
        kafka.create(&format!("/config/users/b{id}"), &znode);
        kafka.broker(id, &fixture(1))
    });
    let start = |id: usize| {
        let listeners =
            format!("listeners=PLAINTEXT://{},SASL_PLAINTEXT://127.0.0.1:0", kafka.address(id));
        let login = format!(
            "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"b{id}\" password=\"pencil\";"
        );
        let overrides = [
            "security.inter.broker.protocol=SASL_PLAINTEXT",
            "sasl.enabled.mechanisms=SCRAM-SHA-256",
            "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256",
            &listeners,
            &login,
        ];
        spawn(&files[id], &overrides)
    };
    let brokers = [0, 1].map(|id| ready(start(id)));
    super::set_ups::await_two_voters(&kafka.address(0));
    drop(brokers);
    drop([0, 1].map(start).map(ready));
}
