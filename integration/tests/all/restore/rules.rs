//! What a restore does to topic settings, excluded topics, schema ids and access.

use serde_json::json;

use super::*;

#[test]
#[ignore = "gate"]
fn topics_keep_the_defaults_of_the_original_broker() {
    let site = Site::new();
    let mut original = site.options(true).set("log.retention.ms", -1).start();
    site.produce(&original, "a\n");
    site.take_point(&original);
    original.kill();
    for (name, retention_ms, has_override) in [("same", -1, false), ("other", 1, true)] {
        let options = site
            .options(false)
            .set("log.retention.ms", retention_ms)
            .set("log.initial.task.delay.ms", 0)
            .set("log.retention.check.interval.ms", 10);
        succeeds(site.restore(&options, &site.path(name), ""));
        let restored = options.data_dir(site.path(name)).start();
        let overrides = site.ask(&restored, "configs --describe --topic t");
        assert_eq!(overrides.contains("retention.ms=-1"), has_override, "{overrides}");
        assert_records(&restored, "0=a");
    }
}

#[test]
#[ignore = "gate"]
fn an_excluded_topic_holds_up_no_point_and_continues_at_its_last_offset() {
    let site = Site::new();
    let mut cluster = OttlaCluster::start_by_addresses(3, &site.options(true));
    let create =
        "topics --create --topic t --replica-assignment 3 --config ottla.backup.exclude=true";
    let bootstrap = cluster.bootstrap();
    let tiered = "--config remote.storage.enable=true";
    assert!(
        !site.run(&format!("{create} {tiered} --bootstrap-server {bootstrap}")).status.success()
    );
    site.ask(cluster.node(1), create);
    site.produce(cluster.node(1), "a\nneedle\n");
    site.take_point(cluster.node(1));
    cluster.node(3).stop();
    let excluded = site.take_point(cluster.node(1));
    let objects = files_under(&site.path("bucket/packs"));
    assert!(!objects.values().any(|bytes| bytes.windows(6).any(|it| it == b"needle")));

    cluster.start_again(&[3]);
    site.ask(cluster.node(1), "configs --alter --topic t --delete-config ottla.backup.exclude");
    let included = site.take_point(cluster.node(1));
    drop(cluster);
    for (name, time, records) in [("out", excluded, "2=b"), ("in", included, "0=a 1=needle 2=b")] {
        let options = OttlaOptions::default().data_dir(site.path(name));
        let said = succeeds(site.restore(&options, &site.path(name), &time));
        assert_eq!(said.contains("ottla.backup.exclude:\n  t\n"), name == "out", "{said}");
        let restored = options.start();
        site.produce(&restored, "b\n");
        assert_records(&restored, records);
    }
}

#[test]
#[ignore = "gate"]
fn schema_ids_jump_ahead_even_if_the_point_has_no_schema() {
    let site = Site::new();
    let register = |broker: &OttlaProcess, name: &str| {
        let schema = json!({"schema": json!(name).to_string()});
        broker.http().post(&format!("/subjects/{name}/versions"), &schema).ok()["id"].clone()
    };
    let mut original = site.options(true).with_http().start();
    let time = site.take_point(&original);
    assert_eq!(register(&original, "int"), 1);
    original.kill();
    site.replace(&original, &time);
    original.start_again();
    assert_eq!(register(&original, "long"), 100_001);
    original.restart();
    assert_eq!(register(&original, "string"), 100_002);
}

#[test]
#[ignore = "gate"]
fn a_restore_names_its_directory_and_the_access_that_it_brings_back() {
    let site = Site::new();
    let original = site
        .options(true)
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS")
        .start();
    let ask = |line: &str| site.ask(&original, line);
    let set_password = |user: &str, password: &str| {
        ask(&format!(
            "configs --alter --user {user} --add-config SCRAM-SHA-256=[password={password}]"
        ))
    };
    let right = "--allow-principal User:eve --operation Read --topic t";
    set_password("eve", "old");
    set_password("bob", "old");
    ask(&format!("acls --add {right}"));
    let time = site.take_point(&original);
    ask("configs --alter --user eve --delete-config SCRAM-SHA-256");
    set_password("bob", "new");
    set_password("amy", "new");
    ask(&format!("acls --remove --force {right}"));
    ask("acls --add --deny-principal User:eve --operation All --cluster");
    site.take_point(&original);

    let said = succeeds(site.restore(&OttlaOptions::default(), Path::new("relative"), &time));
    for expected in [
        site.path("relative").canonicalize().unwrap().to_str().unwrap(),
        "deleted user is back: eve",
        "earlier password is back: bob",
        "newer user is gone: amy",
        "deleted ACL is back: ",
        "newer ACL is gone: ",
    ] {
        assert!(said.contains(expected), "{expected}: {said}");
    }
}

#[test]
#[ignore = "gate"]
fn a_restore_before_every_start_needs_a_new_confirmation_for_each_loss() {
    let site = Site::new();
    let data = site.path("data");
    let options = site.options(true).data_dir(data.clone());
    let restore = |more: &str| site.restore(&options, &data, &format!("--if-needed {more}"));
    assert!(succeeds(restore("")).contains("the bucket has no backup"));
    fails(&restore("--confirm 1"), "there is no backup");
    let mut confirmation = String::new();
    for lines in ["a\n", "b\n"] {
        let mut broker = options.clone().start();
        site.produce(&broker, lines);
        site.take_point(&broker);
        broker.stop();
        assert!(succeeds(restore(&confirmation)).contains("it has its data"));
        fs::remove_dir_all(&data).unwrap();
        let refusal = restore(&confirmation);
        fails(&refusal, "If the cluster is lost");
        let message = String::from_utf8(refusal.stderr).unwrap();
        confirmation = message.split('`').find(|it| it.starts_with("--confirm")).unwrap().into();
        succeeds(restore(&confirmation));
    }
    assert_records(&options.start(), "0=a 1=b");
}
