//! `-G`: consumes the partitions that a group assigns to this member.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{LocalBoxFuture, ready};
use ottla_client::consumer::{Rebalance, RebalanceListener};
use ottla_client::{Consumer, ConsumerConfig, GroupProtocol, Partitions, SeekTo};
use ottla_wire::base::Offset;
use parking_lot::Mutex;

use super::consume::{Printer, Reading, consumer_error_text};
use super::options::{Options, Start};
use super::settings::fatal;
use crate::kit::{Out, Stop, interrupted};

/// Records assignment changes and seeks to the start offset.
struct Listener {
    start: Option<Start>,
    /// The assignment changes that are yet to be printed.
    changes: Changes,
}

type Changes = Arc<Mutex<Vec<String>>>;

impl Listener {
    fn note(&self, what: &str, partitions: &Partitions) {
        let one = |p: &ottla_wire::base::TopicPartition| format!("{} [{}]", p.topic, p.partition);
        let all: Vec<String> = partitions.iter().map(one).collect();
        self.changes.lock().push(format!("{what}: {}", all.join(", ")));
    }
}

impl RebalanceListener for Listener {
    fn assigned<'a>(
        &'a mut self,
        rebalance: &'a Rebalance,
        partitions: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        for partition in partitions {
            // This cannot fail: the partition has just been assigned.
            _ = match self.start {
                Some(Start::Beginning) => rebalance.seek_to(partition, SeekTo::Beginning),
                Some(Start::End) => rebalance.seek_to(partition, SeekTo::End),
                Some(Start::At(offset)) => rebalance.seek(partition, Offset(offset)),
                None | Some(Start::Stored | Start::BeforeEnd(_)) => Ok(()),
            };
        }
        self.note("assigned", partitions);
        Box::pin(ready(()))
    }

    fn revoked<'a>(
        &'a mut self,
        _: &'a Rebalance,
        partitions: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        self.note("revoked", partitions);
        Box::pin(ready(()))
    }
}

/// Consumes as a group member. Printed messages are committed.
pub(super) async fn join(
    options: &Options,
    config: ConsumerConfig,
    protocol: GroupProtocol,
    out: &mut Out,
) -> Result<(), Stop> {
    if options.start_ts.is_some() || options.stop_ts.is_some() {
        return Err(fatal("-G resumes from the group's committed offsets: -o cannot be a time"));
    }
    if matches!(options.start, Some(Start::BeforeEnd(_))) {
        return Err(fatal("-G resumes from the group's committed offsets: -o cannot be -N"));
    }
    let printer = Printer::new(options)?;
    let consumer = Consumer::start_with_protocol(config, protocol)?;
    let changes = Changes::default();
    let listener = Listener { start: options.start, changes: Arc::clone(&changes) };
    subscribe(options, &consumer, listener)?;
    let mut reading = Reading::new(options, printer, BTreeMap::new());
    reading.notice("Waiting for group rebalance");
    let mut unprinted = Vec::new();
    let read = async {
        loop {
            unprinted = reading.poll(&consumer).await?;
            report(options, &consumer, &reading, &changes);
            reading.sync_assignment(&consumer).await?;
            if reading.take_all(&mut unprinted, &consumer, out)?
                || reading.at_ends(&consumer).await?
            {
                return Ok(());
            }
        }
    };
    let read = tokio::select! {
        read = read => read,
        // kcat exits normally on an interrupt.
        () = interrupted() => Ok(()),
    };
    let member = member(&consumer);
    consumer.rewind(&unprinted);
    consumer.close().await;
    if options.verbosity > 0 {
        print_changes(options, &member, &changes);
    }
    read
}

/// Subscribes to the named topics. An argument that starts with `^` is a regular expression.
fn subscribe(options: &Options, consumer: &Consumer, listener: Listener) -> Result<(), Stop> {
    let patterns = options.words.iter().any(|word| word.starts_with('^'));
    let failed = |error| fatal(&consumer_error_text(&error));
    if !patterns {
        let names: Vec<&str> = options.words.iter().map(String::as_str).collect();
        return consumer.subscribe_with(&names, listener).map_err(failed);
    }
    let one = |word: &String| match word.starts_with('^') {
        true => format!("(?:{word})"),
        false => format!("(?:^{}$)", regex::escape(word)),
    };
    let all = options.words.iter().map(one).collect::<Vec<_>>().join("|");
    let all = regex::Regex::new(&all).map_err(|error| fatal(&error.to_string()))?;
    consumer.subscribe_pattern_with(move |topic| all.is_match(topic), listener).map_err(failed)
}

fn member(consumer: &Consumer) -> String {
    consumer.group_metadata().map_or(String::new(), |identity| identity.member_id.to_string())
}

fn report(options: &Options, consumer: &Consumer, reading: &Reading<'_>, changes: &Changes) {
    let member = member(consumer);
    for change in std::mem::take(&mut *changes.lock()) {
        let group = &options.group;
        reading.notice(&format!("Group {group} rebalanced (memberid {member}): {change}"));
    }
}

fn print_changes(options: &Options, member: &str, changes: &Changes) {
    for change in std::mem::take(&mut *changes.lock()) {
        eprintln!("% Group {} rebalanced (memberid {member}): {change}", options.group);
    }
}
