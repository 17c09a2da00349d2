//! Share group metrics, per group and topic.

use std::fmt;

use ottla_coordinator::share_partition::Reason;

use super::Page;
use crate::metrics::queues::QueueView;

impl Page<'_> {
    pub(super) fn queues(&mut self, queues: &[QueueView]) -> fmt::Result {
        let each = |value: fn(&QueueView) -> i64| {
            queues.iter().map(move |it| ([("group", &*it.group), ("topic", &*it.topic)], value(it)))
        };
        self.gauges(
            "ottla_queue_depth",
            "Records that the share group has not finished.",
            each(|it| it.depth),
        )?;
        self.gauges(
            "ottla_queue_in_flight",
            "Records that members have locked.",
            each(|it| it.in_flight),
        )?;
        self.gauges(
            "ottla_queue_delayed",
            "Records that wait for their delivery time or a backoff.",
            each(|it| it.delayed),
        )?;
        self.gauges(
            "ottla_queue_oldest_seconds",
            "Age of the oldest unfinished record that is due.",
            each(|it| it.oldest_seconds),
        )?;
        self.gauges(
            "ottla_queue_dead_letters_pending",
            "Records whose dead letters are not written yet.",
            each(|it| it.dead_letters_pending),
        )?;
        self.gauges(
            "ottla_queue_last_drop_time_seconds",
            "Unix time at which the queue last dropped a record, or 0.",
            each(|it| it.dropped_at_ms / 1_000),
        )?;
        self.counters(
            "ottla_queue_accepted",
            "Records that members have accepted.",
            each(|it| it.exits.accepted).map(|(labels, count)| (labels, count.unsigned_abs())),
        )?;
        self.counters(
            "ottla_queue_dropped",
            "Records that have left the queue unaccepted and without a dead letter.",
            by_reason(queues, |it| it.exits.dropped),
        )?;
        self.counters(
            "ottla_queue_dead_lettered",
            "Records that have left the queue with a dead letter.",
            by_reason(queues, |it| it.exits.dead_lettered),
        )?;
        self.counters(
            "ottla_queue_dead_letters",
            "Dead letters that the current partition leaders have written.",
            each(|it| it.dead_letters).map(|(labels, count)| (labels, count.unsigned_abs())),
        )
    }
}

fn by_reason(
    queues: &[QueueView],
    counts: fn(&QueueView) -> [i64; Reason::ALL.len()],
) -> impl Iterator<Item = ([(&'static str, &str); 3], u64)> {
    queues.iter().flat_map(move |it| {
        Reason::ALL.map(|reason| {
            let labels = [("group", &*it.group), ("topic", &*it.topic), ("reason", reason.label())];
            (labels, counts(it)[reason as usize].unsigned_abs())
        })
    })
}
