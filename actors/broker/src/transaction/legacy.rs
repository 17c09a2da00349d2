//! Keeps a marker from ending another transaction than its own, after a power loss under Kafka or
//! version 0.1.0. The partition may have lost the marker of an earlier transaction, and the
//! coordinator the start of a later one.
//!
//! Before transaction version 2 nothing but timestamps tells the two transactions apart, so this
//! works only on a single broker.

use ottla_coordinator::transaction::{Committed, Producer, TransactionalId};
use ottla_runtime::ReplyPort;
use ottla_wire::base::TopicPartition;
use ottla_wire::record::Marker;

use super::TransactionsHandle;
use super::markers::write_local;

/// Ends the open transaction in `partition` if it has another outcome than `next`, the marker for a
/// decision of `id` at `decided_ms`. Returns `None` if that has to be tried again.
pub(super) async fn end_other_transaction(
    transactions: &TransactionsHandle,
    id: &TransactionalId,
    partition: &TopicPartition,
    next: Marker,
    decided_ms: i64,
) -> Option<()> {
    let host = &transactions.0.host;
    let open = host.partitions.in_doubt(partition, None).await.ok()?;
    let Some(open) = open.iter().find(|it| it.producer_id == next.producer_id) else {
        return Some(());
    };
    let producer = Producer { id: open.producer_id, epoch: open.producer_epoch };
    let outcome = match transactions.committed_anywhere(id, producer, partition).await? {
        Some(Committed::Epoch) => Some(true),
        Some(Committed::Periods(periods)) => periods.is_committed(&open.follows),
        Some(Committed::Range(_)) | None => None,
    };
    // A transaction that follows the marker of this decision has no decision on record.
    let may_be_later = open.follows_loss || decided_ms <= *open.follows.start();
    let outcome = outcome.or(may_be_later.then_some(false));
    let Some(commit) = outcome.filter(|commit| *commit != next.commit) else { return Some(()) };
    let marker = Marker { producer_epoch: producer.epoch, commit, ..next };
    let (reply, written) = ReplyPort::oneshot();
    write_local(&host.partitions, &host.groups, partition, marker, false, |result| {
        reply.send(result.ok());
    });
    written.await?;
    tracing::warn!(
        %partition, transactional_id = ?id, last_offset = %open.last_offset,
        "{} a transaction whose marker or decision was lost under Kafka or version 0.1.0",
        if commit { "committed" } else { "aborted" }
    );
    Some(())
}
