//! Makes the schema registry skip the ids that the source may have given out unseen.

use ottla_client::{HandlerResult, NewRecord, Producer, ProducerConfig};
use ottla_metadata::{ApiError, SCHEMAS};
use ottla_runtime::timeout;

use super::local::CALL_TIMEOUT;
use super::poll::Poller;
use crate::refusal;

impl Poller {
    /// Appends the record that makes ids jump ahead, if that is due and `_schemas` is writable.
    pub(super) async fn skip_schema_ids(&self) -> Result<(), ApiError> {
        let image = self.local.host.image();
        let is_writable =
            image.topic(SCHEMAS).is_some_and(|it| image.mirrored_topic(it.id).is_none());
        if !is_writable || !self.state.borrow().must_skip_schema_ids {
            return Ok(());
        }
        let appended = timeout(CALL_TIMEOUT, Box::pin(self.append_failover_mark())).await;
        let appended = appended.unwrap_or_else(|| Err("timed out".into()));
        appended.map_err(|error| refusal(format!("cannot make schema ids jump ahead: {error}")))?;
        self.state.borrow_mut().must_skip_schema_ids = false;
        Ok(())
    }

    async fn append_failover_mark(&self) -> HandlerResult {
        // Each failover has its own key, so that compaction keeps them all.
        let id = self.mirror()?.id;
        let key = format!(r#"{{"keytype":"NOOP","subject":"ottla.failover.{id}","magic":0}}"#);
        let record = NewRecord::new(SCHEMAS, r#"{"ottla.failover":1}"#);
        let mut config = ProducerConfig::new("");
        config.client = self.local.config.clone();
        let producer = Producer::start(config)?;
        producer.send(NewRecord { key: Some(key.into()), ..record }).await?.await?;
        Ok(())
    }
}
