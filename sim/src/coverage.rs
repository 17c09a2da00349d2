//! What a run has reached: request types, and rare branches of the broker.
//!
//! The broker logs each rare decision, so a branch is recognised by its log message. Some of these
//! messages are alarms, which only a fault that damages files may cause.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::{self, Write};

use ottla_wire::codec::api::TABLE;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{DefaultGuard, Interest};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

use crate::trace::elapsed_text;

/// Parts of the messages that report damaged or lost data.
const ALARMS: [&str; 10] = [
    "a follower has records that this log has lost",
    "log tail is lost",
    "malformed leader epoch checkpoint",
    "no other replica has the damaged records",
    "rebuilding a corrupt transaction index",
    "rebuilt a corrupt index",
    "records are lost: no other replica has supplied them",
    "segment file is missing",
    "the journal is damaged",
    "the log is damaged",
];

/// Parts of the messages of the other rare branches.
const BRANCHES: [&str; 28] = [
    "a core or a disk is unresponsive",
    "aborting a transaction that has timed out",
    "cannot append to the segment",
    "cannot compact the log",
    "cannot write metadata",
    "completed a segment swap",
    "controlled shutdown failed",
    "controller quorum lost",
    "coordinator write timed out",
    "deleted the logs of deleted topics",
    "deleting a log replaced by its future replica",
    "deleting bad snapshot",
    "handing over a damaged partition",
    "ignoring a malformed checkpoint file",
    "it diverges from the leader's log",
    "it ends below its log start offset",
    "it was compacted with records that the leader lacks",
    "its end is outside the leader's log",
    "log dir reassignment completed",
    "merged the replicas' logs after a power loss",
    "refusing a transaction of a retired producer id",
    "repaired the log from another replica",
    "replica recovery is waiting for a broker",
    "restored records from the journal",
    "the leader has removed tombstones",
    "this broker was fenced although it is running",
    "truncated the metadata log",
    "were renamed to -stray",
];

/// The most alarms that are reported for one run.
const MAX_ALARMS: usize = 4;

thread_local! {
    static REACHED: RefCell<Coverage> = RefCell::default();
    static RAISED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    static EXPECTED: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// The request types and rare branches that one or more runs have reached.
#[derive(Clone, Default)]
pub struct Coverage {
    api_keys: BTreeSet<i16>,
    branches: BTreeSet<&'static str>,
}

impl Coverage {
    /// Adds what another run has reached.
    pub fn add(&mut self, other: &Self) {
        self.api_keys.extend(&other.api_keys);
        self.branches.extend(&other.branches);
    }

    /// The request types that the broker serves, and that were never sent.
    #[must_use]
    pub fn unsent_requests(&self) -> Vec<&'static str> {
        let unsent = TABLE.iter().filter(|api| !self.api_keys.contains(&(api.key as i16)));
        unsent.map(|api| api.name).collect()
    }

    /// The rare branches that were never taken, each named by a part of its log message.
    #[must_use]
    pub fn untaken_branches(&self) -> Vec<&'static str> {
        ALARMS.into_iter().chain(BRANCHES).filter(|it| !self.branches.contains(it)).collect()
    }
}

impl fmt::Debug for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} request types, {} rare branches", self.api_keys.len(), self.branches.len())
    }
}

/// Records that a request was sent in this thread's run.
pub(crate) fn note_request(api_key: i16) {
    REACHED.with_borrow_mut(|reached| reached.api_keys.insert(api_key));
}

/// Returns what this thread's run has reached.
pub(crate) fn take() -> Coverage {
    REACHED.take()
}

/// From now on, ignores the alarms of this thread's run whose text or fields contain `subject`.
pub(crate) fn expect_alarms_about(subject: &'static str) {
    EXPECTED.set(Some(subject));
}

/// Returns the alarms that this thread's run has raised.
pub(crate) fn take_alarms() -> Vec<String> {
    RAISED.take()
}

/// Reads this thread's log until the guard is dropped. The process's subscriber still gets it.
pub(crate) fn record() -> DefaultGuard {
    let next = tracing::dispatcher::get_default(Dispatch::clone);
    let max_level = LevelFilter::current().max(LevelFilter::INFO);
    tracing::subscriber::set_default(Recorder { next, max_level })
}

struct Recorder {
    next: Dispatch,
    max_level: LevelFilter,
}

/// The text of an event's message and of its other fields.
#[derive(Default)]
struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, _: &Field, value: &dyn fmt::Debug) {
        // writing to a string cannot fail
        _ = write!(self.0, " {value:?}");
    }
}

impl Subscriber for Recorder {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.max_level)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::INFO || self.next.enabled(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        let metadata = event.metadata();
        if self.next.enabled(metadata) {
            self.next.event(event);
        }
        // the simulator's own lines quote the broker's
        if *metadata.level() > Level::INFO
            || metadata.target().starts_with(env!("CARGO_CRATE_NAME"))
        {
            return;
        }
        let mut line = Line::default();
        event.record(&mut line);
        let taken = ALARMS.into_iter().chain(BRANCHES).filter(|part| line.0.contains(part));
        REACHED.with_borrow_mut(|reached| reached.branches.extend(taken));
        let is_expected = EXPECTED.get().is_some_and(|subject| line.0.contains(subject));
        if ALARMS.iter().any(|part| line.0.contains(part)) && !is_expected {
            RAISED.with_borrow_mut(|raised| {
                raised.push(format!("at {}:{}", elapsed_text(), line.0));
                raised.truncate(MAX_ALARMS);
            });
        }
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        self.next.new_span(span)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        self.next.record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.next.record_follows_from(span, follows);
    }

    fn enter(&self, span: &Id) {
        self.next.enter(span);
    }

    fn exit(&self, span: &Id) {
        self.next.exit(span);
    }

    fn clone_span(&self, span: &Id) -> Id {
        self.next.clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        self.next.try_close(span)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    /// Appends the Rust files below `path`, with continued string literals joined.
    fn read_sources(path: &Path, all: &mut String) {
        if let Ok(entries) = fs::read_dir(path) {
            entries.for_each(|entry| read_sources(&entry.expect("an entry").path(), all));
        } else if path.extension().is_some_and(|it| it == "rs") {
            let source = fs::read_to_string(path).expect("a source file");
            all.extend(source.split("\\\n").map(str::trim_start));
        }
    }

    /// A message that was reworded would otherwise switch its alarm off.
    #[test]
    fn the_broker_has_each_message() {
        let mut sources = String::new();
        for folder in ["../actors/broker/src", "../core/coordinator/src", "../core/log/src"] {
            read_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), &mut sources);
        }
        let mut missing = Coverage::default().untaken_branches();
        missing.retain(|part| !sources.contains(part));
        assert_eq!(missing, [""; 0]);
    }
}
