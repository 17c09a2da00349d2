//! Share group metrics, per group and topic.

use std::fmt;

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
        self.counters(
            "ottla_queue_dead_letters",
            "Dead letters that the current partition leaders have written.",
            each(|it| it.dead_letters).map(|(labels, count)| (labels, count.unsigned_abs())),
        )
    }
}
