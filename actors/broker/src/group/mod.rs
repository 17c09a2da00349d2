//! Consumer groups: one coordinator for each partition of `__consumer_offsets` that this broker
//! leads.
//!
//! [`GroupsHandle`] finds the coordinator of a group. The decisions are those of
//! `ottla_coordinator::group`, and the actor is that of [`coordinator`](crate::coordinator).

mod cluster;
mod log_starts;
mod service;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use log_starts::LogStarts;
use ottla_coordinator::group::{
    Call, Caller, DeletedTopic, GroupCoordinator, GroupView, OffsetMemory, Request, Response,
    TopicChange,
};
use ottla_metadata::{ImageDelta, MetadataImage};
use ottla_wire::base::BrokerId;
use ottla_wire::record::Marker;
use service::GroupService;

use crate::coordinator::{CoordinatorHost, Coordinators, Service, listing_error};
use crate::share_state::Persister;

/// The maximum number of groups and offsets that a scan visits at once.
const SCAN_PAGE_SIZE: usize = 1_000;

/// The result of listing groups.
pub(crate) type ListResult = Result<Vec<ListedGroup>, ResponseError>;

/// The group coordinators of this broker.
#[derive(Clone)]
pub struct GroupsHandle(Coordinators<GroupService>);

#[cfg(test)]
impl Default for GroupsHandle {
    fn default() -> Self {
        Self(Coordinators::new(GroupService::default()))
    }
}

/// A delta does not tell new partitions from changed ones, but new ones include their topic's last.
/// That goes for a new topic too, which may have grown since the groups first saw it.
fn may_add_partitions(image: &MetadataImage, delta: &ImageDelta) -> bool {
    delta.changed_partitions.iter().any(|(name, indexes)| {
        let is_last = |index: &i32| *index > 0 && image.partition(name, index + 1).is_none();
        indexes.last().is_some_and(is_last)
    })
}

impl GroupsHandle {
    pub(crate) fn new(persister: Persister) -> Self {
        Self(Coordinators::new(GroupService { persister: Some(persister), ..Default::default() }))
    }

    /// Applies a new metadata image, after this broker's partitions have been updated: coordinators
    /// follow the leadership of the offsets topic, and learn of deleted and grown topics.
    pub(crate) fn on_image(
        &self,
        host: &CoordinatorHost,
        image: &MetadataImage,
        delta: Option<&ImageDelta>,
    ) {
        self.0.on_image(host, image, delta);
        let deleted = delta.map_or(&[][..], |delta| &delta.deleted_topics);
        if !deleted.is_empty() {
            let topics =
                deleted.iter().map(|it| DeletedTopic { id: it.id, name: Arc::clone(&it.name) });
            self.0.publish(TopicChange::Deleted(topics.collect()));
        }
        if delta.is_none_or(|delta| may_add_partitions(image, delta)) {
            self.0.publish(TopicChange::PartitionsAdded);
        }
    }

    /// Tells every coordinator that it may have missed deletions of topics.
    pub(crate) fn reconcile_offsets(&self, host: &CoordinatorHost) {
        if let Some(change) = self.0.service().image_after_load(host) {
            self.0.publish(change);
        }
    }

    /// The log start offsets that the coordinators know and want.
    pub(crate) fn log_starts(&self) -> &LogStarts {
        &self.0.service().log_starts
    }

    /// The memory of the groups and their offsets.
    pub(crate) fn memory(&self) -> &OffsetMemory {
        &self.0.service().offset_memory
    }

    /// Returns the offsets topic partitions that are coordinated here.
    pub(crate) fn indexes(&self) -> Vec<i32> {
        self.0.indexes()
    }

    /// The offsets topic partitions that the ListGroups response of `broker` must cover.
    pub(crate) fn indexes_to_list(image: &MetadataImage, broker: BrokerId) -> Vec<i32> {
        Coordinators::<GroupService>::indexes_to_list(image, broker)
    }

    /// Sends a call to the coordinator of `group`; `done` receives the response, which may be an
    /// error.
    pub(crate) fn call(
        &self,
        image: &MetadataImage,
        group: &str,
        caller: Caller,
        request: Request,
        done: impl FnOnce(Response) + Send + 'static,
    ) {
        self.0.call(image, group, Call { caller, request }, done);
    }

    /// Sends a call to one coordinator.
    pub(crate) fn call_index(
        &self,
        index: i32,
        caller: Caller,
        request: Request,
        done: impl FnOnce(Response) + Send + 'static,
    ) {
        self.0.call_index(index, Call { caller, request }, done);
    }

    /// Writes a transaction marker to partition `index` of the offsets topic, in order with the
    /// commits. `done` is called once it is committed and has taken effect, or with an error code
    /// of WriteTxnMarkers. With `bumps_epoch`, the marker's epoch is one above its transaction's.
    pub fn write_marker(
        &self,
        index: i32,
        marker: Marker,
        bumps_epoch: bool,
        done: impl FnOnce(Result<(), ResponseError>) + Send + 'static,
    ) {
        use ResponseError as E;
        let call = Call::internal(Request::Marker { marker, bumps_epoch });
        self.0.call_index(index, call, move |response| {
            let Response::Marker(result) = response else {
                return done(Err(E::UnknownServerError));
            };
            done(result.map_err(|error| match error {
                // The sender knows nothing of group coordinators, and retries on this error.
                E::NotCoordinator | E::CoordinatorNotAvailable | E::CoordinatorLoadInProgress => {
                    E::NotLeaderOrFollower
                }
                other => other,
            }));
        });
    }

    /// Returns every group that is coordinated here, fetched in pages.
    pub(crate) async fn scan_groups(&self) -> Vec<GroupView> {
        let mut found = Vec::new();
        for index in self.indexes() {
            let mut after = None;
            loop {
                let scan = move |groups: &GroupCoordinator| {
                    groups.scan_groups(after.as_ref(), SCAN_PAGE_SIZE)
                };
                let page = self.0.inspect(index, scan).await.unwrap_or_default();
                let Some(last) = page.last() else { break };
                after = Some(Arc::clone(&last.id));
                found.extend(page);
            }
        }
        found
    }
}

/// Merges the ListGroups responses of all coordinators. It fails if any of them has.
pub(crate) fn merge_listings(responses: Vec<Option<Response>>) -> ListResult {
    let mut groups = Vec::new();
    for response in responses {
        let Some(Response::List(listed)) = response else {
            return Err(ResponseError::CoordinatorNotAvailable);
        };
        groups.extend(listed.map_err(listing_error)?);
    }
    Ok(groups)
}
