//! Transactional ids, and the transactions that hold consumers back.

use kafka_protocol::error::ResponseError;
use ottla_client::admin::{Refusal, TransactionFilter};
use ottla_metadata::acl::{Operation, Resource};
use serde::Serialize;
use utoipa::ToSchema;

use super::{Int64, Viewer};
use crate::transactions::{Scope, Survey, abort_all, standing};
use crate::{Error, now_ms};

/// The transactions of a cluster.
#[derive(Debug, Serialize, ToSchema)]
pub struct Transactions {
    ids: Vec<TransactionalId>,
    /// One entry for each partition of an open transaction. Null without Describe on all ids.
    open: Option<Vec<OpenTransaction>>,
    /// The number of partitions that could not be searched.
    unsearched: usize,
}

#[derive(Debug, Serialize, ToSchema)]
struct TransactionalId {
    id: String,
    state: String,
    producer_id: Int64,
    coordinator: i32,
}

#[derive(Debug, Serialize, ToSchema)]
struct OpenTransaction {
    topic: String,
    partition: i32,
    first_offset: Int64,
    /// The number of offsets that `read_committed` consumers cannot read yet.
    held_back: Option<i64>,
    producer_id: Int64,
    transactional_id: Option<String>,
    start_time_ms: Option<i64>,
    /// `running`, `completing`, `hanging`, `mirrored` or `unknown`.
    standing: &'static str,
    /// Whether it will not end unless somebody acts.
    stuck: bool,
    explanation: String,
}

impl Viewer {
    /// A running transaction seems to hang if its id is hidden, and a marker would then tear it.
    fn sees_all_ids(&self) -> bool {
        (self.may)(Operation::Describe, Resource::transactional_id("*"))
    }

    /// Lists the transactional ids and the open transactions.
    pub async fn transactions(&self) -> Result<Transactions, Error> {
        self.require_all_brokers().await?;
        let listed = self.admin.list_transactions(&TransactionFilter::default()).await?;
        let ids = listed.into_iter().map(|it| TransactionalId {
            id: it.id,
            state: it.state,
            producer_id: Int64(it.producer_id),
            coordinator: it.coordinator.0,
        });
        let ids = ids.collect();
        if !self.sees_all_ids() {
            return Ok(Transactions { ids, open: None, unsearched: 0 });
        }
        let (survey, now_ms) = (Survey::take(&self.admin, &Scope::default()).await?, now_ms());
        let open = survey.open.iter().map(|it| OpenTransaction {
            topic: it.partition.topic.to_string(),
            partition: it.partition.partition,
            first_offset: Int64(it.first_offset.0),
            held_back: survey.ends.get(&it.partition).map(|end| (end.0 - it.first_offset.0).max(0)),
            producer_id: Int64(it.producer.producer_id),
            transactional_id: it.standing.description().map(|known| known.id.clone()),
            start_time_ms: it.start_time_ms(),
            standing: it.standing.name(),
            stuck: it.is_stuck(now_ms),
            explanation: standing(it, now_ms),
        });
        let unsearched = survey.unavailable.len() + survey.unreadable.len();
        Ok(Transactions { ids, open: Some(open.collect()), unsearched })
    }

    /// Aborts the transaction that begins at `first_offset` of a partition. Naming it so, and not
    /// by its producer, spares a later transaction of that producer.
    pub async fn abort_transaction(&self, scope: &Scope, first_offset: Int64) -> Result<(), Error> {
        if !self.sees_all_ids() {
            let error = ResponseError::TransactionalIdAuthorizationFailed;
            let message = Some("an abort needs Describe on all transactional ids".to_owned());
            return Err(Refusal { error, message }.into());
        }
        let mut open = Survey::take(&self.admin, scope).await?.open;
        open.retain(|it| it.first_offset.0 == first_offset.0);
        let mut aborts = abort_all(&self.admin, open).await?;
        match aborts.failures.pop() {
            Some(why) => Err(Error::Invalid(why)),
            None if aborts.ended.is_empty() => {
                Err(Error::NotFound("no open transaction begins at that offset".to_owned()))
            }
            None => Ok(()),
        }
    }
}
