//! One round, as the coordinator runs it.
//!
//! A broker that fails a step drops out, and the others go on. Their uploads are committed, but the
//! commit is a restore point only if nothing has failed.

use std::sync::Arc;

use futures_util::future::join_all;
use ottla_bucket::round::{Collected, Ending, Pacing};
use ottla_bucket::{Catalog, Point, encode_metadata};
use ottla_config::spelling::size_text;
use ottla_config::topic_defaults;
use ottla_metadata::MetadataImage;
use ottla_remote::NewPoint;
use ottla_runtime::{blocking, new_id, now};
use ottla_wire::base::{BrokerId, TopicPartition};
use tokio::time::Instant;

use super::Shared;
use super::protocol::{Failure, PeerRequest, PeerResponse, Step};
use super::upkeep::Renewal;
use crate::controller::BrokerRequest;

const NO_QUORUM: &str = "the controller quorum does not respond";

/// The result of a round.
pub(super) struct Outcome {
    pub(super) ending: Ending,
    pub(super) failure: Option<Failure>,
    /// The instant of the cut, if all before it is in the bucket.
    pub(super) cut_at: Option<Instant>,
    /// The restore point, if this round has committed one.
    pub(super) point: Option<Point>,
}

impl Outcome {
    pub(super) fn failed(failure: Failure) -> Self {
        Self { ending: Ending::Failed, failure: Some(failure), cut_at: None, point: None }
    }
}

/// The instant at which the writes of all brokers were paused.
struct Cut {
    image: Arc<MetadataImage>,
    at: Instant,
    wall_ms: i64,
}

pub(super) struct Round<'a> {
    shared: &'a Shared,
    id: u64,
    pacing: &'a mut Pacing,
    /// The brokers that have not failed.
    brokers: Vec<BrokerId>,
    /// The first failure, which usually explains the later ones.
    failure: Option<Failure>,
    has_backlog: bool,
}

impl<'a> Round<'a> {
    pub(super) fn new(shared: &'a Shared, id: u64, pacing: &'a mut Pacing) -> Self {
        Self { shared, id, pacing, brokers: Vec::new(), failure: None, has_backlog: false }
    }

    /// With `is_point_wanted`, commits even if nothing has changed, which proves that the bucket
    /// still works and still belongs to this cluster.
    pub(super) async fn run(mut self, is_point_wanted: bool) -> Result<Outcome, Failure> {
        let host = &self.shared.host;
        let is_backup_enabled = host.is_backup_enabled();
        let base = self.claim().await?;
        let findings = host.bucket.audit(&base, host.retention(), is_point_wanted).await?;
        // With an image that is older than the catalog, new topics would look deleted.
        self.catch_up().await?;
        self.brokers = host.live_brokers();
        let Catalog { sequence, nonce, .. } = *base;
        let ready = self.step(Step::Prepare { sequence, nonce, is_backup_enabled }).await;
        if ready.iter().any(|(_, it)| matches!(it, PeerResponse::OtherCatalog)) {
            host.bucket.refresh(&host.identity()).await?;
            return Err(Failure::transient("another broker has written to the bucket"));
        }
        let cut = if is_backup_enabled && self.failure.is_none() {
            self.cut_at_one_instant().await?
        } else {
            self.step(Step::Cut).await;
            self.this_instant()
        };
        let mut rewrite_before = 0;
        self.shared.status.send_modify(|status| rewrite_before = status.rewrite_before(sequence));
        let is_full = rewrite_before > 0 || findings.needs_full_commit;
        let renewal = Renewal::new(host, &base, &findings.lost_packs, cut.wall_ms);
        let collected = self.upload(&cut.image, Step::Upload { rewrite_before, renewal }).await;
        let changes = collected.into_changes(&base, is_backup_enabled);
        let is_complete = self.failure.is_none() && !self.has_backlog;
        let mut point = None;
        if is_backup_enabled && is_complete {
            let image = cut.image.with_saved_topic_defaults(topic_defaults(&host.dynamic.load()));
            let metadata = blocking(move || encode_metadata(&image)).await;
            let metadata = metadata.map_err(Failure::transient)?;
            let is_due = is_point_wanted || !changes.is_empty() || !base.is_point_of(&metadata);
            if is_due || findings.needs_point {
                let time_ms = host.bucket.point_time(&base, cut.wall_ms).await?;
                point = Some(NewPoint { time_ms, metadata, is_full });
            }
        }
        let is_point = point.is_some();
        let has_changes = !changes.is_empty();
        let catalog = match is_point || has_changes {
            true => host.bucket.commit(&base, changes, point).await?,
            false => base,
        };
        host.report_losses(&catalog, &findings.lost_packs);
        if self.has_backlog {
            let saved = size_text(catalog.bytes());
            self.fail(Failure::transient(format_args!("uploading a backlog: {saved} saved")));
        }
        let ending = match is_complete {
            true => Ending::Complete,
            false if self.has_backlog && has_changes => Ending::Backlog,
            false => Ending::Failed,
        };
        Ok(Outcome {
            ending,
            failure: self.failure,
            cut_at: is_complete.then_some(cut.at),
            point: catalog.point.filter(|_| is_point),
        })
    }

    /// Returns the newest catalog, once the bucket belongs to this cluster's timeline.
    async fn claim(&self) -> Result<Arc<Catalog>, Failure> {
        let host = &self.shared.host;
        let image = host.image.load_full();
        if image.timeline().id.is_nil() {
            // A node that is restored late must still find the bucket as the others did.
            let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
            if image.timeline().restored_point > 0 && partitions.any(|it| !it.has_leader()) {
                return Err(Failure::transient("not every restored partition has a leader yet"));
            }
            if !host.controller.try_request(BrokerRequest::BeginTimeline(new_id())).await {
                return Err(Failure::transient(NO_QUORUM));
            }
        }
        Ok(host.bucket.claim(&host.identity()).await?)
    }

    async fn catch_up(&self) -> Result<(), Failure> {
        let is_current = self.shared.host.controller.catch_up().await;
        if is_current { Ok(()) } else { Err(Failure::transient(NO_QUORUM)) }
    }

    fn this_instant(&self) -> Cut {
        Cut {
            image: self.shared.host.image.load_full(),
            at: Instant::now(),
            wall_ms: now().wall_ms,
        }
    }

    /// Has every broker record its offsets after all of them have paused their writes.
    async fn cut_at_one_instant(&mut self) -> Result<Cut, Failure> {
        let began_at = Instant::now();
        self.step(Step::Pause { limit_ms: self.pacing.pause_limit().as_millis() as u64 }).await;
        let asks_quorum = self.pacing.asks_quorum_in_pause();
        if asks_quorum {
            self.catch_up().await?;
        }
        let cut = self.this_instant();
        let responses = self.step(Step::Cut).await;
        if self.failure.is_none() {
            self.pacing.on_cut(began_at.elapsed());
        }
        if responses.iter().any(|(_, it)| !matches!(it, PeerResponse::Done)) {
            self.fail(Failure::transient("the brokers took too long to pause writes together"));
        }
        if !asks_quorum {
            self.catch_up().await?;
            if self.shared.host.image.load().offset() != cut.image.offset() {
                self.pacing.on_metadata_race();
                self.fail(Failure::transient("the metadata changed during the restore point"));
            }
        }
        Ok(cut)
    }

    async fn upload<'i>(&mut self, image: &'i MetadataImage, step: Step) -> Collected<'i> {
        let mut collected = Collected::new(image);
        for (broker, response) in self.step(step).await {
            let PeerResponse::Uploaded(uploaded) = response else { continue };
            collected.add(broker, &uploaded.led, uploaded.changes);
            self.has_backlog |= uploaded.has_backlog;
            if let Some(failure) = uploaded.failure {
                self.fail(failure.on(broker));
            }
        }
        if self.shared.host.is_backup_enabled()
            && let Some(failure) = without_leader(&collected.missing())
        {
            self.fail(failure);
        }
        collected
    }

    /// Has all remaining brokers take a step at the same time.
    async fn step(&mut self, step: Step) -> Vec<(BrokerId, PeerResponse)> {
        let shared = self.shared;
        let request = PeerRequest::Round { id: self.id, step };
        let brokers = std::mem::take(&mut self.brokers);
        let results = join_all(brokers.iter().map(|it| shared.ask(*it, request.clone()))).await;
        let mut responses = Vec::new();
        for (broker, result) in brokers.into_iter().zip(results) {
            match result {
                Ok(response) => {
                    self.brokers.push(broker);
                    responses.push((broker, response));
                }
                Err(failure) => self.fail(failure),
            }
        }
        responses
    }

    fn fail(&mut self, failure: Failure) {
        self.failure.get_or_insert(failure);
    }
}

fn without_leader(partitions: &[TopicPartition]) -> Option<Failure> {
    let subject = match partitions {
        [] => return None,
        [only] => format!("partition {only} has"),
        [first, rest @ ..] => format!("partition {first} and {} more have", rest.len()),
    };
    let reason = format!(
        "{subject} no working leader, and a restore point needs every partition, unless its topic \
         has ottla.backup.exclude=true"
    );
    Some(Failure::transient(reason))
}
