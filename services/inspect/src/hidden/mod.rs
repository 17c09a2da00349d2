//! The topics and groups that the caller may not describe.
//!
//! Metadata omits such a topic, so a verdict on a broker or the cluster that rests on Metadata
//! alone takes it for absent. Whatever gives such a verdict also reads [`Hidden`]: it counts these
//! partitions, or says that it has left them out. The brokers' reports name any topic, so their
//! texts pass through [`Hidden::mask`].

mod log_dirs;
mod mask;

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use ottla_client::{Admin, ClientError, Route};
use ottla_metadata::reports::{HealthRequest, HiddenPartition, HiddenReport, HiddenTopic};

use crate::{Error, counted};

/// Stands for a hidden name. No topic can be called so.
pub const PLACEHOLDER: &str = "(hidden)";
/// Follows a noun, as in `2 topics that this user may not describe`.
pub const NOT_DESCRIBABLE: &str = "that this user may not describe";

/// What is hidden from the caller. The default is nothing.
#[derive(Clone, Debug, Default)]
pub struct Hidden {
    /// The topics that exist, by name.
    topics: BTreeMap<String, HiddenTopic>,
    /// The results of [`Self::look_up`].
    other_topics: BTreeSet<String>,
    groups: BTreeSet<String>,
    /// Whether the broker has an authorizer, and answers [`HealthRequest::HiddenAmong`].
    can_look_up: bool,
    /// Why partitions may be missing, or their leaders and ISRs wrong; a sentence.
    pub doubt: Option<String>,
    /// The unfenced brokers of whose hidden replicas nothing is known.
    pub silent_brokers: BTreeSet<i32>,
}

impl Hidden {
    /// Asks the broker that `route` selects, or else the log directories of all brokers.
    ///
    /// # Errors
    /// The caller may not describe the cluster, or a request has failed.
    pub async fn fetch(admin: &Admin, route: Route) -> Result<Self, Error> {
        match Self::reported(admin, route).await? {
            Some(hidden) => Ok(hidden),
            None => log_dirs::search(admin).await,
        }
    }

    /// Like [`Self::fetch`], for a caller that changes nothing: a failure becomes the doubt.
    pub async fn of(admin: &Admin) -> Self {
        Self::fetch(admin, Route::Any).await.unwrap_or_else(Self::unknown)
    }

    /// `None` from Kafka, which has no such report.
    pub(crate) async fn reported(admin: &Admin, route: Route) -> Result<Option<Self>, Error> {
        let request = HealthRequest::HiddenTopics;
        let unknown = [ResponseError::UnsupportedVersion, ResponseError::InvalidRequest];
        match admin.operation::<HiddenReport>(route, HealthRequest::TAG, &request).await? {
            Err(refusal) if unknown.contains(&refusal.error) => Ok(None),
            report => Ok(Some(report?.into())),
        }
    }

    /// Nothing is known, because of `error`.
    pub(crate) fn unknown(error: Error) -> Self {
        let denied = ResponseError::ClusterAuthorizationFailed;
        let why = match error {
            Error::Refused(it) | Error::AclRefused(it) if it.error == denied => {
                "that needs Describe on the cluster".to_owned()
            }
            error => error.to_string(),
        };
        let doubt = format!("cannot tell whether there are topics {NOT_DESCRIBABLE}: {why}");
        Self { doubt: Some(doubt), ..Self::default() }
    }

    /// Adds those of `topics` and `groups` that the caller may not describe, whether or not they
    /// exist. Unlike an attempt to describe them, this logs no denial. It adds nothing if the
    /// broker cannot tell.
    pub(crate) async fn look_up(&mut self, admin: &Admin, topics: &[String], groups: &[String]) {
        if !self.can_look_up {
            return;
        }
        let lists = [(false, topics, &mut self.other_topics), (true, groups, &mut self.groups)];
        for (are_groups, names, found) in lists {
            for page in names.chunks(HealthRequest::MAX_PARTITIONS) {
                let request = HealthRequest::HiddenAmong { are_groups, names: page.to_vec() };
                let asked =
                    admin.operation::<Vec<String>>(Route::Any, HealthRequest::TAG, &request);
                let Ok(Ok(hidden)) = asked.await else { return };
                found.extend(hidden);
            }
        }
    }

    /// Whether a topic is known to be hidden.
    pub fn has_topic(&self, name: &str) -> bool {
        self.topics.contains_key(name) || self.other_topics.contains(name)
    }

    /// Whether a group is known to be hidden.
    pub(crate) fn has_group(&self, id: &str) -> bool {
        self.groups.contains(id)
    }

    /// The name of a topic as the caller may see it.
    pub fn topic_name<'a>(&self, name: &'a str) -> &'a str {
        if self.has_topic(name) { PLACEHOLDER } else { name }
    }

    /// The hidden topics that have partitions.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &HiddenTopic> {
        self.topics.values().filter(|it| !it.partitions.is_empty())
    }

    /// Their partitions.
    pub fn partitions(&self) -> impl Iterator<Item = &HiddenPartition> {
        self.topics().flat_map(|topic| &topic.partitions)
    }

    /// Counts the topics, as in `2 topics that this user may not describe`. `None` if there are
    /// none.
    pub fn describe_topics(&self) -> Option<String> {
        let count = self.topics().count();
        (count > 0).then(|| format!("{} {NOT_DESCRIBABLE}", counted(count, "topic")))
    }

    /// What a result that covers only the visible topics has to add. `None` if it is complete.
    pub fn omission(&self) -> Option<String> {
        let omitted = self.describe_topics().map(|topics| format!("this leaves out {topics}"));
        omitted.or_else(|| self.doubt.clone())
    }
}

impl From<HiddenReport> for Hidden {
    fn from(report: HiddenReport) -> Self {
        let topics = report.topics.into_iter().map(|it| (it.name.clone(), it));
        Self { topics: topics.collect(), can_look_up: report.has_authorizer, ..Self::default() }
    }
}

/// Counts partitions, as in `2 partitions of topics that this user may not describe`. `None` for 0.
pub fn some_partitions(count: usize) -> Option<String> {
    (count > 0).then(|| format!("{} of topics {NOT_DESCRIBABLE}", counted(count, "partition")))
}

/// Whether a request about a group has failed because the group, or a topic of it, is hidden.
pub fn is_denial(error: &ClientError) -> bool {
    use ResponseError::{GroupAuthorizationFailed, TopicAuthorizationFailed};
    matches!(error, ClientError::Refused(GroupAuthorizationFailed | TopicAuthorizationFailed))
}
