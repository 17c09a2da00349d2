//! Routes calls to the coordinator of a group and tracks this broker's coordinators.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use ottla_config::Settings;
use ottla_coordinator::group::{
    Caller, GroupView, MemberMemory, OFFSETS_TOPIC, Request, Response, partition_for,
};
use ottla_metadata::{ImageDelta, MetadataImage};
use ottla_runtime::{
    Child, Join, LastResort, OfferError, Registry, ReplyPort, Supervisor, offer, tell,
};
use ottla_wire::base::{BrokerId, TopicName, TopicPartition};

use super::GroupCoordinatorActor;
use super::log::OffsetsLog;
use super::messages::{
    GroupCall, ReconcileOffsets, Resign, ResponsePort, ScanGroups, TopicsDeleted,
};
use super::offsets_partition::OffsetsPartition;
use crate::partition::Partitions;

/// A coordinator's mailbox capacity. A connection has one group request in flight, which sends only
/// a few calls to coordinators at a time, so it takes hundreds of connections to fill the mailbox.
const MAILBOX: usize = 16_384;

/// The result of listing groups.
pub type ListResult = Result<Vec<ListedGroup>, ResponseError>;

/// The parts of a broker that are needed to start coordinators on it.
#[derive(Clone)]
pub(crate) struct CoordinatorHost {
    /// The id of the broker.
    pub broker_id: BrokerId,
    /// The static settings of the broker.
    pub settings: Arc<Settings>,
    /// The cluster metadata.
    pub image: Arc<ArcSwap<MetadataImage>>,
    /// The hosted partitions, among them those of the offsets topic.
    pub partitions: Arc<Partitions>,
    /// The supervisor of the coordinators.
    pub supervisor: Supervisor,
}

/// The coordinators of this broker, by partition of `__consumer_offsets`.
#[derive(Clone, Default)]
pub struct GroupsHandle {
    pub(super) routes: Arc<Registry<i32, GroupCoordinatorActor>>,
    /// The memory used by the members of all groups.
    member_memory: MemberMemory,
}

impl GroupsHandle {
    /// Starts the coordinator for a partition of `__consumer_offsets` that this broker leads and
    /// whose log is being opened. Does nothing if it is already running.
    pub(crate) fn lead(&self, host: &CoordinatorHost, index: i32) {
        if self.routes.get(&index).is_some() {
            return;
        }
        let CoordinatorHost { settings, image, partitions, supervisor, .. } = host.clone();
        let partition = TopicPartition::new(OFFSETS_TOPIC, index);
        let core = supervisor.cores().core_of(&partition);
        let log: Arc<dyn OffsetsLog> = Arc::new(OffsetsPartition::new(
            partitions,
            partition,
            settings.offsets_load_buffer_size,
        ));
        let routes = Arc::clone(&self.routes);
        let held = self.member_memory.clone();
        let given_up = Arc::clone(&self.routes);
        let offline = LastResort::offline(move |_| drop(given_up.remove(&index)));
        let child = Child::new(format!("groups {index}"), core, offline, move |_, exit_notice| {
            GroupCoordinatorActor::new(
                index,
                Arc::clone(&log),
                &settings,
                &image,
                held.clone(),
                exit_notice,
            )
        });
        supervisor.start(child.mailbox(MAILBOX).publish(move |route| routes.publish(index, route)));
    }

    /// Applies a new metadata image, after this broker's partitions have been updated: starts and
    /// stops coordinators to match leadership of the offsets topic, and notifies them of deleted
    /// topics. Without a delta, everything may have changed.
    pub(crate) fn on_image(
        &self,
        host: &CoordinatorHost,
        image: &MetadataImage,
        delta: Option<&ImageDelta>,
    ) {
        let deleted = delta.map_or(&[][..], |delta| &delta.deleted_topics);
        let ours = |topic: &TopicName| **topic == *OFFSETS_TOPIC;
        let touched = delta.is_none_or(|delta| {
            delta.changed_partitions.keys().any(ours)
                || deleted.iter().any(|topic| ours(&topic.name))
        });
        if touched {
            let partitions = image.topic(OFFSETS_TOPIC).map_or(&[][..], |topic| &topic.partitions);
            // The image may name a leadership that this process has not taken up yet.
            let is_led = |index: &i32| {
                let spec = host.partitions.spec(&TopicPartition::new(OFFSETS_TOPIC, *index));
                spec.is_some_and(|spec| spec.leadership.leader == host.broker_id)
            };
            let led: BTreeSet<i32> = (0..).take(partitions.len()).filter(is_led).collect();
            for index in self.indexes().into_iter().filter(|index| !led.contains(index)) {
                self.resign(index);
            }
            for index in led {
                self.lead(host, index);
            }
        }
        if !deleted.is_empty() {
            self.topics_deleted(deleted.iter().map(|topic| Arc::clone(&topic.name)).collect());
        }
    }

    /// Stops the coordinator of a partition that has a new leader or was deleted.
    pub(crate) fn resign(&self, index: i32) {
        if let Some(route) = self.routes.remove(&index) {
            tell(&route.addr, Resign);
        }
    }

    /// Tells every coordinator to delete the committed offsets of these deleted topics.
    pub(crate) fn topics_deleted(&self, topics: Vec<TopicName>) {
        let message = TopicsDeleted(topics.into());
        for (_, route) in self.routes.all() {
            tell(&route.addr, message.clone());
        }
    }

    /// Tells every coordinator that it may have missed deletions of topics.
    pub(crate) fn reconcile_offsets(&self) {
        for (_, route) in self.routes.all() {
            tell(&route.addr, ReconcileOffsets);
        }
    }

    /// Whether this broker has no coordinators.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// Returns the offsets topic partitions that are coordinated here.
    pub(crate) fn indexes(&self) -> Vec<i32> {
        self.routes.all().into_iter().map(|(index, _)| index).collect()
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
        let partitions = image.topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partitions.len());
        let index = partition_for(group, i32::try_from(partitions).unwrap_or(0));
        self.call_index(index, caller, request, done);
    }

    /// Lists the groups of every coordinator, filtered by `states` and `types` if those are not
    /// empty. Fails if a coordinator is still loading, since the list would be incomplete; a
    /// coordinator whose partition this broker no longer leads is skipped.
    pub fn list(
        &self,
        caller: Caller,
        states: Vec<String>,
        types: Vec<String>,
        done: impl FnOnce(ListResult) + Send + 'static,
    ) {
        let indexes = self.indexes();
        let ports = Join::ports(indexes.len(), move |responses| done(merge_listings(responses)));
        for (index, port) in indexes.into_iter().zip(ports) {
            let what = Request::List { states: states.clone(), types: types.clone() };
            self.call_index(index, caller.clone(), what, |response| port.send(Some(response)));
        }
    }

    /// Returns every group that is coordinated here, fetched in pages.
    pub(crate) async fn scan_groups(&self) -> Vec<GroupView> {
        let mut found = Vec::new();
        for (_, route) in self.routes.all() {
            let mut after = None;
            loop {
                let (reply, response) = ReplyPort::oneshot();
                // Skip a coordinator that is restarting or whose mailbox is full.
                if offer(&route.addr, ScanGroups { after, reply }).is_err() {
                    break;
                }
                let some = response.await.unwrap_or_default();
                let Some(last) = some.last() else { break };
                after = Some(Arc::clone(&last.id));
                found.extend(some);
            }
        }
        found
    }

    /// Sends a call to one coordinator.
    pub(crate) fn call_index(
        &self,
        index: i32,
        caller: Caller,
        request: Request,
        done: impl FnOnce(Response) + Send + 'static,
    ) {
        let Some(route) = self.routes.get(&index) else {
            return done(request.error_response(ResponseError::NotCoordinator));
        };
        let lost = request.error_response(ResponseError::NotCoordinator);
        let reply: ResponsePort =
            ReplyPort::new(move |response: Option<Response>| done(response.unwrap_or(lost)));
        match offer(&route.addr, GroupCall { caller, request, reply }) {
            Ok(()) => {}
            Err(OfferError::Full(call)) => reject(call, ResponseError::CoordinatorNotAvailable),
            // The coordinator is restarting and will reload its log.
            Err(OfferError::Closed(call)) => reject(call, ResponseError::CoordinatorLoadInProgress),
        }
    }
}

/// Merges the ListGroups responses of all coordinators, skipping those whose partition this broker
/// no longer leads.
pub(crate) fn merge_listings(responses: Vec<Option<Response>>) -> ListResult {
    let mut groups = Vec::new();
    for response in responses {
        match response {
            Some(Response::List(Err(ResponseError::NotCoordinator))) => {}
            Some(Response::List(listed)) => groups.extend(listed?),
            _ => {}
        }
    }
    Ok(groups)
}

fn reject(call: GroupCall, error: ResponseError) {
    let response = call.request.error_response(error);
    call.reply.send(Some(response));
}
