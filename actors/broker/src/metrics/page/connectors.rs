//! Metrics of the connector tasks that run in this broker.

use std::fmt;

use super::Page;
use crate::node::ConnectorTask;

type Labels<'a> = ([(&'static str, &'a str); 2], [(&'static str, u32); 1]);

fn labels(task: &ConnectorTask) -> Labels<'_> {
    ([("connector", &task.connector), ("type", task.kind)], [("task", task.id)])
}

impl Page<'_> {
    pub(super) fn connectors(&mut self, tasks: &[ConnectorTask]) -> fmt::Result {
        let each =
            |value: fn(&ConnectorTask) -> u64| tasks.iter().map(move |it| (labels(it), value(it)));
        self.gauges(
            "ottla_connector_task_state",
            "1 for the state of each connector task.",
            tasks.iter().map(|it| ((labels(it), [("state", &*it.state)]), 1_i64)),
        )?;
        self.counters(
            "ottla_connector_records",
            "Records that a source has committed or a sink has written.",
            each(|it| it.records),
        )?;
        self.counters(
            "ottla_connector_skipped_records",
            "Bad records that went to the dead-letter topic, or were dropped without one.",
            each(|it| it.skipped),
        )?;
        self.counters("ottla_connector_errors", "Failed attempts of a task.", each(|it| it.errors))
    }
}
