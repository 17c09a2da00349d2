//! Decides the transactions that a power loss under Kafka or version 0.1.0 has left in doubt. A
//! partition may have lost the marker of one transaction, and the coordinator the start of another.
//!
//! Before transaction version 2 nothing but timestamps tells a producer's transactions apart, and
//! only those of a single broker prove a commit. Where the logs allow both outcomes, the operator
//! chooses.
//!
//! This is the only file that turns such evidence into an outcome. A merge asks `outcomes`, the
//! marker sender `may_send`, and the sweeper `hanging_outcome`. The doubt ends with the last
//! inherited transaction (`lifecycle/legacy_loss.rs`).

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_coordinator::transaction::{
    ANY_TIME, Committed, Decision, FORGOTTEN_ID, ListFilter, Markers, Producer, TransactionalId,
};
use ottla_log::storage::TransactionInDoubt;
use ottla_metadata::TRANSACTION_STATE;
use ottla_runtime::sleep;
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::record::Marker;

use super::TransactionsHandle;
use super::backlog::Order;
use super::lookup::PRODUCERS_PER_LOOKUP;
use super::markers::{write_and_wait, write_anywhere};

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
                    Some(id) if it.is_committed != Some(true) && **id != *FORGOTTEN_ID => {
                        let known = self.committed_anywhere(id, producer_of(it), partition).await?;
                        decision(known.as_ref(), it)
                    }
                    _ => Decision::Ambiguous,
                };
                // An entry of the transaction index may be that of a truncated abort.
                outcomes.push(match (it.is_committed, decision) {
                    (Some(true), _) | (None, Decision::Commit) => Some(true),
                    (Some(false), other) if other != Decision::Commit => Some(false),
                    (_, Decision::Abort) => Some(false),
                    (None, Decision::Absent) if !it.may_have_commit => Some(false),
                    _ => self.resolution(partition, producer_of(it), REASON, None),
                });
            }
        }
        Some(outcomes)
    }

    /// Whether the hanging transaction of `producer` that ends at `last_offset` was committed,
    /// given what its coordinator has `known`. Returns `None` while it is in doubt.
    pub(super) async fn hanging_outcome(
        &self,
        partition: &TopicPartition,
        producer: Producer,
        last_offset: Offset,
        known: &Committed,
    ) -> Option<bool> {
        let mut follows = ANY_TIME;
        if matches!(known, Committed::Periods(_)) {
            let open = self.0.host.partitions.in_doubt(partition, None).await.ok()?;
            follows = open.into_iter().find(|it| it.last_offset == last_offset)?.follows;
        }
        match known.decision(&follows) {
            Decision::Commit => Some(true),
            Decision::Ambiguous if self.0.host.image.load().has_legacy_loss() => {
                self.resolution(partition, producer, REASON, Some(false))
            }
            // Without a loss, Kafka has left an ambiguous one hanging by a write after its marker.
            _ => Some(false),
        }
    }

    /// Whether the marker of `order` may be sent to `partition` now. An inherited one could end
    /// another transaction of its producer, if all replicas have lost the end of their logs.
    pub(super) async fn may_send(&self, order: &Order, partition: &TopicPartition) -> bool {
        let Markers { producer, commit, legacy_decision_ms, .. } = order.markers;
        let Some(decided_ms) = legacy_decision_ms else { return true };
        if self.has_one_clock(partition) {
            return self.end_other_transaction(order, partition, decided_ms).await.is_some();
        }
        let image = self.0.host.image.load_full();
        if !image.has_legacy_loss() || commit && producer.id >= image.min_producer_id() {
            return true;
        }
        if !commit {
            return self.protect_earlier_commit(order, partition).await.is_some();
        }
        // A commit may be sent if it would end nothing, or once the operator has chosen.
        if self.choice(Some(true)).is_none() {
            match self.open_transaction(partition, producer.id).await {
                Some(Some(_)) => {}
                response => return response.is_some(),
            }
        }
        let Some(commit) = self.resolution(partition, producer, REASON, Some(true)) else {
            return false;
        };
        order.resolve(commit);
        true
    }

    /// Returns `None` while the abort of `order` could hide an earlier transaction of its producer,
    /// whose commit marker `partition` has lost. It cannot if the coordinator's log has the whole
    /// epoch of the open transaction, and no commit in this partition.
    async fn protect_earlier_commit(
        &self,
        order: &Order,
        partition: &TopicPartition,
    ) -> Option<()> {
        let Markers { transactional_id: id, producer, .. } = &order.markers;
        let Some(open) = self.open_transaction(partition, producer.id).await? else {
            return Some(());
        };
        if !self.is_in_doubt(partition, *producer) {
            let known = self.committed_anywhere(id, open.producer, partition).await?;
            let decision = known.map(|it| it.decision(&ANY_TIME));
            if matches!(decision, Some(Decision::Abort | Decision::Absent)) {
                return Some(());
            }
        }
        if self.resolution(partition, *producer, REASON, Some(false))? {
            let marker =
                Marker { producer_epoch: open.producer.epoch, commit: true, ..order.marker() };
            write_anywhere(&self.0.host, open.leader, partition, marker).await?;
            log_ended(partition, id, marker);
        }
        Some(())
    }

    /// On a single broker, ends the open transaction in `partition` if it has another outcome than
    /// `order`, which was decided at `decided_ms`. Returns `None` if that has to be tried again.
    async fn end_other_transaction(
        &self,
        order: &Order,
        partition: &TopicPartition,
        decided_ms: i64,
    ) -> Option<()> {
        let id = &order.markers.transactional_id;
        let next = order.marker();
        let open = self.0.host.partitions.in_doubt(partition, None).await.ok()?;
        let Some(open) = open.iter().find(|it| it.producer_id == next.producer_id) else {
            return Some(());
        };
        let known = self.committed_anywhere(id, producer_of(open), partition).await?;
        let may_be_committed = known.as_ref().is_some_and(|it| it.may_include(&open.follows));
        let commit = match decision(known.as_ref(), open) {
            Decision::Commit => Some(true),
            Decision::Abort | Decision::Absent => Some(false),
            // A transaction that follows the marker of this decision has no decision on record.
            _ if decided_ms <= *open.follows.start() => Some(false),
            _ if (next.commit || may_be_committed)
                && self.0.host.image.load().has_legacy_loss() =>
            {
                let producer = Producer { id: next.producer_id, epoch: next.producer_epoch };
                self.resolution(partition, producer, REASON, Some(next.commit))
            }
            _ => Some(next.commit),
        };
        let Some(commit) = commit else {
            sleep(SEARCH_BACKOFF).await;
            return None;
        };
        if commit != next.commit {
            let marker = Marker { producer_epoch: open.producer_epoch, commit, ..next };
            write_and_wait(&self.0.host, partition, marker).await?;
            log_ended(partition, id, marker);
        }
        Some(())
    }
}

fn decision(known: Option<&Committed>, transaction: &TransactionInDoubt) -> Decision {
    known.map_or(Decision::Ambiguous, |it| it.decision(&transaction.follows))
}

fn log_ended(partition: &TopicPartition, id: &TransactionalId, marker: Marker) {
    tracing::warn!(
        %partition, transactional_id = ?id, producer_id = %marker.producer_id,
        "{} a transaction whose marker or decision was lost under Kafka or version 0.1.0",
        if marker.commit { "committed" } else { "aborted" }
    );
}

fn producer_of(transaction: &TransactionInDoubt) -> Producer {
    Producer { id: transaction.producer_id, epoch: transaction.producer_epoch }
}
