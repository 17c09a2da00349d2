//! Decides the transactions that a power loss under Kafka or version 0.1.0 has left in doubt. A
//! partition may have lost the marker of one transaction, and the coordinator the start of another.
//!
//! Before transaction version 2 nothing but timestamps tells a producer's transactions apart, and
//! only those of a single broker can be compared. Where the logs allow both outcomes, the operator
//! chooses.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_coordinator::transaction::{Decision, ListFilter, Producer, TransactionalId};
use ottla_log::storage::TransactionInDoubt;
use ottla_metadata::{MetadataImage, TRANSACTION_STATE};
use ottla_runtime::sleep;
use ottla_wire::base::TopicPartition;
use ottla_wire::record::Marker;

use super::TransactionsHandle;
use super::backlog::Order;
use super::lookup::PRODUCERS_PER_LOOKUP;
use super::markers::write_and_wait;

/// The pause before a marker that waits for the operator searches its partition again.
const SEARCH_BACKOFF: Duration = Duration::from_secs(2);

/// Why these transactions are in doubt.
const REASON: &str = "its marker or its decision may have been lost under Kafka or version 0.1.0";

impl TransactionsHandle {
    /// Returns whether each of a merge's `transactions` was committed, as far as that is known or
    /// the operator has chosen. Returns `None` if a coordinator gave no valid answer.
    pub(crate) async fn outcomes(
        &self,
        partition: &TopicPartition,
        transactions: &[TransactionInDoubt],
    ) -> Option<Vec<Option<bool>>> {
        let has_coordinators = self.0.host.image.load().topic(TRANSACTION_STATE).is_some();
        let mut outcomes = Vec::new();
        for transactions in transactions.chunks(PRODUCERS_PER_LOOKUP) {
            let unknown = transactions.iter().filter(|it| it.is_committed != Some(true));
            let unknown: BTreeSet<_> = unknown.map(|it| it.producer_id).collect();
            let mut ids = Default::default();
            if has_coordinators && !unknown.is_empty() {
                let (producer_ids, includes_replaced) = (Some(unknown), true);
                let filter = ListFilter { producer_ids, includes_replaced, ..Default::default() };
                ids = self.list_everywhere(filter).await?;
            }
            for it in transactions {
                let decision = match ids.get(&it.producer_id) {
                    Some(id) if it.is_committed != Some(true) => {
                        self.decision(id, partition, it).await?
                    }
                    _ => Decision::Ambiguous,
                };
                // An entry of the transaction index may be that of a truncated abort.
                outcomes.push(match (it.is_committed, decision) {
                    (Some(true), _) | (None, Decision::Commit) => Some(true),
                    (Some(false), other) if other != Decision::Commit => Some(false),
                    (_, Decision::Abort) => Some(false),
                    (None, Decision::Absent) if !it.may_have_commit => Some(false),
                    _ => self.resolution(partition, producer_of(it), REASON),
                });
            }
        }
        Some(outcomes)
    }

    async fn decision(
        &self,
        id: &TransactionalId,
        partition: &TopicPartition,
        it: &TransactionInDoubt,
    ) -> Option<Decision> {
        let committed = self.committed_anywhere(id, producer_of(it), partition).await?;
        Some(committed.map_or(Decision::Ambiguous, |known| known.decision(&it.follows)))
    }

    /// Whether `order` is an inherited commit from a log that all replicas may have lost the end
    /// of. Its marker could then end another transaction of the producer in `partition`.
    pub(super) fn is_ambiguous(
        &self,
        image: &MetadataImage,
        order: &Order,
        partition: &TopicPartition,
    ) -> bool {
        order.markers.legacy_decision_ms.is_some()
            && order.markers.commit
            && order.markers.producer.id < image.min_producer_id()
            && image.has_legacy_loss()
            && !self.has_one_clock(partition)
    }

    /// Whether the marker of an [ambiguous](Self::is_ambiguous) order may be sent: if it would end
    /// nothing, or once the operator has chosen its outcome.
    pub(super) async fn may_send(&self, order: &Order, partition: &TopicPartition) -> bool {
        let producer = order.markers.producer;
        if self.choice().is_none() {
            match self.has_open_transaction(partition, producer.id).await {
                Some(true) => {}
                is_open => return is_open.is_some(),
            }
        }
        let Some(commit) = self.resolution(partition, producer, REASON) else { return false };
        order.resolve(commit);
        true
    }

    /// On a single broker, ends the open transaction in `partition` if it has another outcome than
    /// `next`, the marker for a decision of `id` at `decided_ms`. Returns `None` if that has to be
    /// tried again.
    pub(super) async fn end_other_transaction(
        &self,
        id: &TransactionalId,
        partition: &TopicPartition,
        next: Marker,
        decided_ms: i64,
    ) -> Option<()> {
        let open = self.0.host.partitions.in_doubt(partition, None).await.ok()?;
        let Some(open) = open.iter().find(|it| it.producer_id == next.producer_id) else {
            return Some(());
        };
        let commit = match self.decision(id, partition, open).await? {
            Decision::Commit => Some(true),
            Decision::Abort | Decision::Absent => Some(false),
            // A transaction that follows the marker of this decision has no decision on record.
            _ if !next.commit || decided_ms <= *open.follows.start() => Some(false),
            _ if self.0.host.image.load().has_legacy_loss() => {
                let producer = Producer { id: next.producer_id, epoch: next.producer_epoch };
                self.resolution(partition, producer, REASON)
            }
            _ => Some(true),
        };
        let Some(commit) = commit else {
            sleep(SEARCH_BACKOFF).await;
            return None;
        };
        if commit != next.commit {
            let marker = Marker { producer_epoch: open.producer_epoch, commit, ..next };
            write_and_wait(&self.0.host, partition, marker).await?;
            tracing::warn!(
                %partition, transactional_id = ?id, last_offset = %open.last_offset,
                "{} a transaction whose marker or decision was lost under Kafka or version 0.1.0",
                if commit { "committed" } else { "aborted" }
            );
        }
        Some(())
    }
}

fn producer_of(transaction: &TransactionInDoubt) -> Producer {
    Producer { id: transaction.producer_id, epoch: transaction.producer_epoch }
}
