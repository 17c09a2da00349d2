//! Decides when the logs are surveyed, which are compacted next, and when a failure is retried.
//!
//! A survey visits every compacted log, so its result is kept as a queue. The next survey starts
//! after `log.cleaner.backoff.ms`, or as soon as a pass has succeeded and the queue is empty.

use std::collections::BTreeMap;

use ottla_wire::base::{Backoff, Tick, TopicPartition};

use super::Backlog;

/// The wait after the failures of a log.
const BACKOFF: Backoff = Backoff::from_millis(60_000, 3_600_000);

/// The broker's settings, which may change at any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchedulerRules {
    /// How many logs are compacted at a time; 0 pauses the cleaner.
    pub threads: usize,
    /// The interval between surveys.
    pub backoff_ms: u64,
}

/// A log with work for the cleaner. `L` tells the caller where the log is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate<L> {
    /// The log's partition.
    pub partition: TopicPartition,
    /// Where the log is.
    pub location: L,
    /// The log's backlog when it was surveyed.
    pub backlog: Backlog,
}

/// How a pass ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The pass is complete.
    Cleaned,
    /// The log changed, was no longer due or awaits a routine scan, or the cleaner was paused.
    Abandoned,
    /// The pass failed.
    Failed {
        /// The cause, for the operator.
        reason: String,
        /// Whether a resource was lacking, so that the next survey may try again.
        is_transient: bool,
    },
}

/// A log whose last pass failed.
#[derive(Clone, Debug)]
pub struct Failure<L> {
    /// The log.
    pub log: Candidate<L>,
    /// The cause.
    pub reason: String,
    /// The number of consecutive failures.
    pub attempts: u32,
    retry_at_ms: u64,
}

/// What the scheduler asks of its actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchedulerOutput<L> {
    /// Assess all compacted logs and call [`Scheduler::on_surveyed`].
    Survey,
    /// Run a pass and call [`Scheduler::on_finished`].
    Clean(Candidate<L>),
}

/// The work that is waiting or running, without that of failed logs.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Summary {
    /// The number of logs.
    pub logs: usize,
    /// Their dirty bytes.
    pub dirty_bytes: u64,
    /// The highest dirty ratio of any log at the last survey.
    pub max_dirty_ratio: f64,
    /// The longest delay beyond `max.compaction.lag.ms` at the last survey.
    pub max_overdue_ms: u64,
}

/// The cleaner's state machine.
#[derive(Debug)]
pub struct Scheduler<L> {
    rules: SchedulerRules,
    /// When the last survey ended; `None` if one is due at once.
    surveyed_ms: Option<u64>,
    is_surveying: bool,
    /// The logs that wait, with the most urgent last.
    queue: Vec<Candidate<L>>,
    running: BTreeMap<TopicPartition, Candidate<L>>,
    failures: BTreeMap<TopicPartition, Failure<L>>,
    summary: Summary,
}

impl<L: Clone> Default for Scheduler<L> {
    fn default() -> Self {
        Self {
            rules: SchedulerRules { threads: 0, backoff_ms: 0 },
            surveyed_ms: None,
            is_surveying: false,
            queue: Vec::new(),
            running: BTreeMap::new(),
            failures: BTreeMap::new(),
            summary: Summary::default(),
        }
    }
}

impl<L: Clone> Scheduler<L> {
    /// Applies the current settings and starts what is due.
    pub fn on_time(&mut self, now: Tick, rules: SchedulerRules, out: &mut Vec<SchedulerOutput<L>>) {
        self.rules = rules;
        self.advance(now, out);
    }

    /// Replaces the queue with the result of a survey.
    pub fn on_surveyed(
        &mut self,
        now: Tick,
        mut logs: Vec<Candidate<L>>,
        out: &mut Vec<SchedulerOutput<L>>,
    ) {
        assert!(self.is_surveying, "a survey ended that had not begun");
        (self.is_surveying, self.surveyed_ms) = (false, Some(now.monotonic_ms));
        let max_dirty_ratio = logs.iter().map(|it| it.backlog.dirty_ratio()).fold(0.0, f64::max);
        let max_overdue_ms = logs.iter().map(|it| it.backlog.overdue_ms).max().unwrap_or(0);
        logs.retain(|log| log.backlog.due.is_some());
        // A failure is forgotten with its log, and when retention has removed the need for a pass.
        let mut earlier = std::mem::take(&mut self.failures);
        logs.retain(|log| {
            let Some(mut failure) = earlier.remove(&log.partition) else { return true };
            let is_due = failure.retry_at_ms <= now.monotonic_ms;
            failure.log = log.clone();
            self.failures.insert(log.partition.clone(), failure);
            is_due
        });
        logs.retain(|log| !self.running.contains_key(&log.partition));
        logs.sort_by(|a, b| {
            let urgency = |it: &Candidate<L>| (it.backlog.due, it.backlog.overdue_ms);
            let by_ratio = a.backlog.dirty_ratio().total_cmp(&b.backlog.dirty_ratio());
            urgency(a).cmp(&urgency(b)).then(by_ratio).then_with(|| b.partition.cmp(&a.partition))
        });
        self.queue = logs;
        let all = || self.queue.iter().chain(self.running.values());
        let dirty_bytes = all().map(|log| log.backlog.dirty_bytes).sum();
        self.summary =
            Summary { logs: all().count(), dirty_bytes, max_dirty_ratio, max_overdue_ms };
        self.advance(now, out);
    }

    /// Records the end of a pass.
    pub fn on_finished(
        &mut self,
        now: Tick,
        partition: &TopicPartition,
        outcome: Outcome,
        out: &mut Vec<SchedulerOutput<L>>,
    ) {
        let log = self.running.remove(partition).expect("only a pass that has begun can end");
        self.summary.logs -= 1;
        self.summary.dirty_bytes -= log.backlog.dirty_bytes;
        match outcome {
            Outcome::Cleaned => {
                self.failures.remove(partition);
                if self.queue.is_empty() {
                    // The pass may have been partial, or segments were rolled while it ran.
                    self.surveyed_ms = None;
                }
            }
            Outcome::Abandoned => {}
            Outcome::Failed { reason, is_transient } => {
                let earlier = self.failures.get(partition).map_or(0, |it| it.attempts);
                let wait_ms = BACKOFF.delay_ms(earlier.saturating_add(1));
                let wait_ms = if is_transient { self.rules.backoff_ms } else { wait_ms };
                let retry_at_ms = now.monotonic_ms.saturating_add(wait_ms);
                let failure =
                    Failure { log, reason, attempts: earlier.saturating_add(1), retry_at_ms };
                self.failures.insert(partition.clone(), failure);
            }
        }
        self.advance(now, out);
    }

    /// Forgets the failure of a log that has been repaired, so that the next survey queues it.
    pub fn on_repaired(&mut self, partition: &TopicPartition) {
        self.failures.remove(partition);
    }

    /// The work that is waiting or running.
    #[must_use]
    pub fn summary(&self) -> Summary {
        self.summary
    }

    /// The logs whose last pass failed.
    #[must_use]
    pub fn failures(&self) -> &BTreeMap<TopicPartition, Failure<L>> {
        &self.failures
    }

    /// Surveys continue while the cleaner is paused, so that its backlog stays visible.
    fn advance(&mut self, now: Tick, out: &mut Vec<SchedulerOutput<L>>) {
        while self.running.len() < self.rules.threads
            && let Some(log) = self.queue.pop()
        {
            let twice = self.running.insert(log.partition.clone(), log.clone());
            assert!(twice.is_none(), "two passes over {}", log.partition);
            out.push(SchedulerOutput::Clean(log));
        }
        let is_due = |at: u64| now.monotonic_ms >= at.saturating_add(self.rules.backoff_ms);
        if !self.is_surveying && self.surveyed_ms.is_none_or(is_due) {
            self.is_surveying = true;
            out.push(SchedulerOutput::Survey);
        }
    }
}

#[cfg(test)]
#[path = "scheduler_tests.rs"]
mod tests;
