//! Keeps the metadata of a consumer's topics current, and matches its pattern against it.

use std::collections::BTreeSet;

use actix::Context;
use kafka_protocol::error::ResponseError;
use ottla_runtime::monotonic_ms;
use ottla_wire::base::TopicName;

use super::group::SubscribedTopics;
use super::messages::Completion;
use super::{ConsumerActor, ConsumerError};
use crate::ClientError;
use crate::machine::Refresh;

/// The metadata refresh interval, in milliseconds, while this consumer leads its group and a topic
/// that the group subscribes to is missing from the metadata.
const MISSING_TOPIC_MS: u64 = 1_000;

impl ConsumerActor {
    fn has_pattern(&self) -> bool {
        self.group.as_ref().is_some_and(|it| !matches!(it.wanted, SubscribedTopics::Names(_)))
    }

    /// Whether to create missing topics. A pattern would bring back the topics that were deleted.
    pub(super) fn creates_topics(&self) -> bool {
        self.cluster.config().auto_create_topics && !self.has_pattern()
    }

    /// Asks for the names of the topics that the coordinator has assigned by id.
    pub(super) fn look_up_assigned_topics(&mut self) {
        let Some(group) = &self.group else { return };
        if group.membership.lacks_topic_names() && !self.metadata.is_in_flight() {
            self.metadata.request_full(0);
        }
    }

    pub(super) fn refresh_if_due(&mut self, ctx: &mut Context<Self>) {
        let Some(Refresh { mut topics, is_full }) = self.metadata.start(monotonic_ms()) else {
            return;
        };
        let (all, create) = (is_full && self.has_pattern(), self.creates_topics());
        if is_full {
            topics.extend(self.hold.0.lock().fetcher.assignment().map(|it| it.topic.clone()));
            if let Some(membership) = self.group.as_ref().map(|it| &it.membership) {
                topics.extend(membership.led_topics().cloned());
                if membership.lacks_topic_names() {
                    topics.extend(membership.topics().iter().cloned());
                }
            }
        }
        self.spawn_request(ctx, async move |cluster| {
            let topics = Vec::from_iter(topics);
            let response = match (all, is_full) {
                (true, _) => cluster.refresh(None, false).await,
                (false, true) => cluster.refresh(Some(&topics), create).await,
                (false, false) => cluster.correct(&topics, create).await,
            };
            Completion::Described { all, response }
        });
    }

    /// Handles the end of a refresh. `all` is whether it covered every topic of the cluster.
    pub(super) fn on_metadata(
        &mut self,
        all: bool,
        response: Result<Vec<(TopicName, i16)>, ClientError>,
    ) {
        self.metadata.finish(monotonic_ms(), response.is_err());
        self.match_topics(all && response.is_ok());
        self.report_topic_errors(response.unwrap_or_default());
        let metadata = self.cluster.metadata();
        let mut led = self.group.iter().flat_map(|group| group.membership.led_topics());
        if led.any(|topic| metadata.topic(topic).is_none()) {
            self.metadata.request_full(monotonic_ms().saturating_add(MISSING_TOPIC_MS));
        }
    }

    /// Passes new metadata to the group membership state machine. If `all` is set, the metadata
    /// covers every topic, so a pattern subscription is also matched against the topics again.
    pub(super) fn match_topics(&mut self, all: bool) {
        let Some(group) = &mut self.group else { return };
        let metadata = self.cluster.metadata();
        if let SubscribedTopics::Pattern(matches) = &group.wanted
            && all
        {
            let topics = metadata.topics().filter(|(name, topic)| {
                matches(name) && !(group.exclude_internal && topic.internal)
            });
            let topics: BTreeSet<TopicName> = topics.map(|(name, _)| name.clone()).collect();
            if topics != *group.membership.topics() {
                self.hold.0.lock().subscription = topics.clone();
                group.membership.subscribe(topics);
            }
        }
        group.membership.on_metadata(&metadata);
    }

    /// Reports topics with non-retriable metadata errors to the application.
    pub(super) fn report_topic_errors(&mut self, failed: Vec<(TopicName, i16)>) {
        let mut state = self.hold.0.lock();
        for (topic, code) in failed {
            // A missing topic may still be created, so retriable errors are not reported.
            let error = ResponseError::try_from_code(code).filter(|e| !e.is_retriable());
            if let Some(error) = error {
                state.report_error(ConsumerError::Topic { topic, error });
            }
        }
    }
}
