//! The conveniences that `ottla NAME` adds for interactive use. Under Kafka's script names, the
//! commands keep Kafka's behaviour.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use ottla_integration::{OttlaCluster, OttlaOptions, OttlaProcess, binary};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::fixture::{Fixture, run, text};

#[test]
fn help_succeeds_and_a_usage_error_has_two_lines() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let run = |words: &str| run(dir.path(), words, "");
    for name in ["topics", "configs", "consumer-groups", "consume", "produce", "groups", "trim"] {
        let help = run(&format!("{name} --help"));
        assert_eq!((help.status.code(), text(&help.stderr)), (Some(0), String::new()), "{name}");
        let page = text(&help.stdout);
        assert!(page.contains(&format!("\nExamples:\n  ottla {name}")), "{page}");
        assert!(page.lines().count() <= 70, "{page}");
        let slip = run(&format!("{name} --bootstrap-sever localhost:9092"));
        let said = "unknown option --bootstrap-sever; did you mean --bootstrap-server?";
        let whole = format!("{said}\ntry: ottla {name} --help\n");
        assert_eq!((slip.status.code(), text(&slip.stderr)), (Some(1), whole));
    }
    for words in ["console-producer", "delete-records", "cluster", "produce", "trim", "dump-log"] {
        let short = run(words);
        assert_eq!((short.status.code(), text(&short.stderr).lines().count()), (Some(1), 2));
    }
    for (words, code, first, command) in [
        ("start --prot 1", 2, "a similar argument exists: '--port'", " start"),
        ("context add", 2, "<NAME>", " context add"),
        ("top --output xml", 2, "table, json", " top"),
        ("toppics", 2, "'topics'", ""),
        ("cat --bogus", 1, "unknown argument: --bogus", " cat"),
        ("delete-records --topic t --offset 3", 1, "ottla trim", " delete-records"),
    ] {
        let slip = run(words);
        let said = text(&slip.stderr);
        let (what, rest) = said.split_once('\n').unwrap_or_default();
        assert!(slip.status.code() == Some(code) && what.contains(first), "{words}: {slip:?}");
        assert_eq!(rest, format!("try: ottla{command} --help\n"));
    }
    for (name, expected) in
        [("dev", "dev [BROKERS]"), ("dev", "9192 to 9194"), ("decommission", "decommission ID")]
    {
        let page = text(&run(&format!("cluster {name} --help")).stdout);
        assert!(page.contains(expected), "{page}");
    }
    let all = text(&run("--help-all").stdout);
    for heading in
        ["Broker:", "Topics and records:", "Groups:", "Diagnostics:", "Benchmarks and simulation:"]
    {
        assert!(all.contains(&format!("\n{heading}\n")), "{all}");
    }
    // Piping a long help page into `head` must not cause a panic.
    let pipe = format!("{} configs --help-all 2>&1 | head -1", binary::ottla().display());
    let script = format!("for i in $(seq 20); do {pipe}; echo ${{PIPESTATUS[0]}}; done");
    let codes = Command::new("bash").args(["-c", &script]).output().expect("bash runs");
    assert!(!text(&codes.stdout).lines().any(|line| line == "101"), "{codes:?}");
}

#[test]
fn everyday_tasks_have_short_commands() {
    let place = Fixture::new();
    let made = place.out("topics --create --topic orders --partitions 2", "");
    assert_eq!(made, format!("Created topic orders {}", place.cluster_suffix()));
    place.out("produce orders --key-separator :", "a:1\na:2\na:3\n");
    assert_eq!(place.out("topics", ""), "orders\n");
    assert_eq!(place.out("consume orders --max-messages 3", ""), "1\n2\n3\n");
    assert_eq!(place.run("consume order", "").status.code(), Some(1), "a slip is no new topic");
    assert_eq!(place.out("consume orders --max-messages 1 --key", ""), "a\t1\n");
    let record: Value =
        serde_json::from_str(&place.out("consume orders --max-messages 1 --output json", ""))
            .expect("an object");
    assert_eq!((&record["key"], &record["offset"]), (&"a".into(), &0.into()));
    place.out("consume orders --max-messages 2 --group bar", "");

    let groups = place.json("groups");
    assert_eq!(groups.as_array().map(Vec::len), Some(1), "{groups}");
    assert_eq!((&groups[0]["group"], &groups[0]["lag"]), (&"bar".into(), &1.into()));
    assert!(place.out("groups bar", "").contains("LOG-END-OFFSET"));
    for (words, is_named) in
        [("groups nosuch", false), ("consumer-groups --describe --group nosuch", true)]
    {
        let failed = place.run(words, "");
        assert_eq!(failed.status.code(), Some(1));
        assert_eq!(format!("{failed:?}").contains("Exception"), is_named, "{failed:?}");
    }

    let sizes = place.json("log-dirs");
    let orders = sizes.as_array().into_iter().flatten().find(|row| row["topic"] == "orders");
    let orders = orders.expect("a row");
    assert!(orders["bytes"].as_i64() > Some(0) && orders["oldestRecord"].is_i64(), "{orders}");
    assert!(place.out("log-dirs", "").starts_with("TOPIC "));
    // Programs parse this JSON output of `log-dirs --describe`, so its format must not change.
    let document = place.out("log-dirs --describe --topic-list orders", "");
    assert!(document.lines().last().is_some_and(|line| line.starts_with("{\"brokers\":[")));

    let trimmed = place.out("trim orders --offset 2", "");
    assert_eq!(
        trimmed,
        format!("Deleted 2 records of orders (2 partitions) {}", place.cluster_suffix())
    );
    assert_eq!(place.out("consume orders --max-messages 1", ""), "3\n");
    assert_eq!(place.run("trim orders --offset 99", "").status.code(), Some(1));
    assert!(place.out("trim orders --before 1d", "").starts_with("Deleted 0 records"));
    place.out("topics --create --topic latest --config cleanup.policy=compact", "");
    place.out("produce latest --key-separator :", "a:1\n");
    let refusal = place.refused("trim latest --offset 1");
    assert!(refusal.contains("its cleanup.policy does not include delete"), "{refusal}");
    let contexts = place.json("context list");
    assert_eq!((&contexts[0]["context"], &contexts[0]["inUse"]), (&"prod".into(), &true.into()));
}

#[test]
#[ignore = "gate"]
fn deletions_are_reported_and_confirmed_on_a_terminal() {
    let place = Fixture::new();
    for topic in ["a", "b", "c"] {
        place.out(&format!("topics --create --topic {topic}"), "");
    }
    let deleted = place.out("topics --delete --topic a", "");
    assert_eq!(deleted, format!("Deleted topic a (1 partition) {}", place.cluster_suffix()));
    // Under Kafka's script name, the command prints nothing.
    let mut linked = Command::new(binary::ottla());
    linked.arg0("kafka-topics.sh").args(["--delete", "--topic", "b"]);
    let silent = linked.env("XDG_CONFIG_HOME", place.dir.path()).output().expect("it runs");
    assert!(silent.status.success() && silent.stdout.is_empty(), "{silent:?}");

    let (code, said) = place.on_terminal("topics --delete --topic c", "n\n");
    let question = format!("Delete topic c (1 partition) on prod ({})?", place.broker.bootstrap());
    assert!(code == Some(1) && said.contains(&question), "{said}");
    assert_eq!(place.out("topics", ""), "c\n");
    let sure = place.on_terminal("topics --delete --topic c --yes", "");
    assert!(sure.0 == Some(0) && !sure.1.contains('?'), "{sure:?}");
    assert_eq!(place.out("topics", ""), "\n");
}

#[test]
#[ignore = "gate"]
fn no_slip_passes_in_silence() {
    let place = Fixture::new();
    let said = |words: &str, stdin: &str| text(&place.run(words, stdin).stderr);
    let sent = format!("Sent 2 records to the new topic t {}", place.cluster_suffix());
    assert_eq!(said("produce t", "1\n2\n"), sent);
    let partly = said("produce t --key-separator :", "a:1\nb\nc:3\n");
    assert!(partly.starts_with("Sent 1 record to t on ") && partly.contains("line 2"), "{partly}");
    let all_read = said("consume t --timeout-ms 300", "");
    assert!(all_read.starts_with("timed out waiting for records\n"), "{all_read}");

    let stray = "configs --alter --topic t --add-config retention.ms=9000000 segment.ms=8000000";
    assert!(place.refused(stray).contains("unexpected argument 'segment.ms=8000000'"));
    let stray_read = "configs --describe --topic t more";
    assert_eq!(said(stray_read, ""), "WARN ignoring unexpected argument 'more'\n");
    let typo = place.refused("configs --alter --topic t --delete-config retention.mss");
    assert!(typo.contains("did you mean retention.ms?"), "{typo}");
    let (code, said) = place.on_terminal(stray, "");
    assert!(code == Some(1) && !said.contains("Completed"), "{said}");

    let last = place.refused("groups g --reset-offsets --topic t --to-offset -1 --execute");
    assert!(last.contains("--to-latest"), "{last}");
    place.write("r.csv", "g,t,0,1\nhh,t,0,2\n");
    let reset = "consumer-groups --group g --group h --reset-offsets --from-file r.csv --execute";
    let refused = place.refused(reset);
    assert!(refused.contains("r.csv says nothing of group h, only of g, hh"), "{refused}");
    assert_eq!(place.json("groups"), Value::Array(Vec::new()));
}

#[test]
fn a_protected_cluster_always_requires_confirmation() {
    let broker = OttlaProcess::with_defaults();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let address = broker.bootstrap();
    let run = |words: &str| run(dir.path(), &words.replace("HERE", &address), "");
    assert!(run("context add prod HERE --protected").status.success());
    assert!(run("context add prod HERE").status.success());
    assert!(!run("context add web http://HERE").status.success());
    let listed = text(&run("context list").stdout);
    assert_eq!(listed, format!("  prod\t{address}\tprotected\n"));
    // Even on a cluster saved with `--protected`, creating and listing need no confirmation, since
    // they delete and overwrite nothing.
    for words in ["topics --create --topic a", "topics --create --topic b", "topics"] {
        assert!(run(&format!("{words} --bootstrap-server HERE")).status.success(), "{words}");
    }
    for (words, done) in [
        ("topics --delete --topic a", "deleted"),
        ("configs --alter --topic a --add-config retention.ms=5", "changed"),
        ("groups g --reset-offsets --topic a --to-earliest --execute", "changed"),
        ("cluster unregister --id 7", "changed"),
    ] {
        for place in ["--bootstrap-server HERE", "--context prod"] {
            let refused = run(&format!("{words} {place}"));
            // Some commands print the error on stdout, as Kafka's tool does.
            let said = text(&refused.stdout) + &text(&refused.stderr);
            assert_eq!(refused.status.code(), Some(1), "{words}: {refused:?}");
            let why = format!(
                "prod ({address}) is protected, so nothing was {done}: pass --yes to confirm"
            );
            assert!(said.contains(&why), "{words}: {said}");
        }
    }
    let sure = run("topics --delete --topic a --yes --bootstrap-server HERE");
    assert!(sure.status.success(), "{sure:?}");
    let sure = run("configs --alter --topic b --add-config retention.ms=5 --yes --context prod");
    assert!(sure.status.success(), "{sure:?}");
    // `--protected` requires no confirmation under Kafka's script names, since existing scripts do
    // not expect to be asked.
    let mut linked = Command::new(binary::ottla());
    linked.arg0("kafka-topics.sh").args(["--delete", "--topic", "b", "--bootstrap-server"]);
    let linked = linked.arg(&address).env("XDG_CONFIG_HOME", dir.path()).output();
    assert!(linked.expect("it runs").status.success());
    let left = text(&run("topics --bootstrap-server HERE").stdout);
    assert!(!left.lines().any(|topic| topic == "a" || topic == "b"), "{left}");
}

#[test]
fn a_group_is_deleted_right_after_its_consumers_have_ended() {
    let place = Fixture::new();
    place.out("topics --create --topic orders", "");
    place.out("produce orders", "1\n2\n");
    // A consumer has left its group by the time it exits, so the group can be deleted at once.
    place.out("consume orders --group done --max-messages 1", "");
    let deleted = place.run("groups done --delete", "");
    assert!(deleted.status.success() && deleted.stderr.is_empty(), "{deleted:?}");
    // A consumer that exits while it is still joining must not remain a member either.
    place.run("consume orders --group hasty --timeout-ms 1", "");
    let left = place.run("groups hasty --delete", "");
    assert!(!text(&left.stderr).contains("waiting"), "{left:?}");

    // Deleting a group that still has a member waits for that member to leave, and prints which one
    // it is.
    let ottla = |words: &str| {
        let mut command = Command::new(binary::ottla());
        command.args(words.split(' ')).env("XDG_CONFIG_HOME", place.dir.path());
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs")
    };
    let mut member = ottla("consume orders --group late");
    let mut first = String::new();
    let out = member.stdout.take().expect("a pipe");
    BufReader::new(out).read_line(&mut first).expect("a record");
    let reset = "groups late --reset-offsets --topic orders --to-earliest --execute --output json";
    let reset = place.run(reset, "");
    let result: serde_json::Value = serde_json::from_slice(&reset.stdout).expect("JSON");
    assert!(result["executed"] == false && result["refused"][0] == "late", "{reset:?}");
    assert!(!text(&reset.stderr).contains("were reset"), "{reset:?}");
    let mut delete = ottla("groups late --delete");
    let mut said = String::new();
    let mut errors = BufReader::new(delete.stderr.take().expect("a pipe"));
    errors.read_line(&mut said).expect("a word");
    assert!(said.starts_with("waiting for members of late to leave: "), "{said}");
    let id = Pid::from_child(&member);
    kill_process(id, Signal::TERM).expect("it runs");
    member.wait().expect("an end");
    let deleted = delete.wait_with_output().expect("an end");
    assert!(deleted.status.success(), "{deleted:?}");
}

#[test]
#[ignore = "gate"]
fn a_cluster_is_protected_at_each_of_its_brokers_and_by_each_name() {
    let mut cluster = OttlaCluster::start(3, &OttlaOptions::default());
    let dir = tempfile::tempdir().expect("a temporary directory");
    let run = |words: String| run(dir.path(), &words, "");
    let port = cluster.node(1).port();
    assert!(run(format!("context add prod localhost:{port} --protected")).status.success());
    assert!(
        run("topics --create --topic a --replication-factor 3 --context prod".into())
            .status
            .success()
    );
    cluster.wait_for_isr("a", 3);
    let delete = |address: String| {
        text(&run(format!("groups g --delete --bootstrap-server {address}")).stderr)
    };
    for id in 1..=2 {
        assert!(delete(cluster.node(id).bootstrap()).contains("is protected"), "broker {id}");
    }
    let other = OttlaProcess::with_defaults();
    assert!(!delete(other.bootstrap()).contains("is protected"));
}

#[test]
fn missing_resources_are_named_and_fail() {
    let place = Fixture::new();
    place.out("topics --create --topic t", "");
    assert!(place.refused("configs --describe --topic nosuch").contains("'nosuch'"));
    let slip = place.refused("configs --alter --topic t --add-config retension.ms=1");
    assert!(slip.contains("did you mean retention.ms?"), "{slip}");
    let group = place.run("groups nosuch", "");
    assert!(group.stdout.is_empty() && text(&group.stderr).contains("nosuch"), "{group:?}");
    let reset = place.run("groups baar --reset-offsets --topic t --to-earliest --execute", "");
    assert!(text(&reset.stderr).contains("group baar does not exist yet"), "{reset:?}");
    assert!(place.refused("cluster balance --replication-factor 3").contains("has 1 broker"));
    let nobody = place.refused("cat t --bootstrap-server 127.0.0.1:1");
    assert!(nobody.contains("cannot connect to 127.0.0.1:1"), "{nobody}");
}

#[test]
fn doctor_finds_a_cluster_or_a_directory_as_other_commands_do() {
    let place = Fixture::new();
    place.out("topics --create --topic t", "");
    for words in ["doctor", "doctor --context prod"] {
        assert!(place.out(words, "").contains("topics: 1 with 1 partitions"), "{words}");
    }
    for words in ["doctor", "doctor --data"] {
        let found = place.out(&format!("{words} {}", place.broker.data_dir().display()), "");
        assert!(found.contains("has the directory open"), "{words}: {found}");
    }
}

#[test]
fn a_port_at_which_no_broker_answers_is_named() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = silent.local_addr().expect("an address").to_string();
    let mut command = Command::new(binary::ottla());
    command.args(["topics", "--bootstrap-server", &address]).stderr(Stdio::piped());
    let mut topics = command.spawn().expect("the binary runs");
    let mut said = String::new();
    BufReader::new(topics.stderr.take().expect("a pipe")).read_line(&mut said).expect("a line");
    topics.kill().expect("it still tries");
    topics.wait().expect("an end");
    assert!(said.contains(&format!("{address} does not respond like a broker")), "{said}");
}

#[test]
fn a_missing_partition_or_offset_fails_at_once() {
    let place = Fixture::new();
    place.out("produce t", "\u{feff}one\r\ntwo");
    assert_eq!(place.out("consume t --partition 0 --offset 0 --max-messages 2", ""), "one\ntwo\n");
    assert_eq!(place.refused("consume t --partition 1"), "t has no partition 1\n");
    let said = place.refused("consume t --partition 0 --offset 3");
    assert_eq!(said, "t-0 has no offset 3: its log starts at 0 and ends at 2\n");
}

#[test]
fn a_complaint_about_a_file_names_line_and_value() {
    let place = Fixture::new();
    place.out("topics --create --topic t", "");
    let entry = "{\"partitions\": [\n{\"topic\": \"t\", \"partition\": \"bad\"}]}";
    for (words, content) in [
        ("configs --alter --topic t --add-config-file", "flush.ms=5\nretention.ms=bad"),
        ("configs --alter --topic t --add-config-file", "flush.ms=5\nbad.key=1"),
        ("topics --command-config", "# comment\nrequest.timeout.ms=bad"),
        ("groups g --reset-offsets --execute --from-file", "t,0,0\nbad,0,0"),
        ("delete-records --offset-json-file", entry),
        ("reassign-partitions --execute --reassignment-json-file", entry),
        ("leader-election --election-type preferred --path-to-json-file", entry),
    ] {
        place.write("saved", content);
        let said = place.refused(&format!("{words} saved"));
        assert!(said.contains("saved, line 2") && said.contains("bad"), "{words}: {said}");
    }
}
