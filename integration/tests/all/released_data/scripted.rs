//! The archives that `integration/scripts/archive-release` writes: format 6 by 0.3.0, and format 7
//! by 0.4.0. Each format has one of a `broker` and one of a `cluster`. Their states `stopped` and
//! `killed` have `node-1` and so on, a `bucket`, a dump of PostgreSQL, and a `stream`'s store.
//!
//! `plain`, `packed`, `readers`, `jobs`, `workers`, `orders`, `tiered` and `alice` are as in the
//! earlier formats. `transacted` has the numbers 1 to 10 between an aborted and an open transaction
//! of `writer`. The application `counter` has counted the keys a, b, a, a and c of `clicks`.
//!
//! The paused sink `rows` has written the ids 1 to 4 of 6. The source `new` has an encrypted
//! password, and has captured the table `items`, whose unique column is nullable. The stopped HTTP
//! sink `hook` has retry limits, and the stopped source `copy` the settings of a copy.
//!
//! Formats 6 and 7 also have connectors that their release inherited, for which the script has
//! produced the records of 0.2. The source `old` has the nullable key of 0.1.1. The HTTP sinks
//! `hook-untouched` and `hook-edited` ignore their retry limits, and `hook-enabled` obeys them.
//! `copy-old` sends no definitions.

use std::io::Write;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use ottla_client::Client;
use ottla_integration::cluster::free_ports;
use ottla_integration::http::Http;
use ottla_integration::{OttlaOptions, OttlaProcess, tools, wait_for};
use ottla_streams::Topology;
use serde_json::Value;

use super::{Start, assert_intact, numbers, tool, unpack};
use crate::cli::ottla;
use crate::cluster::stall_tolerant;
use crate::cluster_faults::wait_for_line;
use crate::connectors::rig::consume;
use crate::postgres::database::Database;

const LIMIT: Duration = Duration::from_secs(120);
/// The last format with inherited connectors.
const LAST_INHERITING: u32 = 7;

fn settings(dir: &Path) -> [(&'static str, String); 8] {
    [
        ("ottla.remote.url", format!("file://{}/bucket", dir.display())),
        ("ottla.backup.enable", true.to_string()),
        ("log.retention.ms", "-1".to_owned()),
        ("offsets.retention.minutes", i32::MAX.to_string()),
        ("group.initial.rebalance.delay.ms", "0".to_owned()),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer".into()),
        ("super.users", "User:ANONYMOUS;User:admin".to_owned()),
        ("ottla.connect.allowed.variables", "PGPORT,HOOK_URL".to_owned()),
    ]
}

/// The options for the state in `dir`. Without HTTP, a broker runs no connectors.
pub(super) fn options(dir: &Path) -> OttlaOptions {
    settings(dir).into_iter().fold(OttlaOptions::default(), |all, (key, value)| all.set(key, value))
}

fn assert_records(node: &OttlaProcess) {
    assert_intact(node);
    numbers(node, "tiered", 100);
    let jobs = "console-share-consumer --topic jobs --group workers --max-messages 3";
    assert_eq!(tool(node, jobs), "6\n7\n8\n");
    assert_eq!(tool(node, "consume orders --decode --max-messages 1"), "{\"cents\":250}\n");
    let user = tool(node, "configs --describe --user alice");
    assert!(user.contains("SCRAM-SHA-512") && user.contains("123456"), "{user}");
    assert!(tool(node, "acls --list").contains("User:alice"));

    // The successor of `writer` aborts the open transaction, which would hide the number 11.
    let mut kcat = tools::kcat();
    kcat.args(["-P", "-b", &node.bootstrap(), "-t", "transacted", "-Xtransactional.id=writer"]);
    let mut kcat = kcat.stdin(Stdio::piped()).spawn().expect("kcat runs");
    writeln!(kcat.stdin.take().expect("a pipe"), "11").expect("kcat reads");
    assert!(kcat.wait().expect("kcat ends").success());
    numbers(node, "transacted", 11);
}

/// Checks that `counter` goes on from its counts, and returns how many offsets it has restored.
async fn continue_stream(bootstrap: &str, state_dir: &Path, count_of_a: i64) -> i64 {
    let client = Client::connect(bootstrap).await.expect("a client");
    let app = Topology::new("counter").state_dir(state_dir);
    let counts = app.stream::<String, String>("clicks").count("counts");
    let running = app.start(&client).await.expect("the application starts");
    client.topic::<String, String>("clicks").send("a", "").await.expect("sent");
    running.caught_up().await.expect("it catches up");
    let found = running.table(&counts).range(.., usize::MAX).await.expect("the counts");
    assert_eq!(found, [("a", count_of_a), ("b", 1), ("c", 1)].map(|(key, n)| (key.to_owned(), n)));
    let restored = running.tasks().iter().map(|task| task.restored).sum();
    running.stop().await.expect("it stops");
    restored
}

fn assert_stream(node: &OttlaProcess, dir: &Path) {
    actix::System::new().block_on(async {
        let changelog = consume(&node.bootstrap(), "counter-counts-changelog", "%k");
        let with_store = continue_stream(&node.bootstrap(), &dir.join("stream"), 4).await;
        // A rebuild would read a marker too for each commit.
        assert!(with_store <= changelog.len() as i64, "{with_store} offsets of {changelog:?}");
        continue_stream(&node.bootstrap(), &dir.join("no-stream"), 5).await;
    });
}

/// Waits until the settings of a connector are as expected.
fn wait_for_settings(http: &Http, name: &str, is_expected: impl Fn(&Value) -> bool) {
    wait_for(&format!("the settings of {name}"), LIMIT, || {
        let response = http.get(&format!("/connectors/{name}/config"));
        (response.status == 200 && is_expected(&response.json())).then_some(())
    });
}

fn assert_connectors(node: &OttlaProcess, db: &Database, format: u32) {
    let http = node.http().login("admin", "secret");
    let has_limits = |it: &Value| {
        it["max.retries"] == "1"
            && it["behavior.on.error"] == "log"
            && it["ottla.retry.limit.enable"].is_null()
    };
    let has_none = |it: &Value| it["max.retries"].is_null() && it["behavior.on.error"].is_null();
    wait_for_settings(&http, "hook", has_limits);
    // The default of 0.3.0 becomes a setting.
    wait_for_settings(&http, "copy", |it| (it["ottla.definitions"] == "true") == (format == 6));
    let mut sources = vec![("new", "")];
    if format <= LAST_INHERITING {
        wait_for_settings(&http, "hook-enabled", has_limits);
        wait_for_settings(&http, "hook-untouched", has_none);
        wait_for_settings(&http, "hook-edited", has_none);
        wait_for_settings(&http, "copy-old", |it| it["ottla.definitions"] == "false");
        sources.push(("old", r#"{"id":3}"#));
    }

    assert_eq!(db.sql("SELECT count(*) FROM rows"), "4");
    wait_for("the sink to resume", LIMIT, || {
        (http.send("PUT", "/connectors/rows/resume", b"").status < 300).then_some(())
    });
    db.wait_for("SELECT array_agg(id ORDER BY id) FROM rows", "{1,2,3,4,5,6}");

    // The dump has no slots, so the sources take a new snapshot.
    db.sql("INSERT INTO items VALUES (3, 7)");
    for (name, key) in sources {
        let events = || consume(&node.bootstrap(), &format!("{name}.public.items"), "%k|%s\n");
        wait_for_line(r#""after":{"id":3,"#, events);
        let events = events();
        let third = events.lines().find(|it| it.contains(r#""after":{"id":3,"#));
        assert_eq!(third.and_then(|it| it.split('|').next()), Some(key), "{events}");
    }
}

/// Opens one state of an archive, and checks everything in it.
fn assert_opens(format: u32, layout: &str, state: &str, start: Start) {
    let archive = unpack(&format!("format-{format}-{layout}.tar.xz"));
    let dir = archive.path().join(state);
    let db = Database::start();
    let mut psql = db.client("psql");
    let loaded = psql.args(["-Xq", "-vON_ERROR_STOP=1", "-f"]).arg(dir.join("database.sql"));
    let loaded = loaded.output().expect("psql runs");
    assert!(loaded.status.success(), "{loaded:?}");
    let hook = format!("http://127.0.0.1:{}", free_ports(1)[0]);
    let options = options(&dir).with_http().env("PGPORT", db.port).env("HOOK_URL", hook);
    // HTTP takes the users of a SASL listener.
    let options = stall_tolerant(options).set("sasl.enabled.mechanisms", "SCRAM-SHA-512");
    let check = |node: &OttlaProcess| {
        assert_records(node);
        assert_stream(node, &dir);
        assert_connectors(node, &db, format);
        tool(node, "backup now");
        tool(node, "backup verify");
    };
    let log: String = if layout == "broker" {
        let broker = start.broker(options, &dir.join("node-1"));
        check(&broker);
        broker.log()
    } else {
        let mut cluster = start.cluster(&options, &dir);
        for topic in ["plain", "packed", "transacted", "tiered", "__consumer_offsets"] {
            cluster.wait_for_isr(topic, 3);
        }
        check(cluster.node(1));
        (1..=3).map(|id| cluster.node(id).log()).collect()
    };
    assert!(!log.contains("ERROR") && !log.contains("quarantin"), "{log}");
}

/// The formats whose archives are in the repository.
fn formats() -> Vec<u32> {
    let fixtures = ottla_integration::binary::workspace_dir().join("integration/fixtures");
    let exists = |format: &u32| fixtures.join(format!("format-{format}-broker.tar.xz")).exists();
    let formats = Vec::from_iter((6..).take_while(exists));
    assert!(formats.contains(&LAST_INHERITING), "{formats:?}");
    formats
}

fn assert_all_open(layout: &str, start: Start) {
    for format in formats() {
        for state in ["stopped", "killed"] {
            eprintln!("format {format}, {state}");
            assert_opens(format, layout, state, start);
        }
    }
}

#[test]
#[ignore = "gate"]
fn a_stopped_broker_of_the_last_release_opens_whole() {
    assert_opens(*formats().last().expect("an archive"), "broker", "stopped", Start::Plain);
}

#[test]
#[ignore = "full"]
fn every_broker_opens_whole() {
    assert_all_open("broker", Start::Plain);
}

#[test]
#[ignore = "full"]
fn every_cluster_opens_whole() {
    assert_all_open("cluster", Start::Plain);
}

#[test]
#[ignore = "full"]
fn every_broker_opens_whole_after_kills_during_the_migration() {
    assert_all_open("broker", Start::AfterKills);
}

#[test]
#[ignore = "full"]
fn every_cluster_opens_whole_after_kills_during_the_migration() {
    assert_all_open("cluster", Start::AfterKills);
}

#[test]
#[ignore = "full"]
fn every_bucket_is_restored() {
    for (format, layout) in formats().into_iter().flat_map(|it| [(it, "broker"), (it, "cluster")]) {
        let archive = unpack(&format!("format-{format}-{layout}.tar.xz"));
        let dir = archive.path().join("killed");
        let (data, settings) = (dir.join("restored"), settings(&dir));
        let [(_, url), ..] = &settings;
        let mut words = vec![url.clone(), format!("--data={}", data.display())];
        words.extend(settings.iter().map(|(key, value)| format!("--override={key}={value}")));
        let outcome = ottla("restore", &words, "");
        assert_eq!(outcome.exit, 0, "{outcome:?}");
        assert_records(&options(&dir).data_dir(data).start());
    }
}
