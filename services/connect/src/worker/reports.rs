//! Gives a task the reports of the sources, whichever worker runs them.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ottla_client::TopicPartition;
use ottla_client::admin::OffsetSpec;
use serde_json::json;
use tokio::time::timeout;

use super::runner::Runner;
use super::shared::record;
use super::tables::STATUS;
use crate::encodings::Reports;
use crate::status::Report;
use crate::{Error, Result, TopicEncodings};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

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

    fn is_durable(&self) -> bool {
        !self.shared.is_standalone
    }

    fn catch_up(&self) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(async {
            if self.shared.is_standalone {
                return Ok(());
            }
            let topic = self.shared.storage.status.as_str();
            let partition = [TopicPartition::new(topic, 0)];
            let ends = self.shared.client.offsets(&partition, OffsetSpec::Latest).await;
            let end = ends.map_err(Error::retriable)?.values().next().map_or(0, |end| end.0);
            let mut tables = self.shared.tables.subscribe();
            let reached = tables.wait_for(|it| it.status_position >= end);
            if timeout(CATCH_UP_TIMEOUT, reached).await.is_err() {
                return Err(Error::retriable(format!("cannot read topic {topic} to its end")));
            }
            Ok(())
        })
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
