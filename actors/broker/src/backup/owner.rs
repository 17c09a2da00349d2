//! The broker's part in owning the bucket: it answers challenges, and takes over on request.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{StreamExt, stream};
use kafka_protocol::error::ResponseError;
use ottla_metadata::reports::TakeoverReport;
use ottla_metadata::{ApiError, BucketFence, MetadataImage, Timeline, WriterChange};
use ottla_remote::{BucketError, CHALLENGE_POLL, MetadataLog, TakeoverStep};
use tokio::time::{sleep, timeout};

use super::problems::{END_OF_TRIAL, TRIAL};
use super::protocol::{Failure, POLL_TIME, PeerRequest, PeerResponse};
use super::status::reported;
use super::{BackupHandle, Shared};
use crate::controller::{BrokerRequest, ControllerHandle};

/// How many looks for a challenge may wait for a slow store at once.
const MAX_POLLS: usize = 6;
/// How long a change of the metadata may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the first writes wait for a store that does not respond.
const FIRST_LOOK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long they wait for the fence, if the bucket has unknown commits.
const FENCE_TIMEOUT: Duration = Duration::from_secs(20);
const FENCE_POLL: Duration = Duration::from_millis(20);
/// How long connectors wait for the first claim. A store that is down must not stop them for good.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(30);

/// The bucket's access to the metadata.
pub(super) struct ControllerLog {
    pub(super) image: Arc<ArcSwap<MetadataImage>>,
    pub(super) controller: ControllerHandle,
}

impl MetadataLog for ControllerLog {
    fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.controller.catch_up())
    }

    fn change(&self, timeline: Timeline, change: WriterChange) -> BoxFuture<'_, bool> {
        let request = BrokerRequest::ChangeBucketWriter { timeline: timeline.id, change };
        Box::pin(async move {
            timeout(CHANGE_TIMEOUT, self.controller.try_request(request)).await == Ok(true)
        })
    }
}

impl Shared {
    fn fence(&self) -> Option<BucketFence> {
        self.host.image.load().bucket_writer().fence
    }

    /// Whether this process still waits to learn if another cluster owns the bucket.
    fn awaits_verdict(&self) -> bool {
        let host = &self.host;
        let image = host.image.load();
        let has_history = !image.bucket_writer().announcements.is_empty()
            || host.is_backup_enabled() && image.timeline() != Timeline::default();
        has_history
            && !host.bucket.is_ownership_confirmed()
            && (self.started_at.get().is_none_or(|it| it.elapsed() < DOUBT_TIMEOUT)
                || self.status.borrow().has_failed_with(&BucketError::Contested))
    }

    /// Answers challenges while this broker runs the rounds, one of which can take minutes. No look
    /// waits for the last one, or a single slow request would make the owner seem lost.
    pub(super) async fn answer_challenges(self: Arc<Self>) {
        let ticks = stream::repeat(()).then(|()| sleep(CHALLENGE_POLL));
        ticks.for_each_concurrent(MAX_POLLS, |()| self.answer_challenge()).await;
    }

    async fn answer_challenge(&self) {
        let host = &self.host;
        // The rounds report a store that fails.
        if self.fence().is_none()
            && !host.is_trial()
            && host.coordinator() == Some(host.broker_id)
            && host.bucket.answer_challenge().await == Ok(true)
        {
            let url = host.bucket.url();
            tracing::warn!(url, "a restore or a copy of this cluster has asked for the bucket");
            self.claim_wanted.notify_one();
        }
    }

    /// Follows the ownership: logs the fence, and wakes the coordinator for a takeover.
    pub(super) async fn watch_ownership(self: Arc<Self>) {
        self.end_startup_pause().await;
        let host = &self.host;
        let url = host.bucket.url();
        if host.is_trial() {
            tracing::warn!(url, "{TRIAL}; {END_OF_TRIAL}");
        }
        let mut logged = None;
        let mut last_takeover = host.image.load().bucket_writer().takeover;
        loop {
            let fence = self.fence();
            if std::mem::replace(&mut logged, fence) != fence {
                match fence {
                    Some(fence) if fence.refuses_records() => {
                        tracing::error!(url, reason = %fence.message(), "refusing all new records");
                    }
                    Some(fence) => {
                        tracing::error!(url, reason = %fence.message(), "nothing is backed up");
                    }
                    None => tracing::info!(url, "this cluster owns the bucket: accepting records"),
                }
            }
            let takeover = host.image.load().bucket_writer().takeover;
            if std::mem::replace(&mut last_takeover, takeover) != takeover {
                self.claim_wanted.notify_one();
            }
            if fence.is_none() && self.awaits_verdict() {
                self.inherit_ownership().await;
            }
            sleep(CHALLENGE_POLL).await;
        }
    }

    /// Keeps a machine that has been replaced from acknowledging records between its start and its
    /// first claim. For the owner, that costs one request.
    async fn end_startup_pause(&self) {
        let Some(_pause) = self.startup_pause.lock().take() else { return };
        let announced = || self.host.image.load().bucket_writer().announcements.last().copied();
        let Some(at_start) = announced().filter(|_| !self.host.is_trial()) else { return };
        let look = timeout(FIRST_LOOK_TIMEOUT, self.host.bucket.has_commits_after(at_start));
        if look.await != Ok(Ok(true)) {
            return;
        }
        let settled = async {
            while self.fence().is_none()
                && announced() == Some(at_start)
                && !self.status.borrow().needs_operator()
            {
                sleep(FENCE_POLL).await;
            }
        };
        _ = timeout(FENCE_TIMEOUT, settled).await;
    }

    /// Saves a new coordinator the challenge, if its cluster has kept running.
    pub(super) async fn inherit_ownership(&self) {
        let host = &self.host;
        if host.bucket.is_ownership_confirmed() {
            return;
        }
        let ask = |broker| timeout(POLL_TIME, self.ask(broker, PeerRequest::HasOwnedBucket));
        let responses = join_all(host.live_brokers().into_iter().map(ask)).await;
        if responses.iter().any(|it| matches!(it, Ok(Ok(PeerResponse::HasOwnedBucket(true))))) {
            host.bucket.confirm_ownership();
        }
    }

    /// A full upload declares the disks to be right, so it continues from an old copy of them. It
    /// never replaces an owner that runs. Returns whether the takeover has been ordered.
    pub(super) async fn continue_from_old_disks(&self) -> bool {
        self.host.controller.catch_up().await
            && self.fence() == Some(BucketFence::Behind)
            && self.host.bucket.is_owner_gone().await == Ok(true)
            && matches!(self.order_takeover().await, Ok(TakeoverStep::Ordered(_)))
    }

    async fn order_takeover(&self) -> Result<TakeoverStep, BucketError> {
        let step = Box::pin(self.host.bucket.order_takeover(&self.host.identity())).await;
        self.claim_wanted.notify_one();
        step
    }
}

impl BackupHandle {
    /// Why the cluster does not own its bucket, if so.
    pub(crate) fn fence(&self) -> Option<BucketFence> {
        self.0.as_ref()?.fence()
    }

    /// Why this cluster may be a copy of a running one, and must leave outside systems alone.
    #[must_use]
    pub fn ownership_doubt(&self) -> Option<String> {
        let shared = self.0.as_ref()?;
        match shared.fence() {
            _ if shared.host.is_trial() => Some(format!("{TRIAL}; {END_OF_TRIAL}")),
            Some(fence) => fence.refuses_records().then(|| fence.message()),
            None => shared.awaits_verdict().then(|| BucketError::Contested.to_string()),
        }
    }

    /// Makes this cluster the owner of its bucket. The caller repeats it until that is reported.
    ///
    /// # Errors
    /// The cluster has no bucket, is a drill, or cannot continue what the bucket holds.
    pub async fn take_over(&self) -> Result<TakeoverReport, ApiError> {
        let refusal = |reason: &str| ApiError::new(ResponseError::InvalidConfig, reason);
        let shared = self.0.as_ref().ok_or_else(|| refusal("ottla.remote.url is not set"))?;
        let image = shared.host.image.load_full();
        if image.is_drill() {
            return Err(refusal("this cluster is a drill: run `ottla backup promote` first"));
        }
        if shared.host.is_trial() {
            return Err(refusal(&format!("{TRIAL}; {END_OF_TRIAL}")));
        }
        let writer = image.bucket_writer();
        let has_written = !writer.announcements.is_empty() || writer.takeover.is_some();
        if !shared.host.is_backup_enabled() && !has_written && writer.fence.is_none() {
            return Err(refusal("backup is off: set ottla.backup.enable=true on every broker"));
        }
        let mut report = TakeoverReport::default();
        // A cluster that has not chosen its timeline yet is waiting for its other nodes.
        let step = match image.timeline().id.is_nil() {
            true => Ok(TakeoverStep::Pending),
            false => shared.order_takeover().await,
        };
        match step.map_err(Failure::from) {
            Ok(TakeoverStep::Done) => report.is_owner = true,
            Ok(TakeoverStep::Ordered(point)) => report.former_point = point.map(reported),
            Ok(TakeoverStep::Pending) => {
                let fence = writer.fence.map(BucketFence::message);
                report.error = self.report().error.filter(|it| Some(it) != fence.as_ref());
            }
            Err(failure) if failure.needs_operator => return Err(refusal(&failure.reason)),
            Err(failure) => report.error = Some(failure.reason),
        }
        Ok(report)
    }
}
