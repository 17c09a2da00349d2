//! Startup when the log directories and the metadata disagree: the broker either refuses to start,
//! with one error line and no changes on disk, or starts with all its data.

mod remedies;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ottla_integration::{OttlaOptions, OttlaProcess, poll_until};
use tempfile::TempDir;

use crate::cli::ottla;

/// Two log directories left by a cleanly stopped broker: `a`, which holds the metadata, and `b`.
struct Data {
    root: TempDir,
}

/// The path, size and modification time of a file or directory.
type Entry = (PathBuf, u64, std::time::SystemTime);

fn entries(dir: &Path) -> Vec<Entry> {
    let mut all = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let entry = entry.expect("an entry");
        let metadata = entry.metadata().expect("its metadata");
        if metadata.is_dir() {
            all.extend(entries(&entry.path()));
        }
        all.push((entry.path(), metadata.len(), metadata.modified().expect("a time")));
    }
    all.sort();
    all
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.expect("cp runs").success());
}

fn tool(line: &str, input: &str) -> (bool, String) {
    let (name, words) = line.split_once(' ').expect("a command and its words");
    let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
    let outcome = ottla(name, &words, input);
    (outcome.exit == 0, outcome.out + &outcome.err)
}

/// Reads the end offsets of topic `t`, and stops the broker.
#[track_caller]
fn end_offsets(mut broker: OttlaProcess) -> Vec<String> {
    let words = format!("get-offsets --bootstrap-server {} --topic t", broker.bootstrap());
    let counts = tool(&words, "").1.lines().map(str::to_owned).collect();
    broker.stop();
    counts
}

impl Data {
    fn new() -> Self {
        let data = Self { root: tempfile::tempdir().expect("a directory") };
        let mut broker = data.start("a,b", &[]);
        let at = format!("--bootstrap-server {}", broker.bootstrap());
        let made = tool(&format!("topics {at} --create --topic t --partitions 4"), "");
        assert!(made.0, "{made:?}");
        for partition in 0..4 {
            let words = format!("cat -b {} -P -t t -p {partition}", broker.bootstrap());
            let sent = tool(&words, "one\ntwo\n");
            assert!(sent.0, "{sent:?}");
        }
        broker.stop();
        data
    }

    /// Returns a copy of the data for a test to corrupt.
    fn duplicate(&self) -> Self {
        let root = tempfile::tempdir().expect("a directory");
        for name in ["a", "b"] {
            copy(&self.path(name), root.path());
        }
        // Each log directory records the paths of all log directories in `ottla.directories`, so
        // rewrite those paths for the copy.
        for dir in ["a", "b"] {
            let notes = root.path().join(dir).join("ottla.directories");
            let text = fs::read_to_string(&notes).expect("notes");
            let (old, new) = (self.root.path(), root.path());
            let text = text.replace(&*old.to_string_lossy(), &new.to_string_lossy());
            fs::write(&notes, text).expect("written");
        }
        Self { root }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn dirs(&self, names: &str) -> String {
        let paths = names.split(',').map(|name| self.path(name).display().to_string());
        paths.collect::<Vec<_>>().join(",")
    }

    #[track_caller]
    fn start(&self, names: &str, overrides: &[(&str, &str)]) -> OttlaProcess {
        let options = OttlaOptions::default()
            .data_dir(self.dirs(names))
            .set("offsets.topic.num.partitions", 2)
            .set("group.initial.rebalance.delay.ms", 0);
        overrides.iter().fold(options, |options, (key, value)| options.set(key, value)).start()
    }

    /// Starts a broker on the log directories `names`, and returns the end offset of each partition
    /// of topic `t` as a `topic:partition:offset` line.
    #[track_caller]
    fn counts(&self, names: &str, overrides: &[(&str, &str)]) -> Vec<String> {
        end_offsets(self.start(names, overrides))
    }

    /// Asserts that startup fails with an error line that starts with `expected`, that `doctor`
    /// reports the same error, and that nothing changes on disk.
    #[track_caller]
    fn assert_start_fails(&self, names: &str, more: &str, expected: &str) {
        let before = entries(self.root.path());
        let settings = format!(
            "--override listeners=PLAINTEXT://127.0.0.1:0 --override log.dirs={}{more}",
            self.dirs(names)
        );
        let (started, said) = tool(&format!("start {settings}"), "");
        let said = said.lines().last().unwrap_or_default().to_owned();
        let root = format!("{}/", self.root.path().display());
        let line = said.replace(&root, "");
        assert!(!started && line.starts_with(&format!("ottla: {expected}")), "{line}");
        let (sound, findings) = tool(&format!("doctor {settings}"), "");
        let reason = said.trim_start_matches("ottla: ");
        assert!(!sound && findings.contains(reason), "{reason}\n{findings}");
        assert!(before == entries(self.root.path()), "{line}: something was changed");
    }
}

const INTACT: [&str; 4] = ["t:0:2", "t:1:2", "t:2:2", "t:3:2"];

#[test]
#[ignore = "gate"]
fn a_start_that_would_hide_data_is_refused_and_changes_nothing() {
    let whole = Data::new();
    let remove = |path: PathBuf| fs::remove_dir_all(path).expect("removed");

    let data = whole.duplicate();
    data.assert_start_fails("a", "", "log.dirs does not list b, which holds ");
    data.assert_start_fails("b", "", "there is no metadata log that knows the topics of ");
    data.assert_start_fails(
        "a,b",
        " --override node.id=7",
        "a belongs to node 1, but node.id is 7",
    );
    data.assert_start_fails("a/t-0", "", "a/t-0 is new, but a holds data");
    std::os::unix::fs::symlink(data.path("a"), data.path("link")).expect("a link");
    data.assert_start_fails("a,b,link", "", "log.dirs lists one directory twice, as a and as link");
    fs::remove_file(data.path("link")).expect("removed");
    copy(&data.path("a/t-0"), &data.path("b/t-0"));
    data.assert_start_fails(
        "a,b",
        "",
        "partition t-0 exists in both a and b; the metadata assigns it to a",
    );
    fs::rename(data.path("b/t-0"), data.path("b/copied-0")).expect("renamed");
    data.assert_start_fails(
        "a,b",
        "",
        "the metadata in a does not know the topics of 1 partition (copied-0)",
    );
    remove(data.path("b/copied-0"));
    remove(data.path("b"));
    data.assert_start_fails("a,b", "", "b, which held ");

    let data = whole.duplicate();
    remove(data.path("b/t-1"));
    data.assert_start_fails("a,b", "", "b is missing 1 partition (t-1)");
    remove(data.path("a/__cluster_metadata-0"));
    data.assert_start_fails("a,b", "", "there is no metadata log that knows the topics of ");

    let data = whole.duplicate();
    let log = data.path("a/__cluster_metadata-0/00000000000000000000.log");
    let mut bytes = fs::read(&log).expect("the metadata log");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&log, bytes).expect("written");
    let expected =
        "the metadata log is corrupt: a/__cluster_metadata-0/00000000000000000000.log at";
    data.assert_start_fails("a,b", "", expected);
    // Apply the remedy that the error suggests: `ottla.unknown.logs=take-in` recreates the topics
    // from their partition logs.
    let take_in = [("ottla.unknown.logs", "take-in")];
    assert_eq!(data.counts("a,b", &take_in), INTACT);
    assert_eq!(data.counts("a,b", &[]), INTACT);
}

#[test]
fn the_order_of_directories_means_nothing_and_foreign_files_stay() {
    let data = Data::new();
    fs::create_dir(data.path("new")).expect("a directory");
    fs::create_dir(data.path("a/lost+found")).expect("a directory");
    fs::create_dir(data.path("a/backup-2024")).expect("a directory");
    fs::write(data.path("a/backup-2024/notes"), "mine").expect("a file");
    assert_eq!(data.counts("new,b,a", &[]), INTACT);
    assert_eq!(data.counts("b,a", &[]), INTACT);
    assert_eq!(fs::read_to_string(data.path("a/backup-2024/notes")).expect("still there"), "mine");
}

#[test]
fn topics_are_imported_from_logs_after_metadata_loss() {
    let data = Data::new();
    fs::remove_dir_all(data.path("a/__cluster_metadata-0")).expect("removed");
    assert_eq!(data.counts("a,b", &[("ottla.unknown.logs", "take-in")]), INTACT);
    assert_eq!(data.counts("a,b", &[]), INTACT);
}

#[test]
fn partitions_are_recreated_on_a_replaced_disk() {
    let data = Data::new();
    let lost: Vec<String> = (0..4)
        .filter(|partition| data.path(&format!("b/t-{partition}")).exists())
        .map(|partition| format!("t:{partition}:0"))
        .collect();
    assert_eq!(lost.len(), 2);
    fs::remove_dir_all(data.path("b")).expect("removed");
    fs::create_dir(data.path("b")).expect("a directory");
    let mut broker = data.start("a,b", &[]);
    let at = format!("--bootstrap-server {}", broker.bootstrap());
    let led = poll_until(Duration::from_secs(20), || {
        let (_, topics) = tool(&format!("topics {at} --describe --unavailable-partitions"), "");
        topics.is_empty().then_some(())
    });
    assert_eq!(led, Some(()), "{}", broker.log());
    let words =
        format!("console-consumer {at} --topic t --group g --from-beginning --max-messages 4");
    let (read, records) = tool(&words, "");
    assert!(read && records.starts_with("one\n"), "{records}");
    let (_, counts) = tool(&format!("get-offsets {at} --topic t"), "");
    assert!(lost.iter().all(|line| counts.contains(line)), "{counts}");
    broker.stop();
}

#[test]
fn a_disk_that_ignores_case_refuses_a_topic_in_another_case() {
    let dir = tempfile::tempdir().unwrap();
    let options = OttlaOptions::default().data_dir(dir.path()).with_http();
    drop(options.clone().start());
    // Where case matters, this file misleads the broker's probe.
    let probed = dir.path().join("META.properties");
    fs::File::options().create(true).append(true).open(probed).unwrap();
    let broker = options.start();
    let create = |name| broker.http().post("/api/topics", &serde_json::json!({"name": name}));
    create("orders").ok();
    let refusal = create("Orders").body;
    assert!(refusal.contains("only in case"), "{refusal}");
}
