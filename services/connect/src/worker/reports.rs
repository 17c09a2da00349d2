//! Gives a task the reports of the sources, whichever worker runs them.

use futures_util::future::LocalBoxFuture;
use serde_json::json;

use super::runner::Runner;
use super::shared::record;
use super::tables::STATUS;
use crate::encodings::Reports;
use crate::status::Report;
use crate::{Result, TopicEncodings};

impl Reports for Runner {
    fn encodings(&self, topic: &str) -> Vec<TopicEncodings> {
        let of = |report: &Report| report.encodings.get(topic).cloned();
        let local = self.shared.monitors.lock().clone();
        let mut found = Vec::from_iter(local.values().filter_map(|it| of(&it.0.lock())));
        let tables = self.shared.tables.borrow();
        let remote = tables.reports.iter().filter(|(id, _)| !local.contains_key(id));
        found.extend(remote.filter_map(|(_, report)| of(report)));
        found
    }

    fn publish(&self) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(async {
            if !self.shared.is_standalone {
                let report = json!(*self.monitor.0.lock());
                let key = format!("{STATUS}{}", self.id);
                self.shared.client.send(record(&self.shared.storage.status, key, &report)).await?;
            }
            Ok(())
        })
    }
}
