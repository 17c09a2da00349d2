//! The audit log of changes made by clients and by the embedding application: one line per change,
//! with the requester.

use std::fmt::{self, Display};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsResponse, DeleteTopicsResponse,
    OffsetCommitResponse, OffsetDeleteResponse,
};
use ottla_config::{Definition, Holder};
use ottla_metadata::reports::{SettingNotice, SettingsReport};
use ottla_metadata::{ConfigResource, MetadataImage, ResourceType, ScramChange};
use ottla_sasl::ScramMechanism;
use ottla_wire::base::{HashMap, HashSet, Principal};

use crate::capped_list::CappedList;

/// The `client.id` and address of the embedding application, also used when it is a group member.
pub const EMBEDDED: (&str, &str) = ("engine", "in-process");

/// The client that requested a change.
#[derive(Clone, Debug)]
pub struct Requester {
    /// `None` for a client that has not authenticated.
    principal: Option<String>,
    client: String,
    address: Address,
}

/// The origin of a request.
#[derive(Clone, Copy, Debug)]
enum Address {
    Socket(SocketAddr),
    InProcess,
}

impl Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(address) => address.fmt(f),
            Self::InProcess => f.write_str(EMBEDDED.1),
        }
    }
}

/// Rate-limits the log line for offset commits by non-members of a group, which some clients make
/// constantly. Holds the time of the last such commit in monotonic milliseconds, plus 1 so that 0
/// can mean "never".
#[derive(Debug, Default)]
pub struct ManualCommitLimiter(AtomicU64);

impl ManualCommitLimiter {
    /// Records an offset commit by a non-member of the group at `now_ms`. Returns true if there was
    /// no such commit in the last minute.
    pub fn should_log(&self, now_ms: u64) -> bool {
        let before_ms = self.0.swap(now_ms + 1, Ordering::Relaxed);
        before_ms == 0 || now_ms.saturating_sub(before_ms) > 60_000
    }
}

/// Lists the first items and counts the rest. Returns `None` if there are no items.
fn summarize<T: Display>(all: impl IntoIterator<Item = T>) -> Option<String> {
    let mut named = CappedList::default();
    all.into_iter().for_each(|one| named.add(|| one.to_string()));
    named.text()
}

/// A topic, a partition index and an offset, formatted for the log.
struct PartitionOffset<'a>(&'a str, i32, i64);

impl Display for PartitionOffset<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}={}", self.0, self.1, self.2)
    }
}

impl Requester {
    /// The embedding application, with the principal that it has chosen.
    #[must_use]
    pub fn embedded(principal: Option<&Principal>) -> Self {
        let principal = principal.map(Principal::to_string);
        Self { principal, client: EMBEDDED.0.to_owned(), address: Address::InProcess }
    }

    /// The same client, inside this process.
    pub(crate) fn in_process(self) -> Self {
        Self { address: Address::InProcess, ..self }
    }

    /// A client with this `client.id`, connected from `peer`.
    pub(crate) fn client(principal: &Principal, client_id: &str, peer: SocketAddr) -> Self {
        let principal = (!principal.is_anonymous()).then(|| principal.to_string());
        let address = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        Self { principal, client: client_id.to_owned(), address: Address::Socket(address) }
    }

    /// Logs that a request of this client is rejected permanently.
    pub(crate) fn rejected(&self, why: fmt::Arguments<'_>) {
        let Self { principal, client, address } = self;
        tracing::warn!(principal, client, %address, "request rejected: {why}");
    }

    /// Logs the topics that were created.
    pub(crate) fn created(&self, response: &CreateTopicsResponse) {
        let Self { principal, client, address } = self;
        for topic in response.topics.iter().filter(|topic| topic.error_code == 0) {
            let (name, partitions) = (topic.name.as_str(), topic.num_partitions);
            let replicas = topic.replication_factor;
            tracing::info!(
                topic = %name, partitions, replicas, principal, client, %address, "topic created"
            );
        }
    }

    /// Logs a topic that was created automatically because a client requested it.
    pub fn auto_created(&self, topic: &str) {
        let Self { principal, client, address } = self;
        tracing::info!(
            %topic, principal, client, %address, "topic created automatically on a client request"
        );
    }

    /// Logs the topics that were deleted.
    pub(crate) fn deleted(&self, response: &DeleteTopicsResponse) {
        let Self { principal, client, address } = self;
        for topic in response.responses.iter().filter(|topic| topic.error_code == 0) {
            let name = topic.name.as_ref().map_or("", |name| name.as_str());
            tracing::info!(topic = %name, principal, client, %address, "topic deleted");
        }
    }

    /// Logs the topics whose partition count was increased.
    pub(crate) fn added_partitions(
        &self,
        requested: &CreatePartitionsRequest,
        response: &CreatePartitionsResponse,
    ) {
        let Self { principal, client, address } = self;
        let counts: HashMap<_, _> =
            requested.topics.iter().map(|topic| (topic.name.as_str(), topic.count)).collect();
        for topic in response.results.iter().filter(|topic| topic.error_code == 0) {
            let partitions = counts.get(topic.name.as_str()).copied().unwrap_or(-1);
            let topic = topic.name.as_str();
            tracing::info!(%topic, partitions, principal, client, %address, "partitions added");
        }
    }

    /// Logs changed settings of the resource with this type and name; see [`setting`].
    pub(crate) fn altered(&self, kind: i8, name: &str, settings: impl Iterator<Item = String>) {
        let settings = summarize(settings).unwrap_or_else(|| "none".to_owned());
        let Self { principal, client, address } = self;
        let resource =
            ResourceType::from_code(kind).map(|kind| ConfigResource { kind, name: name.into() });
        let of = resource.map_or_else(|| name.to_owned(), |it| it.label());
        tracing::info!(of, settings, principal, client, %address, "settings changed");
    }

    /// Logs changed ACLs or quotas.
    pub(crate) fn changed_access<T: Display>(
        &self,
        what: &str,
        changes: impl IntoIterator<Item = T>,
    ) {
        let Self { principal, client, address } = self;
        if let Some(changes) = summarize(changes) {
            tracing::info!(changes, principal, client, %address, "{what}");
        }
    }

    /// Logs a record deletion with the new log start offset of each partition.
    pub fn deleted_records<'a>(&self, log_starts: impl Iterator<Item = (&'a str, i32, i64)>) {
        let Self { principal, client, address } = self;
        let log_starts =
            log_starts.map(|(topic, partition, offset)| PartitionOffset(topic, partition, offset));
        if let Some(before) = summarize(log_starts) {
            tracing::info!(before, principal, client, %address, "records deleted");
        }
    }

    /// Logs a deletion that has timed out, with the requested offset of each partition. The leader
    /// has deleted the records all the same.
    pub fn deleted_records_unconfirmed<'a>(
        &self,
        offsets: impl Iterator<Item = (&'a str, i32, i64)>,
    ) {
        let Self { principal, client, address } = self;
        let offsets =
            offsets.map(|(topic, partition, offset)| PartitionOffset(topic, partition, offset));
        if let Some(before) = summarize(offsets) {
            tracing::warn!(
                before, principal, client, %address,
                "records deleted, but not yet on every replica that may become leader"
            );
        }
    }

    /// Logs offsets committed by a non-member of the group; `to` holds the requested offsets.
    pub fn set_offsets(
        &self,
        group: &str,
        to: &[(String, i32, i64)],
        response: &OffsetCommitResponse,
    ) {
        let Self { principal, client, address } = self;
        let committed = response.topics.iter().flat_map(|topic| {
            let parts = topic.partitions.iter().filter(|it| it.error_code == 0);
            parts.map(|it| (topic.name.as_str(), it.partition_index))
        });
        let committed: HashSet<_> = committed.collect();
        let done = to.iter().filter(|(topic, index, _)| committed.contains(&(topic, *index)));
        if let Some(offsets) =
            summarize(done.map(|(topic, index, offset)| PartitionOffset(topic, *index, *offset)))
        {
            tracing::info!(%group, offsets, principal, client, %address, "offsets of a group set");
        }
    }

    /// Logs the deletion of a group's committed offsets.
    pub(crate) fn deleted_offsets(&self, group: &str, response: &OffsetDeleteResponse) {
        let Self { principal, client, address } = self;
        let parts = response.topics.iter().flat_map(|topic| {
            let parts = topic.partitions.iter().filter(|it| it.error_code == 0);
            parts.map(|it| format!("{}-{}", topic.name.as_str(), it.partition_index))
        });
        if let Some(of) = summarize(parts) {
            tracing::info!(%group, of, principal, client, %address, "offsets of a group deleted");
        }
    }

    /// Logs which SCRAM credentials were set or removed.
    pub(crate) fn changed_credentials<'a>(&self, changes: impl Iterator<Item = &'a ScramChange>) {
        let describe = |change: &ScramChange| {
            let mechanism = ScramMechanism::from_code(change.mechanism).map_or("", |it| it.name());
            let verb = if change.credential.is_some() { "set" } else { "removed" };
            format!("{} {mechanism} {verb}", change.user)
        };
        if let Some(credentials) = summarize(changes.map(describe)) {
            let Self { principal, client, address } = self;
            tracing::info!(credentials, principal, client, %address, "SCRAM credentials changed");
        }
    }

    /// Logs the deletion of a group.
    pub fn deleted_group(&self, group: &str) {
        let Self { principal, client, address } = self;
        tracing::info!(%group, principal, client, %address, "group deleted with its offsets");
    }

    /// Logs that offsets of a share group were set or deleted.
    pub(crate) fn changed_share_offsets(&self, group: &str, verb: &str, changes: Vec<String>) {
        let Self { principal, client, address } = self;
        if let Some(of) = summarize(changes) {
            tracing::info!(%group, of, principal, client, %address, "share group offsets {verb}");
        }
    }

    /// Logs the message `what` with the affected partitions, if there are any.
    pub(crate) fn partitions_changed(
        &self,
        what: &'static str,
        partitions: impl Iterator<Item = String>,
    ) {
        let Self { principal, client, address } = self;
        if let Some(partitions) = summarize(partitions) {
            tracing::info!(partitions, principal, client, %address, "{what}");
        }
    }
}

/// Logs the settings of `resources` that do not do what their text suggests.
pub(crate) fn log_setting_notices(
    image: &MetadataImage,
    resources: impl Iterator<Item = ConfigResource>,
) {
    let report = SettingsReport::of(resources.flat_map(|it| image.setting_notices(&it)).collect());
    for SettingNotice { place, what, advice, is_warning } in report.notices {
        match is_warning {
            true => tracing::warn!(of = place, "{what}; {advice}"),
            false => tracing::info!(of = place, "{what}"),
        }
    }
    if report.omitted > 0 {
        tracing::info!(count = report.omitted, "further notices about settings are not logged");
    }
}

/// Formats one setting change for the log, with secrets hidden. `operation` is Kafka's code: 0 is
/// SET, 1 DELETE, 2 APPEND, 3 SUBTRACT.
#[must_use]
pub(crate) fn setting(kind: i8, key: &str, operation: i8, value: Option<&str>) -> String {
    let is_secret = match ResourceType::from_code(kind) {
        Some(ResourceType::Topic) => {
            Holder::Topic.definition(key).is_none_or(Definition::sensitive)
        }
        Some(ResourceType::Broker) => {
            Holder::Broker.definition(key).is_none_or(Definition::sensitive)
        }
        _ => false,
    };
    let value = if is_secret { "(hidden)" } else { value.unwrap_or_default() };
    match operation {
        1 => format!("{key} reset to its default"),
        2 => format!("{key}+={value}"),
        3 => format!("{key}-={value}"),
        _ => format!("{key}={value}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_are_abbreviated_and_secrets_redacted() {
        assert_eq!(summarize(Vec::<i32>::new()), None);
        assert_eq!(summarize([1, 2]).as_deref(), Some("1, 2"));
        assert!(summarize(0..50).is_some_and(|text| text.ends_with("18, 19 and 30 more")));
        let (topic, broker) = (ResourceType::Topic.code(), ResourceType::Broker.code());
        assert_eq!(setting(topic, "retention.ms", 0, Some("5")), "retention.ms=5");
        assert_eq!(setting(topic, "retention.ms", 1, None), "retention.ms reset to its default");
        assert_eq!(setting(topic, "cleanup.policy", 2, Some("delete")), "cleanup.policy+=delete");
        let secret = setting(broker, "ssl.keystore.password", 0, Some("geheim"));
        assert_eq!(secret, "ssl.keystore.password=(hidden)");
    }
}
