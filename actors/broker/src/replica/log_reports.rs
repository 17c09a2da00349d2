//! Reports this broker's logs of leaderless partitions to the controller, which elects the replica
//! with the most recent one. A leader also reports its log as the bound of a fenced replica's.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use ottla_log::partition::PartitionError;
use ottla_metadata::{
    AbsentReplica, BoundReport, BoundRequest, LogReport, MetadataImage, ReportRequest,
};
use ottla_runtime::{monotonic_ms, sleep};
use ottla_wire::base::BrokerId;
use uuid::Uuid;

use crate::controller::{BrokerRequest, ControllerHandle};
use crate::partition::Partitions;

/// The backoff after a round that left reports or elections outstanding.
const BACKOFF: Duration = Duration::from_millis(25);

/// How long after its registration a broker waits for an absent replica that was already behind.
/// Brokers that were started together register within this time.
const GRACE_MS: u64 = 2_000;

/// The part of the replica manager that takes part in replica recovery.
#[derive(Clone)]
pub(super) struct LogReporter {
    broker: BrokerId,
    incarnation: Uuid,
    image: Arc<ArcSwap<MetadataImage>>,
    partitions: Arc<Partitions>,
    controller: ControllerHandle,
    /// How long to wait for an absent replica that was complete: `replica.lag.time.max.ms`.
    max_lag_ms: u64,
    /// When this process saw its own registration.
    registered_ms: Option<u64>,
    is_running: Rc<Cell<bool>>,
}

/// What an image needs from one broker.
struct Owed {
    image: Arc<MetadataImage>,
    requests: Vec<ReportRequest>,
    bounds: Vec<BoundRequest>,
    /// Whether an election is due.
    is_due: bool,
}

/// The absent brokers for which the beginning or the end of a wait has been logged.
#[derive(Default)]
struct LoggedWaits {
    begun: BTreeSet<BrokerId>,
    abandoned: BTreeSet<BrokerId>,
}

impl Owed {
    fn by(broker: BrokerId, image: Arc<MetadataImage>) -> Self {
        let (requests, bounds) = (image.report_requests(broker), image.bound_requests(broker));
        Self { is_due: image.has_due_recovery(broker), image, requests, bounds }
    }
}

impl LogReporter {
    pub(super) fn new(handles: &super::ReplicaHandles) -> Self {
        Self {
            broker: handles.broker_id,
            incarnation: handles.incarnation_id,
            image: Arc::clone(&handles.image),
            partitions: Arc::clone(&handles.partitions),
            controller: handles.controller.clone(),
            max_lag_ms: handles.settings.replica_lag_time_max_ms.unsigned_abs(),
            registered_ms: None,
            is_running: Rc::default(),
        }
    }

    /// Whether `image` holds the registration of this process.
    pub(super) fn is_registered_in(&self, image: &MetadataImage) -> bool {
        image.broker(self.broker).is_some_and(|it| it.incarnation_id == self.incarnation)
    }

    /// Returns the work that an applied image calls for, unless it is already in progress.
    /// `may_owe_reports` spares most images a scan of all partitions.
    pub(super) fn on_image(
        &mut self,
        image: &MetadataImage,
        may_owe_reports: bool,
    ) -> Option<impl Future<Output = ()> + use<>> {
        if !self.is_registered_in(image) {
            return None;
        }
        self.registered_ms.get_or_insert_with(monotonic_ms);
        let has_work = may_owe_reports || image.has_due_recovery(self.broker);
        (has_work && !self.is_running.replace(true)).then(|| self.clone().run())
    }

    /// Reports until the newest image needs nothing more from this broker.
    async fn run(self) {
        let mut logged = LoggedWaits::default();
        let mut owed = Owed::by(self.broker, self.image.load_full());
        loop {
            // Most rounds only wait for an absent replica, and must not scan the partitions.
            if self.image.load().offset() != owed.image.offset() {
                owed = Owed::by(self.broker, self.image.load_full());
            }
            let Owed { image, requests, bounds, is_due } = &owed;
            if !self.is_registered_in(image) || requests.is_empty() && bounds.is_empty() && !is_due
            {
                return self.is_running.set(false);
            }
            let ready = requests.iter().filter(|it| !self.waits_for(it.excludes, &mut logged));
            let requests = ready.cloned().collect();
            let reports = self.read_logs(requests).await;
            let has_news = *is_due || !reports.is_empty();
            let request = BrokerRequest::ReportLogs { incarnation: self.incarnation, reports };
            if has_news {
                // After a failure, the next round finds the same work again.
                self.controller.try_request(request).await;
            }
            self.record_bounds(bounds.clone()).await;
            if self.image.load().offset() == image.offset() {
                sleep(BACKOFF).await;
            }
        }
    }

    /// Whether to hold back a report that would end a recovery without the replica `absent`.
    fn waits_for(&self, absent: Option<AbsentReplica>, logged: &mut LoggedWaits) -> bool {
        let Some(AbsentReplica { was_complete, broker }) = absent else { return false };
        let limit_ms = if was_complete { self.max_lag_ms.max(GRACE_MS) } else { GRACE_MS };
        let waited_ms = self.waited_ms();
        if (GRACE_MS..limit_ms).contains(&waited_ms) && logged.begun.insert(broker) {
            tracing::warn!(
                broker = broker.0,
                limit_ms,
                "replica recovery is waiting for a broker that went down together with this one"
            );
        }
        if was_complete && waited_ms >= limit_ms && logged.abandoned.insert(broker) {
            tracing::warn!(
                broker = broker.0,
                "replica recovery goes on without a broker that was in sync, because this \
                 broker's logs show no sign of a loss"
            );
        }
        waited_ms < limit_ms
    }

    fn waited_ms(&self) -> u64 {
        self.registered_ms.map_or(0, |since| monotonic_ms() - since)
    }

    async fn record_bounds(&self, requests: Vec<BoundRequest>) {
        let read = async |request: BoundRequest| {
            let log =
                self.partitions.extent(&request.partition, request.leader_epoch).await.ok()?;
            Some(BoundReport { request, log })
        };
        let reports = join_all(requests.into_iter().map(read)).await;
        let reports: Vec<_> = reports.into_iter().flatten().collect();
        if !reports.is_empty() {
            self.controller.try_request(BrokerRequest::RecordLogBounds(reports)).await;
        }
    }

    async fn read_logs(&self, requests: Vec<ReportRequest>) -> Vec<LogReport> {
        let read = async |request: ReportRequest| {
            let log = match self.partitions.extent(&request.partition, request.leader_epoch).await {
                Ok(log) => Some(log),
                Err(PartitionError::StorageError) if !request.is_unreadable => None,
                Err(_) => return None,
            };
            Some(LogReport { request, log })
        };
        join_all(requests.into_iter().map(read)).await.into_iter().flatten().collect()
    }
}
