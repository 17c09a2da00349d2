//! Charges requests to their client's quotas (KIP-219).
//!
//! A request over the quota is still served, except that a fetch or a mutation must wait for its
//! connection's turn. The response carries the time that the client must pause, and the connection
//! starts no request during that time, whether the client pauses or not.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_metadata::quota::QuotaKind;
use ottla_wire::codec::ApiKey;
use tokio::time::Instant;

use super::Request;
use crate::client_quotas::ClientQuotas;
use crate::node::Node;
use crate::request_time::{fetched_seconds, received_seconds};

/// The quotas of a connection's latest client id, kept until the cluster's quotas change.
#[derive(Default)]
pub(super) struct QuotaCache(RefCell<Option<Cached>>);

struct Cached {
    source: Arc<ottla_metadata::Quotas>,
    client_id: String,
    quotas: Option<Arc<ClientQuotas>>,
}

impl QuotaCache {
    /// The quotas that apply to `request`. Other nodes have none, and ApiVersions, which precedes
    /// the login, is free.
    pub(super) fn of(&self, request: &Request) -> Option<Arc<ClientQuotas>> {
        let (node, image) = (&request.node, request.node.image.load());
        if matches!(request.header.api_key, ApiKey::ApiVersions | ApiKey::Envelope)
            || request.is_from_node()
        {
            return None;
        }
        let client_id = request.header.client_id.as_deref().unwrap_or_default();
        let mut cached = self.0.borrow_mut();
        cached.take_if(|it| !Arc::ptr_eq(&it.source, image.quotas()) || it.client_id != client_id);
        let cached = cached.get_or_insert_with(|| {
            let user = request.session.principal().name();
            let mut latest = request.session.quotas.lock();
            let buckets = &node.quota_buckets;
            let quotas =
                buckets.of_client(&node.settings, &image, user, client_id, latest.as_deref());
            *latest = quotas.map(Arc::new);
            let (source, client_id) = (Arc::clone(image.quotas()), client_id.to_owned());
            Cached { source, client_id, quotas: latest.clone() }
        });
        cached.quotas.clone()
    }
}

impl Request {
    /// Starts a request while any client has quotas. A produce request is charged first, because
    /// the connection starts the next one without waiting for its response.
    pub(super) fn start_metered(mut self, node: &Node, quotas: Option<Arc<ClientQuotas>>) {
        self.quotas.clone_from(&quotas);
        if self.header.api_key == ApiKey::Produce {
            self.throttle(QuotaKind::Produce, self.body.len() as f64);
        }
        let (elsewhere, started) = (received_seconds(self.body.len()), Instant::now());
        self.start();
        charge_time(node, quotas.as_deref(), elsewhere + started.elapsed().as_secs_f64());
    }

    /// Charges the time to send `bytes` of fetched records.
    pub(super) fn charge_fetched(&self, bytes: usize) {
        if self.is_metered {
            charge_time(&self.node, self.quotas.as_deref(), fetched_seconds(bytes));
        }
    }

    /// Charges `amount`, and pauses the connection for as long as this quota or the request quota
    /// demands. Returns the throttle time for the response, in milliseconds.
    #[inline]
    pub(super) fn throttle(&self, kind: QuotaKind, amount: f64) -> i32 {
        let Some(quotas) = &self.quotas else { return 0 };
        let (own_ms, request_ms) =
            (quotas.charge(kind, amount), quotas.charge(QuotaKind::Request, 0.0));
        let time_ms = own_ms.max(request_ms);
        if time_ms > 0 {
            let cause = if own_ms == time_ms { kind } else { QuotaKind::Request };
            self.node.quota_buckets.record_pause(cause, self.session.throttle(time_ms));
        }
        time_ms.cast_signed()
    }

    /// The most record bytes for a fetch response, so that a consumer is throttled often and
    /// briefly instead of once and for long.
    pub(super) fn max_fetch_bytes(&self) -> i32 {
        let portion = self.quotas.as_ref().and_then(|quotas| quotas.portion(QuotaKind::Fetch));
        portion.map_or(i32::MAX, |bytes| (bytes as i32).max(1))
    }

    /// Whether the consumer gets no records this time, because it has yet to wait for its turn.
    pub(super) fn exceeds_fetch_quota(&self) -> bool {
        self.quotas.as_ref().is_some_and(|quotas| !quotas.admit(QuotaKind::Fetch))
    }

    /// Writes the time that the request quota calls for into an encoded response, unless the
    /// handler has set a longer one.
    pub(super) fn with_throttle_time(&self, response: Bytes) -> Bytes {
        let time_ms = self.throttle(QuotaKind::Request, 0.0);
        let (key, version) = (self.header.api_key, self.header.version);
        if time_ms == 0 {
            return response;
        }
        let Some(position) = throttle_time_position(key, version) else { return response };
        let mut bytes = Vec::from(response);
        if let Some(field) = bytes.get_mut(position..).and_then(|rest| rest.first_chunk_mut()) {
            *field = i32::from_be_bytes(*field).max(time_ms).to_be_bytes();
        }
        bytes.into()
    }
}

/// Records an estimate of thread time, and charges its calibrated value to the request quota.
fn charge_time(node: &Node, quotas: Option<&ClientQuotas>, estimate: f64) {
    node.request_time.record(estimate);
    if let Some(quotas) = quotas.filter(|quotas| quotas.has(QuotaKind::Request)) {
        quotas.charge(QuotaKind::Request, estimate * node.request_time.scale(&node.cores));
    }
}

/// Where the throttle time is in a whole response; `None` if it has none at a fixed position.
fn throttle_time_position(key: ApiKey, version: i16) -> Option<usize> {
    use ApiKey as K;
    let first_version = match key {
        K::Produce
        | K::SaslHandshake
        | K::ApiVersions
        | K::WriteTxnMarkers
        | K::SaslAuthenticate
        | K::DescribeQuorum
        | K::InitializeShareGroupState
        | K::ReadShareGroupState
        | K::WriteShareGroupState
        | K::DeleteShareGroupState
        | K::ReadShareGroupStateSummary
        | K::Envelope => return None,
        K::Metadata | K::OffsetCommit | K::OffsetFetch => 3,
        K::ListOffsets | K::JoinGroup | K::CreateTopics | K::OffsetForLeaderEpoch => 2,
        K::Fetch
        | K::FindCoordinator
        | K::Heartbeat
        | K::LeaveGroup
        | K::SyncGroup
        | K::DescribeGroups
        | K::ListGroups
        | K::DeleteTopics => 1,
        _ => 0,
    };
    // The length, the correlation id, the header's tagged fields, and OffsetDelete's error code.
    let tags = usize::from(key.response_header_version(version) > 0);
    let before = if key == K::OffsetDelete { 2 } else { 0 };
    (version >= first_version).then_some(8 + tags + before)
}

/// Charges the partitions that one request creates or deletes to the mutation quota (KIP-599).
pub(super) struct Mutations {
    excess: Excess,
    /// What each topic was charged.
    charged: BTreeMap<String, f64>,
    /// The throttle time for the response.
    pub(super) time_ms: i32,
}

/// What happens to a topic while the mutation quota is exceeded.
#[derive(Clone, Copy)]
enum Excess {
    /// It is changed, and the client paused: an old client would not retry.
    Pause,
    /// It is rejected, and the client paused.
    RejectAndPause,
    /// It is rejected, and the connection goes on serving the topics that exist.
    Reject,
}

impl Mutations {
    /// `strict_since` is the first version of the API that has THROTTLING_QUOTA_EXCEEDED.
    pub(super) fn new(request: &Request, strict_since: i16) -> Self {
        let is_strict = request.header.version >= strict_since;
        let excess = if is_strict { Excess::RejectAndPause } else { Excess::Pause };
        Self { excess, ..Self::automatic() }
    }

    /// For the topics that a Metadata request creates.
    pub(super) fn automatic() -> Self {
        Self { excess: Excess::Reject, charged: BTreeMap::new(), time_ms: 0 }
    }

    /// Charges the partitions of one topic.
    ///
    /// # Errors
    /// The quota is exceeded, and the topic must be left unchanged.
    pub(super) fn charge(
        &mut self,
        request: &Request,
        topic: &str,
        partitions: usize,
    ) -> Result<(), ResponseError> {
        let Some(quotas) = request.quotas.as_ref().filter(|_| partitions > 0) else {
            return Ok(());
        };
        let amount = partitions.min(ottla_metadata::MAX_PARTITIONS_PER_REQUEST) as f64;
        match self.excess {
            Excess::Pause => self.time_ms = request.throttle(QuotaKind::Mutation, amount),
            _ if quotas.admit(QuotaKind::Mutation) => {
                quotas.charge(QuotaKind::Mutation, amount);
            }
            Excess::RejectAndPause => {
                self.time_ms = request.throttle(QuotaKind::Mutation, 0.0);
                return Err(ResponseError::ThrottlingQuotaExceeded);
            }
            Excess::Reject => return Err(ResponseError::ThrottlingQuotaExceeded),
        }
        *self.charged.entry(topic.to_owned()).or_default() += amount;
        Ok(())
    }

    /// Gives back the charges for the topics that the controller has rejected.
    pub(super) fn refund<'a>(mut self, request: &Request, topics: impl Iterator<Item = &'a str>) {
        if let Some(quotas) = &request.quotas {
            let amount: f64 = topics.filter_map(|topic| self.charged.remove(topic)).sum();
            quotas.charge(QuotaKind::Mutation, -amount);
        }
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::*;
    use ottla_wire::codec::ApiKey;
    use ottla_wire::codec::api::Api;

    use super::*;
    use crate::requests::encode;

    macro_rules! check {
        ($($key:ident: $response:ident,)+) => {$(
            for version in 0..=Api::find(ApiKey::$key).unwrap().max {
                let response = $response::default().with_throttle_time_ms(0x0102_0304);
                let found = encode(ApiKey::$key, version, 0, &response).ok().and_then(|bytes| {
                    bytes.windows(4).position(|field| field == [1, 2, 3, 4])
                });
                let expected = throttle_time_position(ApiKey::$key, version);
                assert_eq!(found, expected, "{:?} {version}", ApiKey::$key);
            }
        )+};
    }

    #[test]
    fn the_throttle_time_is_where_the_codec_puts_it() {
        check! {
            ListOffsets: ListOffsetsResponse,
            Metadata: MetadataResponse,
            OffsetCommit: OffsetCommitResponse,
            OffsetFetch: OffsetFetchResponse,
            FindCoordinator: FindCoordinatorResponse,
            JoinGroup: JoinGroupResponse,
            Heartbeat: HeartbeatResponse,
            LeaveGroup: LeaveGroupResponse,
            SyncGroup: SyncGroupResponse,
            DescribeGroups: DescribeGroupsResponse,
            ListGroups: ListGroupsResponse,
            CreateTopics: CreateTopicsResponse,
            DeleteTopics: DeleteTopicsResponse,
            OffsetForLeaderEpoch: OffsetForLeaderEpochResponse,
            CreateAcls: CreateAclsResponse,
            DescribeConfigs: DescribeConfigsResponse,
            OffsetDelete: OffsetDeleteResponse,
            DescribeCluster: DescribeClusterResponse,
        }
    }
}
