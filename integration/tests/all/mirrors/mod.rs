//! `ottla mirror`, with real sources and clients. The mirror of every test is named `old`.

mod acls;
mod adoption;
mod bad_input;
mod clients;
mod cut_over;
mod groups;
mod obstacles;
mod producers;
mod queues;
mod sources;
mod storage;

use ottla_integration::{OttlaOptions, poll_until};
use serde_json::Value;

use crate::monitoring::{monitored, run};
use crate::transactions_exactly_once::PROGRESS_TIMEOUT;

const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(250);

fn options() -> OttlaOptions {
    monitored().set("transaction.state.log.num.partitions", 1).set("log.cleaner.backoff.ms", 500)
}

/// The bootstrap servers of a cluster, to run commands against.
struct Site(String);

impl Site {
    #[track_caller]
    fn succeed(&self, words: &str) -> String {
        self.feed(words, "")
    }

    #[track_caller]
    fn feed(&self, words: &str, input: &str) -> String {
        let done = run(words, &self.0, input);
        assert_eq!(done.code, 0, "{words}: {done:?}");
        done.out
    }

    #[track_caller]
    fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.succeed(&format!("{words} --output json"))).expect("JSON")
    }

    /// Asserts that a command fails, and prints `reason`.
    #[track_caller]
    fn fail(&self, words: &str, reason: &str) {
        let done = run(words, &self.0, "");
        let has_reason = done.out.contains(reason) || done.err.contains(reason);
        assert!(done.code == 1 && has_reason, "{words} should fail with '{reason}': {done:?}");
    }

    /// Repeats a command until it prints `text`. Runs of white space count as one space.
    #[track_caller]
    fn wait_for(&self, words: &str, text: &str) {
        let found = poll_until(PROGRESS_TIMEOUT / 2, || {
            let printed = run(words, &self.0, "").out;
            if Vec::from_iter(printed.split_whitespace()).join(" ").contains(text) {
                return Some(());
            }
            std::thread::park_timeout(POLL_INTERVAL);
            None
        });
        assert!(found.is_some(), "{words} lacks '{text}': {:?}", run(words, &self.0, ""));
    }

    /// Waits until the only partition of `topic` has this high watermark.
    #[track_caller]
    fn wait_for_end(&self, topic: &str, end: usize) {
        self.wait_for(&format!("get-offsets --topic {topic}"), &format!("{topic}:0:{end}"));
    }

    #[track_caller]
    fn mirror(&self, source: &Self) {
        self.succeed(&format!("mirror create old --from {}", source.0));
    }

    /// The committed values of a topic, one on each line.
    #[track_caller]
    fn values(&self, topic: &str) -> String {
        self.succeed(&format!("cat -C -e -q -t {topic}"))
    }
}
