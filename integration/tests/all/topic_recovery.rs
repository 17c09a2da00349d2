//! `ottla backup recover`: the choice of the restore point, its refusals, and the scenarios of
//! `clients/python/recovered.py`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use ottla_integration::tools::{Python, browser_script};
use ottla_integration::{ChildProcess, OttlaCluster, OttlaOptions, OttlaProcess, binary, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

fn options(bucket: &TempDir) -> OttlaOptions {
    OttlaOptions::default()
        .set("ottla.remote.url", format!("file://{}", bucket.path().display()))
        .set("ottla.backup.enable", true)
        .set("ottla.backup.interval.ms", 3_600_000)
        .set("offsets.topic.num.partitions", 3)
        .set("group.initial.rebalance.delay.ms", 0)
}

/// A single broker with a backup.
struct Site {
    broker: OttlaProcess,
    bucket: TempDir,
}

impl Site {
    fn start() -> Self {
        let bucket = tempfile::tempdir().unwrap();
        Self { broker: options(&bucket).with_http().start(), bucket }
    }

    fn run(&self, line: &str, input: &str) -> Output {
        let mut command = Command::new(binary::ottla());
        command.args(line.split(' ')).args(["-b", &self.broker.bootstrap()]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }

    #[track_caller]
    fn succeed(&self, line: &str) -> String {
        let output = self.run(line, "");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    fn fail(&self, line: &str, reason: &str) {
        let output = self.run(line, "");
        assert!(!output.status.success(), "{output:?}");
        let text = [&output.stdout[..], &output.stderr].concat();
        assert!(String::from_utf8_lossy(&text).contains(reason), "{output:?}");
    }

    /// Produces `lines`, and returns the option that selects a restore point with them.
    fn save(&self, topic: &str, lines: &str) -> String {
        assert!(self.run(&format!("produce {topic}"), lines).status.success());
        let point: Value = serde_json::from_str(&self.succeed("backup now --output json")).unwrap();
        format!("--time {}", point["time"].as_str().unwrap())
    }

    fn records(&self, topic: &str) -> String {
        self.succeed(&format!("cat -C -t {topic} -e -q -f %o=%s,"))
    }
}

#[test]
fn the_deleted_topic_is_found_behind_its_successor_and_overwrites_nothing() {
    let site = Site::start();
    let too_early = site.save("other", "x\n");
    let early = site.save("bills", "a\nb\n");
    site.succeed("trim bills --offset 1 --yes");
    let last = site.save("bills", "c\n");
    site.succeed("topics --delete --topic bills");
    site.save("scratch", "x\n");
    site.succeed("topics --delete --topic scratch");
    site.save("bills", "successor\n");

    site.fail("backup recover bills", &last);
    site.fail("backup recover bills --as other", "already exists");
    site.fail("backup recover bills --as __transaction_state", "internal topics");
    site.fail("backup recover typo", "no restore point has topic typo");
    site.fail(&format!("backup recover bills {too_early}"), "has no topic bills");
    site.succeed("backup recover bills --as old --dry-run");
    assert!(site.succeed("backup recover bills --as old").starts_with("Recovered bills as old"));
    assert!(site.succeed("backup recover bills --as old").starts_with("Already recovered"));
    site.fail("backup recover old --cancel", "is not being recovered");
    assert_eq!(site.records("old"), "1=b,2=c,");
    assert_eq!(site.records("bills"), "0=successor,");

    site.succeed("topics --delete --topic bills");
    assert!(site.succeed("backup recover bills --dry-run --output json").contains(&last));
    site.succeed(&format!("backup recover bills {early}"));
    site.save("bills", "d\n");
    assert_eq!(site.records("bills"), "0=a,1=b,2=d,");
}

#[test]
fn expired_records_outlast_the_retention_checks_after_a_recovery_and_a_restore() {
    let bucket = tempfile::tempdir().unwrap();
    let idle = options(&bucket).set("log.initial.task.delay.ms", 3_600_000);
    let mut site = Site { broker: idle.start(), bucket };
    let old = r#"{"value": "old", "timestamp": 1}"#;
    assert!(site.run("produce bills --format records --ignore retention", old).status.success());
    let point = site.save("other", "x\n");
    site.broker.stop();
    let checking = |options: OttlaOptions| {
        let options = options.set("log.initial.task.delay.ms", 0);
        options.set("log.retention.check.interval.ms", 50).start()
    };
    // Two checks in turn show that one has covered all logs.
    let await_checks = |site: &Site| {
        for topic in ["first", "second"] {
            site.succeed(&format!("topics create {topic} --config retention.ms=1"));
            assert!(site.run(&format!("produce {topic}"), "x\n").status.success());
            wait_for("a retention check", Duration::from_secs(120), || {
                // Retention waits for the backup, which a drill does not have.
                site.run("backup now", "");
                let start = site.succeed(&format!("get-offsets --topic {topic} --time earliest"));
                start.ends_with(":1\n").then_some(())
            });
        }
    };

    let dir = tempfile::tempdir().unwrap();
    let mut restore = Command::new(binary::ottla());
    restore.args(["restore", &format!("file://{}", site.bucket.path().display()), "--data"]);
    let restored = restore.arg(dir.path()).output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    let broker = checking(OttlaOptions::default().data_dir(dir.path()));
    let drill = Site { broker, bucket: tempfile::tempdir().unwrap() };
    await_checks(&drill);
    assert_eq!(drill.records("bills"), "0=old,");

    let original = checking(options(&site.bucket).data_dir(site.broker.data_dir()));
    let _files = std::mem::replace(&mut site.broker, original);
    site.succeed(&format!("backup recover bills --as old {point}"));
    await_checks(&site);
    assert_eq!(site.records("old"), "0=old,");
}

#[test]
fn a_dry_run_warns_of_expired_records_and_of_a_newer_topic() {
    let bucket = tempfile::tempdir().unwrap();
    let broker = options(&bucket).set("log.initial.task.delay.ms", 3_600_000).start();
    let site = Site { broker, bucket };
    site.succeed("topics --create --topic bills --config retention.ms=1");
    site.save("bills", "a\n");
    site.succeed("topics --delete --topic bills");
    site.save("bills", "b\n");
    let plan = site.succeed("backup recover bills --as old --dry-run --output json");
    assert!(plan.contains("retention.ms=1,") && plan.contains("the deleted bills"), "{plan}");
}

#[test]
fn a_blocked_recovery_is_hidden_and_reported_until_it_is_cancelled() {
    let site = Site::start();
    let intact = site.save("bills", "a\n");
    site.save("bills", "needle\n");
    site.succeed("topics --delete --topic bills");
    for pack in fs::read_dir(site.bucket.path().join("packs")).unwrap() {
        let path = pack.unwrap().path();
        let mut bytes = fs::read(&path).unwrap_or_default();
        if let Some(at) = bytes.windows(6).position(|it| it == b"needle") {
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
    site.fail("backup recover bills", "is damaged");
    assert!(!site.succeed("topics --list").contains("bills"));
    site.fail("doctor", "ottla backup recover bills --cancel");
    site.fail(&format!("backup recover bills {intact}"), "--cancel");
    site.succeed("backup recover bills --cancel");
    site.succeed(&format!("backup recover bills {intact}"));
    assert_eq!(site.records("bills"), "0=a,");
}

#[test]
#[ignore = "gate"]
fn the_console_recovers_a_topic() {
    let site = Site::start();
    site.save("bills", "a\n");
    site.succeed("topics --delete --topic bills");
    let config = tempfile::tempdir().unwrap();
    let mut script = browser_script("recovery.js");
    script.arg(site.broker.http().url()).env("XDG_CONFIG_HOME", config.path());
    assert!(script.status().unwrap().success());
    assert_eq!(site.records("bills"), "0=a,");
}

#[test]
fn a_mirror_of_a_drill_is_refused_while_a_member_subscribes_to_a_copied_topic() {
    let site = Site::start();
    site.save("bills", "a\n");
    site.save("other", "x\n");
    for group in ["tills", "audit"] {
        site.succeed(&format!(
            "consumer-groups --group {group} --topic bills --reset-offsets --to-latest --execute"
        ));
    }
    site.succeed("backup now");
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("drill");
    let mut restore = Command::new(binary::ottla());
    restore.args(["restore", site.broker.options().get("ottla.remote.url").unwrap(), "--data"]);
    assert!(restore.arg(&data).output().unwrap().status.success());
    let drill = OttlaOptions::default().data_dir(&data).start();
    site.succeed("topics --delete --topic bills");

    let _members = [("tills", "bills"), ("audit", "other")].map(|(group, topic)| {
        let mut consume = Command::new(binary::ottla());
        consume.args(["console-consumer", "--bootstrap-server", &site.broker.bootstrap()]);
        consume.args(["--group", group, "--topic", topic]);
        consume.args(["--consumer-property", "allow.auto.create.topics=false"]);
        let member = ChildProcess::start(group, &mut consume, &dir.path().join(group)).unwrap();
        wait_for("the member", Duration::from_secs(60), || {
            let state =
                site.succeed(&format!("consumer-groups --describe --group {group} --state"));
            state.contains("Stable").then_some(())
        });
        member
    });
    let create = format!("mirror create back --from {} --topic bills", drill.bootstrap());
    site.fail(&create, "would not get their offsets: tills");
    site.succeed(&format!("{create} --exclude-group tills"));
    site.succeed("mirror promote back --timeout 2m");
    assert!(site.succeed("consumer-groups --describe --group audit").contains("bills"));
}

fn run_scenario(scenario: &str, nodes: usize) {
    let mut command = Python::fetch().program("recovered.py");
    let bucket = tempfile::tempdir().unwrap();
    let options = options(&bucket)
        .set("default.replication.factor", nodes)
        .set("transaction.state.log.num.partitions", 3)
        .set("share.coordinator.state.topic.num.partitions", 3)
        .set("log.initial.task.delay.ms", 0)
        .set("log.cleaner.backoff.ms", 300)
        .set("log.retention.check.interval.ms", 300)
        .set("remote.log.manager.task.interval.ms", 300);
    let mut cluster = match nodes {
        1 => OttlaCluster::start_single(&options),
        _ => OttlaCluster::start(nodes, &options),
    };
    let setup = json!({
        "ottla": binary::ottla(),
        "bootstrap": cluster.bootstrap(),
        "bucket": bucket.path(),
    });
    command.arg(scenario).arg(setup.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut client = command.spawn().unwrap();
    let mut answers = client.stdin.take().unwrap();
    for request in BufReader::new(client.stdout.take().unwrap()).lines() {
        let id = request.unwrap().strip_prefix("crash ").unwrap().parse().unwrap();
        cluster.node(id).kill();
        cluster.start_again(&[id]);
        writeln!(answers).unwrap();
    }
    assert!(client.wait().unwrap().success(), "{scenario}:\n{}", cluster.node(1).log());
}

#[test]
#[ignore = "gate"]
fn connected_groups_and_queues_go_on_where_they_were() {
    run_scenario("members", 3);
}

#[test]
#[ignore = "gate"]
fn a_compacted_topic_has_only_its_committed_transactions() {
    run_scenario("transactions", 1);
}

#[test]
#[ignore = "gate"]
fn a_tiered_topic_keeps_its_start_and_its_inherited_retention() {
    run_scenario("tiered", 1);
}

#[test]
#[ignore = "full"]
fn the_scenarios_hold_with_the_other_number_of_nodes() {
    run_scenario("members", 1);
    run_scenario("transactions", 3);
    run_scenario("tiered", 3);
}
