//! One attempt to repair a log: finds a damaged range that another replica has, and rewrites its
//! segment.

use std::sync::Arc;

use ottla_log::storage::{Damage, DamageCause, RepairPlan, ReplaceError, Rewrite, RewriteStep};
use ottla_runtime::{ReplyPort, blocking, monotonic_ms};
use ottla_wire::base::TopicPartition;

use super::sources::{Answer, Sources};
use super::{LogAddress, RepairHandles};
use crate::cleaner::Claim;
use crate::storage::{DamagedLog, Install, RepairStep};

/// How long readers wait for a range that all other replicas say they lack. A replica of an older
/// release serves nothing above its high watermark, which may be late.
const ABANDON_AFTER_MS: u64 = 3_000;

/// How an attempt ended.
pub(super) enum Outcome {
    /// Some damage was repaired.
    Repaired,
    /// The log or the other replicas are not ready, or none has the records.
    Waiting,
    /// The repaired segments could not be written.
    Failed(String),
}

/// A rewrite and its claim on the log. The fields drop in this order, so nothing else writes
/// `.cleaned` files before these are removed.
struct Work {
    rewrite: Rewrite,
    claim: Claim,
}

pub(super) async fn attempt(
    handles: Arc<RepairHandles>,
    partition: TopicPartition,
    damaged: DamagedLog,
) -> Outcome {
    let dir = handles.storage.dir(damaged.dir).filter(|dir| dir.is_online());
    let storage = dir.and_then(|dir| dir.storage(damaged.core));
    let Some((storage, mut sources)) = storage.zip(Sources::of(&handles, &partition)) else {
        handles.storage.damaged().remove(&partition, damaged.dir);
        return Outcome::Waiting;
    };
    let log = LogAddress { partition: partition.clone(), storage };
    let Some(plan) = log.ask(|reply| RepairStep::Plan(sources.topic_id(), reply)).await else {
        return Outcome::Waiting;
    };
    let is_overdue = damaged.found_ms + ABANDON_AFTER_MS <= monotonic_ms();
    for damage in plan.damage() {
        let is_corrupt = matches!(damage.cause, DamageCause::Corrupt(_));
        match sources.fetch(&plan.wanted(damage)).await {
            Answer::Supplied(_) => {
                let repaired = repair(&handles, &log, &plan, damage, sources).await;
                return repaired.unwrap_or_else(Outcome::Failed);
            }
            Answer::Unknown if is_corrupt => {}
            _ if !is_overdue || !damage.awaits_repair || !damaged.damage.contains(damage) => {}
            Answer::Lacking | Answer::Unknown => {
                let Damage { offsets, cause, .. } = damage;
                tracing::error!(
                    %partition, from_offset = %offsets.start, next_offset = %offsets.end, %cause,
                    "no other replica has the damaged records: readers no longer wait for them"
                );
                log.tell(RepairStep::Abandon(damage.clone()));
            }
        }
    }
    Outcome::Waiting
}

async fn repair(
    handles: &RepairHandles,
    log: &LogAddress,
    plan: &RepairPlan,
    damage: &Damage,
    mut sources: Sources<'_>,
) -> Result<Outcome, String> {
    let Some(claim) = handles.cleaner.claim(&log.partition) else { return Ok(Outcome::Waiting) };
    let started_ms = monotonic_ms();
    let (mut work, mut supply) = (Work { rewrite: plan.rewrite(damage), claim }, None);
    let rewritten = loop {
        let answer = supply.take();
        // After an error the files are removed on the worker thread.
        let stepped = blocking(move || work.rewrite.step(answer).map(|step| (step, work))).await;
        let step;
        (step, work) = match stepped.map_err(|error| error.to_string())? {
            Ok(stepped) => stepped,
            Err(_) if !plan.is_current() => return Ok(Outcome::Waiting),
            Err(error) => return Err(error.to_string()),
        };
        let wanted = match step {
            RewriteStep::Continue => continue,
            RewriteStep::Fetch(wanted) => wanted,
            RewriteStep::Done(rewritten) => break rewritten,
            RewriteStep::Unchanged => return Ok(Outcome::Waiting),
        };
        if work.rewrite.is_copy() {
            sources.pin();
        }
        let source = sources.preferred();
        match sources.fetch(&wanted).await {
            // The source of a copy is damaged too, and the new one may have everything.
            Answer::Supplied(_) if work.rewrite.is_copy() && sources.preferred() != source => {
                let fresh = plan.rewrite(damage);
                let restarted = blocking(move || {
                    work.rewrite = fresh;
                    work
                });
                work = restarted.await.map_err(|error| error.to_string())?;
            }
            Answer::Supplied(supplied) => supply = Some(supplied),
            Answer::Unknown if work.rewrite.is_copy() => {
                _ = blocking(move || drop(work)).await;
                return Ok(Outcome::Waiting);
            }
            Answer::Lacking | Answer::Unknown => {}
        }
    };
    let (fetched_bytes, whole_log) = (rewritten.fetched_bytes, rewritten.is_copy);
    let ((reply, installed), claim) = (ReplyPort::oneshot(), work.claim);
    // The storage actor now has the files, so the claim must last until it is done.
    let reply = ReplyPort::new(move |result| {
        drop(claim);
        reply.send(result);
    });
    log.tell(RepairStep::Install(Install { rewritten, reply }));
    match installed.await {
        Ok(()) => {}
        Err(ReplaceError::Stale) => return Ok(Outcome::Waiting),
        Err(error) => return Err(error.to_string()),
    }
    handles.cleaner.note_repaired(&log.partition);
    let mut counts = handles.status.counts.lock();
    counts.repairs += 1;
    counts.fetched_bytes += fetched_bytes;
    tracing::info!(
        partition = %log.partition, from_offset = %damage.offsets.start,
        source = sources.preferred().map(|id| id.0), fetched_bytes, whole_log,
        duration_ms = monotonic_ms() - started_ms, "repaired the log from another replica"
    );
    Ok(Outcome::Repaired)
}
