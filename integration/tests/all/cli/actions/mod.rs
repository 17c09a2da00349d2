//! Walks every declared action against a broker that requires a login.

#[cfg(test)]
mod hidden;
#[cfg(test)]
mod recognition;

use std::process::Output;

use ottla_integration::{OttlaOptions, OttlaProcess, ZooKeeperProcess};
use ottla_tools::kit::{Action, Effect};
use tempfile::TempDir;

use super::fixture::{Fixture, run, text};
use crate::cluster_faults::wait_for_line;

/// The commands whose output is the state that a guarded action must leave alone.
const STATE: [&str; 10] = [
    "topics --describe --exclude-internal --topic t|doomed|jobs|recovered",
    "get-offsets --topic t|doomed|jobs|_schemas",
    "get-offsets --topic t --time earliest",
    "consumer-groups --describe --group g --group h",
    "share-groups --describe --group jobs",
    "acls --list",
    "users --list",
    "mirror --list",
    "connect list",
    "zookeeper-shell ZOOKEEPER ls /",
];

const PLAN: &str = r#"{"version": 1, "topics": [{"topic": "t"}],
    "partitions": [{"topic": "t", "partition": 0, "replicas": [1], "offset": 1}]}"#;

struct Invocation {
    line: &'static str,
    /// Part of the output of a line that need not succeed.
    expected: Option<&'static str>,
    is_setup: bool,
    action: Action,
}

impl Invocation {
    /// The option that lets the action run without a question.
    fn confirmation(&self) -> &'static str {
        if self.action.effect >= Effect::Interrupts { " --yes" } else { "" }
    }

    /// Whether `output` is the result that the table expects.
    fn accepts(&self, output: &Output) -> bool {
        let said = text(&output.stdout) + &text(&output.stderr);
        self.expected.map_or(output.status.success(), |it| said.contains(it))
    }
}

/// Reads the invocations, and fails if a declared action has none.
fn invocations() -> Vec<Invocation> {
    let declared = ottla_cli::declared_actions();
    let mut missing = Vec::from_iter(declared.iter().map(|(words, _)| words));
    let mut all = Vec::new();
    let rows = include_str!("invocations.txt").lines();
    for row in rows.filter(|row| !row.is_empty() && !row.starts_with('#')) {
        let mut parts = row.trim_start_matches("+ ").split(" => ");
        let line = parts.next().unwrap();
        let selected = declared.iter().filter(|(words, _)| {
            words.split(' ').next() == line.split(' ').next()
                && words.split(' ').all(|word| line.split(' ').any(|it| it == word))
        });
        let (words, action) =
            selected.max_by_key(|(words, it)| (it.effect, words.len())).expect(row);
        missing.retain(|it| *it != words);
        let is_setup = row.starts_with('+');
        all.push(Invocation { line, expected: parts.next(), is_setup, action: *action });
    }
    assert!(missing.is_empty(), "add these actions to invocations.txt: {missing:?}");
    all
}

struct Site {
    broker: OttlaProcess,
    /// The source of mirrors and imports, which is also registered in ZooKeeper.
    source: OttlaProcess,
    zookeeper: ZooKeeperProcess,
    dir: TempDir,
}

impl Site {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let zookeeper = ZooKeeperProcess::start();
        let options = OttlaOptions::default().with_http().set("offsets.topic.num.partitions", 1);
        let source = options.clone().set("zookeeper.connect", zookeeper.address()).start();
        let broker = options
            .set("node.id", 1)
            .set("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
            .set("sasl.enabled.mechanisms", "SCRAM-SHA-512")
            .set("ottla.scram.bootstrap.users", "admin=secret")
            .set("authorizer.class.name", ottla_config::AuthorizerSettings::CLASS_NAME)
            .set("super.users", "User:admin;User:ops")
            .set("group.initial.rebalance.delay.ms", 0)
            .set("ottla.connect.allowed.paths", dir.path().display())
            .set("ottla.remote.url", format!("file://{}/bucket", dir.path().display()))
            .set("ottla.backup.enable", true)
            .start();
        wait_for_line("registered in ZooKeeper", || source.log());
        let admin = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
                     sasl.username=admin\nsasl.password=secret\n";
        let hosts = format!("127.0.0.1 port={}", broker.port());
        for (name, text) in [
            ("admin", admin),
            ("hosts", &hosts),
            ("plan.json", PLAN),
            ("s.avsc", "\"int\""),
            ("empty", ""),
        ] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let site = Self { broker, source, zookeeper, dir };
        site.prepare("users add ops -b BROKER --command-config admin");
        site.prepare("topics create copied -b SOURCE");
        // The client file has to outrank the current context.
        site.prepare("context add source SOURCE");
        site.prepare("context use source");
        site
    }

    fn run(&self, line: &str) -> Output {
        let line = line
            .replace("BROKER", &self.broker.bootstrap())
            .replace("SOURCE", &self.source.bootstrap())
            .replace("OTHER_REGISTRY", &self.source.http().url())
            .replace("HTTP", &self.broker.http().url())
            .replace("ZOOKEEPER", &self.zookeeper.address())
            .replace("DIR", &self.dir.path().display().to_string());
        run(self.dir.path(), &line, "1\n2\n3\n")
    }

    fn prepare(&self, line: &str) {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
    }

    fn invoke(&self, line: &str, options: &str) -> Output {
        self.invoke_as("ops", line, options)
    }

    /// Runs a line with `options`, and with nothing but the user's file to find the cluster.
    fn invoke_as(&self, user: &str, line: &str, options: &str) -> Output {
        self.run(&match line.strip_prefix("zookeeper-shell") {
            Some(rest) => format!("zookeeper-shell{options}{rest}"),
            None if ["ZOOKEEPER", "--hosts", "--help"].iter().any(|it| line.contains(it)) => {
                format!("{line}{options}")
            }
            None => format!("{line}{options} --command-config {user}.properties"),
        })
    }

    /// Runs an invocation for real, and describes an unexpected result.
    fn perform(&self, invocation: &Invocation) -> Option<String> {
        let output = self.invoke(invocation.line, invocation.confirmation());
        let said = text(&output.stdout) + &text(&output.stderr);
        (!invocation.accepts(&output)).then(|| format!("{}: {said}", invocation.line))
    }

    fn state(&self) -> [String; STATE.len()] {
        STATE.map(|line| {
            let output = self.invoke(line, "");
            assert!(output.status.success(), "{line}: {output:?}");
            // The later columns of the list of mirrors change with time.
            let columns = if line.starts_with("mirror") { 2 } else { usize::MAX };
            let stable = |row: &str| Vec::from_iter(row.split_whitespace().take(columns)).join(" ");
            Vec::from_iter(text(&output.stdout).lines().map(stable)).join("\n")
        })
    }
}

#[test]
fn every_declared_action_has_an_invocation() {
    invocations();
}

#[test]
#[ignore = "full"]
fn every_action_obeys_the_guards_and_connects_with_a_users_file() {
    let all = invocations();
    let site = Site::start();
    let mut faults =
        Vec::from_iter(all.iter().filter(|it| it.is_setup).filter_map(|it| site.perform(it)));
    assert!(faults.is_empty(), "{faults:#?}");
    let before = site.state();

    for Invocation { line, action, .. } in
        all.iter().filter(|it| it.action.effect >= Effect::Routine)
    {
        let output = site.invoke(line, " --dry-run");
        let said = text(&output.stderr);
        let is_refused =
            !output.status.success() && said.contains("--dry-run") && said.contains("try: ");
        if is_refused == action.has_preview {
            faults.push(format!("{line} --dry-run: {output:?}"));
        }
    }
    assert_eq!(site.state(), before, "after the dry runs");

    site.prepare("context add prod --command-config ops.properties --protected");
    site.prepare("context add source SOURCE --protected");
    for invocation in &all {
        match invocation.action.effect {
            Effect::Reads | Effect::Local => faults.extend(site.perform(invocation)),
            Effect::Routine | Effect::Interrupts => {}
            Effect::Changes | Effect::Deletes => {
                let output = site.invoke(invocation.line, "");
                if output.status.success() || !text(&output.stderr).contains("is protected") {
                    faults.push(format!("{} without --yes: {output:?}", invocation.line));
                }
            }
        }
    }
    assert_eq!(site.state(), before, "without --yes");

    let acting = all.iter().filter(|it| !it.is_setup && it.action.effect >= Effect::Routine);
    faults.extend(acting.filter_map(|it| site.perform(it)));
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
#[ignore = "gate"]
fn protection_holds_however_an_action_is_written_and_only_for_its_cluster() {
    let options = OttlaOptions::default().with_http().set("group.initial.rebalance.delay.ms", 0);
    let other = options.clone().start();
    let place = Fixture::with(options);
    place.out(&format!("context add prod {} --protected", place.broker.bootstrap()), "");
    place.out("produce t", "1\n");
    place.out("consume t --group g --max-messages 1", "");
    for line in ["groups g --delete --yes --dry-run", "groups --delete --yes --group --dry-run"] {
        assert!(place.refused(line).starts_with("--dry-run "), "{line}");
    }
    let url = place.broker.http().url().replace("127.0.0.1", "localhost");
    for line in [
        "cluster balance --exec",
        "transactions --abort",
        "topics --list --delete --topic t",
        "groups delete g",
        &format!("connect --url {url} delete c"),
        "leader-election --election-type unclean --all-topic-partitions",
    ] {
        assert!(place.refused(line).contains("is protected"), "{line}");
    }
    // What overwrites nothing asks only on a terminal.
    let election = "leader-election --election-type preferred --all-topic-partitions";
    place.out(election, "");
    place.out(&format!("{election} --yes"), "");
    let said = place.refused("connect restart absent");
    assert!(said.contains("absent") && !said.contains("protected"), "{said}");
    for line in [
        "topics delete t",
        "trim t --offset 1",
        "groups g --delete",
        "streams-application-reset --application-id g",
        "connect delete c",
        "connect restart c",
        election,
    ] {
        let (code, said) = place.on_terminal(line, "n\n");
        assert!(code == Some(1) && said.contains("which is protected? [y/N]"), "{line}: {said}");
    }
    assert_eq!(place.on_terminal("groups g --delete-offsets --topic t", "y\n").0, Some(0));

    let url = other.http().url();
    place.out(&format!("context add other {} --url {url}", other.bootstrap()), "");
    place.write("other", &format!("bootstrap.servers={}", other.bootstrap()));
    for address in [
        &format!("--url {url}"),
        &format!("-b {}", other.bootstrap()),
        "--context other",
        "--command-config other",
    ] {
        let said = place.refused(&format!("connect delete absent {address}"));
        assert!(said.contains("absent") && !said.contains("protected"), "{said}");
    }
    place.out(&format!("schemas config --compatibility FULL --schema-registry {url}"), "");
}
