//! What a broker knows about the rounds: its report, and the requests for a restore point.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_bucket::Point;
use ottla_metadata::ApiError;
use ottla_metadata::reports::{BackupProgress, BackupReport, BackupTicket, ReportedPoint};
use ottla_remote::{BucketError, Stats};
use ottla_runtime::{now, random};
use tokio::time::{Instant, sleep, timeout};

use super::protocol::{Failure, POLL_TIME, PeerRequest, PeerResponse, Summary};
use super::{BackupHandle, Shared};

const DISABLED: &str =
    "backup is off: set ottla.remote.url and ottla.backup.enable=true on every broker";
/// The pause after a request has not reached the coordinator.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// A round that is this late is reported, even if no failure is known.
pub(super) const OVERDUE: Duration = Duration::from_secs(60);

/// The rounds are counted from 1, and only those that this process coordinates.
pub(super) struct Status {
    /// See [`BackupTicket::issuer`].
    issuer: u64,
    pub(super) started_rounds: u64,
    pub(super) ended_rounds: u64,
    /// The round of the newest ticket.
    wanted_round: u64,
    /// The round of the newest ticket for a full upload.
    full_round: u64,
    /// The sequence number of the catalog on which that upload has begun.
    full_since: Option<u64>,
    /// The last round that has committed a restore point.
    pub(super) committed: Option<(u64, Point)>,
    /// The last cut that is wholly restorable, or the start of the broker.
    restorable_at: Instant,
    failure: Option<Failure>,
}

impl Status {
    pub(super) fn new() -> Self {
        Self {
            issuer: random(),
            started_rounds: 0,
            ended_rounds: 0,
            wanted_round: 0,
            full_round: 0,
            full_since: None,
            committed: None,
            restorable_at: Instant::now(),
            failure: None,
        }
    }

    pub(super) fn is_point_wanted(&self) -> bool {
        self.wanted_round > self.committed.map_or(0, |(round, _)| round)
    }

    /// The sequence number before which a round on the catalog `base` replaces all packs; 0 unless
    /// a full upload is wanted.
    pub(super) fn rewrite_before(&mut self, base: u64) -> u64 {
        let is_wanted = self.full_round > self.committed.map_or(0, |(round, _)| round);
        if is_wanted { *self.full_since.get_or_insert(base) } else { 0 }
    }

    pub(super) fn note(&mut self, summary: &Summary) {
        let age = summary.cut_age_ms.map(Duration::from_millis);
        if let Some(cut) = age.and_then(|age| Instant::now().checked_sub(age)) {
            self.restorable_at = cut;
        }
        self.failure.clone_from(&summary.failure);
    }

    /// Whether the last round was incomplete.
    pub(super) fn is_failing(&self) -> bool {
        self.failure.is_some()
    }

    /// Whether the last round has ended with `error`. Other brokers send only its text.
    pub(super) fn has_failed_with(&self, error: &BucketError) -> bool {
        self.failure.as_ref().is_some_and(|it| it.reason == error.to_string())
    }

    /// Whether the last round has failed for a reason that does not pass.
    pub(super) fn needs_operator(&self) -> bool {
        self.failure.as_ref().is_some_and(|it| it.needs_operator)
    }

    /// The round that a request waits for: that of its ticket, or else the next one.
    fn admit(&mut self, ticket: Option<BackupTicket>, is_full: bool) -> u64 {
        let next = self.started_rounds + 1;
        let own = ticket.filter(|it| it.issuer == self.issuer);
        let round = own.map_or(next, |it| it.round.min(next));
        self.wanted_round = self.wanted_round.max(round);
        if is_full && round > self.full_round {
            self.full_round = round;
            self.full_since = None;
        }
        round
    }

    /// The final answer to a request that waits for `round`, if there is one yet.
    fn verdict(&self, round: u64) -> Option<Result<Point, Failure>> {
        if let Some((_, point)) = self.committed.filter(|(committed, _)| *committed >= round) {
            return Some(Ok(point));
        }
        self.failure.clone().filter(|it| it.needs_operator && self.ended_rounds >= round).map(Err)
    }
}

pub(super) fn reported(Point { sequence, time_ms, timeline, .. }: Point) -> ReportedPoint {
    ReportedPoint { sequence, time_ms, timeline }
}

impl Shared {
    /// Waits a while for this broker to commit a restore point.
    pub(super) async fn await_point(
        &self,
        ticket: Option<BackupTicket>,
        is_full: bool,
    ) -> Result<BackupProgress, Failure> {
        if !self.host.is_backup_enabled() {
            return Err(Failure::permanent(DISABLED));
        }
        let mut round = 0;
        self.status.send_modify(|status| round = status.admit(ticket, is_full));
        self.point_wanted.notify_one();
        let mut changes = self.status.subscribe();
        drop(timeout(POLL_TIME, changes.wait_for(|it| it.verdict(round).is_some())).await);
        let status = self.status.borrow();
        if let Some(verdict) = status.verdict(round) {
            let done = BackupProgress::Done(reported(verdict?));
            return self.host.known_loss().map(Failure::permanent).map_or(Ok(done), Err);
        }
        let bucket = &self.host.bucket;
        // With a stalled store, a round takes minutes to fail.
        let reason = match (&status.failure, bucket.stats().last_error) {
            (Some(failure), _) => failure.reason.clone(),
            (None, Some(error)) => format!("retrying a request to {}: {error}", bucket.url()),
            (None, None) if !bucket.is_ownership_confirmed() => {
                format!("checking who owns {}", bucket.url())
            }
            (None, None) => format!("the upload to {} has not finished", bucket.url()),
        };
        let ticket = Some(BackupTicket { issuer: status.issuer, round });
        Ok(BackupProgress::Pending { ticket, reason })
    }
}

/// What the metrics show of a broker with a bucket.
#[derive(Debug)]
pub(crate) struct BackupMetrics {
    pub(crate) report: BackupReport,
    pub(crate) point_age_ms: Option<i64>,
    pub(crate) paused: Duration,
    pub(crate) requests: Stats,
}

impl BackupHandle {
    /// Asks for a restore point with all that was acknowledged so far, and waits a few seconds.
    ///
    /// # Errors
    /// Backup is off, or cannot work until an operator acts.
    pub async fn now(&self, ticket: Option<BackupTicket>) -> Result<BackupProgress, ApiError> {
        self.request_point(ticket, false).await
    }

    /// Like [`Self::now`]. With `is_full`, all local records are uploaded again first.
    pub(crate) async fn request_point(
        &self,
        ticket: Option<BackupTicket>,
        is_full: bool,
    ) -> Result<BackupProgress, ApiError> {
        let refusal = |reason: &str| ApiError::new(ResponseError::InvalidConfig, reason);
        let shared = self.0.as_ref().ok_or_else(|| refusal(DISABLED))?;
        let coordinator = shared.host.coordinator().unwrap_or(shared.host.broker_id);
        let reason = match shared.ask(coordinator, PeerRequest::Now { ticket, is_full }).await {
            Ok(PeerResponse::Now(progress)) => return Ok(progress),
            Ok(_) => format!("broker {coordinator} sent an unexpected response"),
            Err(failure) if failure.needs_operator => {
                if is_full && Box::pin(shared.continue_from_old_disks()).await {
                    let reason = "continuing the backup from these disks".to_owned();
                    return Ok(BackupProgress::Pending { ticket: None, reason });
                }
                return Err(refusal(&failure.reason));
            }
            Err(failure) => failure.reason,
        };
        sleep(RETRY_BACKOFF).await;
        Ok(BackupProgress::Pending { ticket, reason })
    }

    /// The state of the backup, as far as this broker knows.
    #[must_use]
    pub fn report(&self) -> BackupReport {
        let Some(Shared { host, status, .. }) = self.0.as_deref() else {
            return BackupReport::default();
        };
        let catalog = host.bucket.catalog();
        let saved_bytes = catalog.as_ref().map_or(0, |it| it.bytes());
        let status = status.borrow();
        // A node that is only a controller hears of no round.
        let is_broker = host.image.load().broker(host.broker_id).map(|it| it.has_broker_role());
        let enabled = host.is_backup_enabled() && is_broker != Some(false);
        let lag = if enabled { status.restorable_at.elapsed() } else { Duration::ZERO };
        let silence = host.coordinator().filter(|_| lag > host.interval() + OVERDUE).map(|id| {
            format!("broker {id} has finished no round of uploads: check its log and its settings")
        });
        BackupReport {
            url: Some(host.bucket.url().to_owned()),
            enabled,
            interval_ms: host.interval().as_millis() as u64,
            point: catalog.and_then(|it| it.point).map(reported),
            lag_ms: lag.as_millis() as u64,
            saved_bytes,
            fence: self.fence(),
            error: status.failure.as_ref().map(|it| it.reason.clone()).or(silence),
            ..BackupReport::default()
        }
    }

    pub(crate) fn metrics(&self) -> Option<BackupMetrics> {
        let shared = self.0.as_ref()?;
        let report = self.report();
        Some(BackupMetrics {
            point_age_ms: report.point.map(|it| (now().wall_ms - it.time_ms).max(0)),
            report,
            paused: Duration::from_micros(shared.paused_micros.load(Ordering::Relaxed)),
            requests: shared.host.bucket.stats(),
        })
    }
}
