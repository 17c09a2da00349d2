//! One attempt to repair a log: finds a damaged range that another replica has, and rewrites its
//! segment. If no replica is compacted alike, it copies the log from its start.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_log::storage::{Damage, RepairPlan, ReplaceError, Rewrite, RewriteStep, Rewritten};
use ottla_runtime::{ReplyPort, blocking, monotonic_ms, sleep};
use ottla_wire::base::{BrokerId, Offset, TopicPartition};

use super::sources::{Answer, Sources};
use super::{LogAddress, RepairHandles};
use crate::cleaner::Claim;
use crate::storage::{DamagedLog, Install, RepairStep};

/// How long readers wait for a range that all other replicas say they lack. A replica of an older
/// release serves nothing above its high watermark, which may be late.
const ABANDON_AFTER_MS: u64 = 3_000;

/// How often one attempt begins a copy, if the leader keeps deleting the offsets that it is at.
const MAX_COPY_STARTS: u32 = 20;
/// The pause before the next start, in which this replica may learn the new log start offset.
const COPY_RESTART_PAUSE: Duration = Duration::from_millis(100);

const NO_FITTING_SOURCE: &str = "no running replica has supplied a whole copy, and their parts \
    could bring back deleted or aborted records: start a replica that is intact, or accept that \
    risk with unclean.leader.election.enable on the topic";

/// How an attempt ended.
pub(super) enum Outcome {
    /// Some damage was repaired.
    Repaired,
    /// The log or the other replicas are not ready, or none has the records.
    Waiting(Wait),
    /// The repaired segments could not be written, or would not be safe.
    Failed(String),
}

/// What a repair waits for.
#[derive(Clone, Copy)]
pub(super) enum Wait {
    Log,
    Replica(BrokerId),
    Records,
    Cleaner,
    Changed,
    Overtaken,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log => f.write_str("the log is not open, or its segments are not fsynced yet"),
            Self::Replica(id) => write!(f, "broker {id} may have the records, and does not answer"),
            Self::Records => f.write_str("no other replica has supplied the records"),
            Self::Cleaner => f.write_str("the log cleaner is still working on the log"),
            Self::Changed => f.write_str("the log has changed during the last attempt"),
            Self::Overtaken => {
                f.write_str("the leader deletes records faster than they are copied")
            }
        }
    }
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
    let Some((storage, sources)) = storage.zip(Sources::of(&handles, &partition)) else {
        handles.storage.damaged().remove(&partition, damaged.dir);
        return Outcome::Waiting(Wait::Log);
    };
    // Outside the ISR, the log may lack the leader epochs by which fetched batches are recognised,
    // and its damage may be in a tail that it will truncate. The plan must not be older than this.
    let is_in_sync = sources.is_this_replica_in_sync();
    let log = LogAddress { partition: partition.clone(), storage };
    let mut repair = Repair { handles: &handles, log: &log, sources, misfit_end: None };
    let Some(plan) = repair.plan().await else { return Outcome::Waiting(Wait::Log) };
    let may_abandon = is_in_sync && damaged.found_ms + ABANDON_AFTER_MS <= monotonic_ms();
    let mut wait = Wait::Records;
    for damage in plan.damage() {
        if Some(damage.offsets.start) < repair.misfit_end {
            continue;
        }
        let is_reported = !damage.awaits_repair && !damage.is_uncommitted;
        match repair.sources.fetch(&plan.wanted(damage)).await {
            // A follower that has passed committed records must not make their loss look repaired.
            Answer::Supplied(supply) if is_reported && !supply.has_records() => {}
            Answer::Supplied(supply) => {
                // The loss of a tail was reported when its replica became the leader.
                let lost =
                    plan.wanted(damage).lost_with(&supply).filter(|_| !damage.is_uncommitted);
                if let Some(outcome) =
                    repair.try_sources(damage, lost, || plan.rewrite(damage)).await
                {
                    return outcome;
                }
            }
            Answer::Unknown(broker) => wait = Wait::Replica(broker),
            _ if !may_abandon || !damage.awaits_repair || !damaged.damage.contains(damage) => {}
            Answer::Lacking => {
                let Damage { offsets, cause, .. } = damage;
                tracing::error!(
                    %partition, from_offset = %offsets.start, next_offset = %offsets.end, %cause,
                    "no other replica has the damaged records: readers no longer wait for them"
                );
                log.tell(RepairStep::Abandon(damage.clone()));
            }
        }
    }
    if repair.misfit_end.is_none() {
        return Outcome::Waiting(wait);
    }
    // The plan holds segments that may have expired since.
    drop(plan);
    repair.copy().await
}

/// The rewrites of one attempt.
struct Repair<'a> {
    handles: &'a RepairHandles,
    log: &'a LogAddress,
    sources: Sources<'a>,
    /// The end of the last segment into which the fetched batches did not fit.
    misfit_end: Option<Offset>,
}

impl Repair<'_> {
    async fn plan(&self) -> Option<RepairPlan> {
        self.log.ask(|reply| RepairStep::Plan(self.sources.topic_id(), reply)).await
    }

    /// Copies the log from its start. Retention waits only on this replica, so the leader's may
    /// overtake the copy. All that was copied is then deleted, and beginning again loses nothing.
    async fn copy(&mut self) -> Outcome {
        for _ in 0..MAX_COPY_STARTS {
            match self.copy_from_current_start().await {
                Outcome::Waiting(Wait::Overtaken) => sleep(COPY_RESTART_PAUSE).await,
                outcome => return outcome,
            }
        }
        Outcome::Waiting(Wait::Overtaken)
    }

    async fn copy_from_current_start(&mut self) -> Outcome {
        let Some(plan) = self.plan().await else { return Outcome::Waiting(Wait::Log) };
        let Some(damage) = plan.damage().first() else { return Outcome::Waiting(Wait::Changed) };
        let partition = &self.log.partition;
        let mut outcome = self.try_sources(damage, None, || plan.copy(false)).await;
        let topic_id = self.sources.topic_id();
        if outcome.is_none()
            && self.handles.image.load().allows_unclean(topic_id, partition.partition)
        {
            tracing::warn!(%partition, "unclean repair: deleted or aborted records may return");
            outcome = self.try_sources(damage, None, || plan.copy(true)).await;
        }
        outcome.unwrap_or_else(|| Outcome::Failed(NO_FITTING_SOURCE.to_owned()))
    }

    /// Begins the rewrite with each replica in turn; `None` if every result is a misfit. `lost` are
    /// the offsets of `damage` that no replica has.
    async fn try_sources(
        &mut self,
        damage: &Damage,
        lost: Option<Range<Offset>>,
        begin: impl Fn() -> Rewrite,
    ) -> Option<Outcome> {
        for source in self.sources.candidates() {
            self.sources.prefer(source);
            if let Some(result) = self.run(damage, lost.clone(), begin()).await.transpose() {
                return Some(result.unwrap_or_else(Outcome::Failed));
            }
        }
        None
    }

    async fn run(
        &mut self,
        damage: &Damage,
        lost: Option<Range<Offset>>,
        rewrite: Rewrite,
    ) -> Result<Option<Outcome>, String> {
        let plan = rewrite.plan().clone();
        let Some(claim) = self.handles.cleaner.claim(&self.log.partition) else {
            return Ok(Some(Outcome::Waiting(Wait::Cleaner)));
        };
        let (mut work, mut supply, started_ms) = (Work { rewrite, claim }, None, monotonic_ms());
        loop {
            let answer = supply.take();
            // After an error the files are removed on the worker thread.
            let stepped =
                blocking(move || work.rewrite.step(answer).map(|step| (step, work))).await;
            let step;
            (step, work) = match stepped.map_err(|error| error.to_string())? {
                Ok(stepped) => stepped,
                Err(_) if !plan.is_current() => {
                    return Ok(Some(Outcome::Waiting(Wait::Changed)));
                }
                Err(error) => return Err(error.to_string()),
            };
            match step {
                RewriteStep::Continue => {}
                RewriteStep::Fetch(wanted) => {
                    if let Answer::Supplied(supplied) = self.sources.fetch(&wanted).await {
                        supply = Some(supplied);
                    }
                    if work.rewrite.is_copy() && self.sources.is_deleted_on_leader() {
                        blocking(move || drop(work)).await.map_err(|error| error.to_string())?;
                        return Ok(Some(Outcome::Waiting(Wait::Overtaken)));
                    }
                }
                RewriteStep::Done(done) => {
                    // A replica that was copied from a compacted log has gaps that it cannot
                    // explain, but then its segment comes out as it was.
                    let lost = if done.has_old_size { None } else { lost };
                    let outcome = self.install(damage, done, work.claim, started_ms).await;
                    if let (Outcome::Repaired, Some(lost)) = (&outcome, lost) {
                        self.handles.storage.damaged().note_loss(&self.log.partition, lost);
                    }
                    return Ok(Some(outcome));
                }
                RewriteStep::Unchanged => return Ok(Some(Outcome::Waiting(Wait::Records))),
                RewriteStep::Misfit(end) => {
                    self.misfit_end = Some(end);
                    return Ok(None);
                }
            }
        }
    }

    async fn install(
        &self,
        damage: &Damage,
        rewritten: Box<Rewritten>,
        claim: Claim,
        started_ms: u64,
    ) -> Outcome {
        let Self { handles, log, sources, .. } = self;
        let (fetched_bytes, whole_log) = (rewritten.fetched_bytes, rewritten.is_copy);
        let (reply, installed) = ReplyPort::oneshot();
        // The storage actor now has the files, so the claim must last until it is done.
        let reply = ReplyPort::new(move |result| {
            drop(claim);
            reply.send(result);
        });
        log.tell(RepairStep::Install(Install { rewritten, reply }));
        match installed.await {
            Ok(()) => {}
            Err(ReplaceError::Stale) => return Outcome::Waiting(Wait::Changed),
            Err(error) => return Outcome::Failed(error.to_string()),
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
        Outcome::Repaired
    }
}
