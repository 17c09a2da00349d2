//! Request handling: one file per API key, and one dispatch table.
//!
//! Each `kNN_name.rs` exports `handle`, which runs on the connection's core. It sends messages to
//! actors and returns, or spawns a future. The response goes through `Request::respond`;
//! `memory.rs` describes how its memory is reserved from the memory budget, `rights.rs` how access
//! is checked, and `throttling.rs` how quotas apply.

mod actor_report;
mod admin;
mod advertise;
mod any_broker;
mod backup;
mod balancer;
mod codes;
mod conversion;
pub(crate) mod delegation;
mod denied;
mod fan_out;
mod first_batch;
mod group_call;
mod health;
mod http_report;
mod k00_produce;
mod k01_fetch;
mod k02_list_offsets;
mod k03_metadata;
mod k08_offset_commit;
mod k09_offset_fetch;
mod k10_find_coordinator;
mod k11_join_group;
mod k12_heartbeat;
mod k13_leave_group;
mod k14_sync_group;
mod k15_describe_groups;
mod k16_list_groups;
mod k17_sasl_handshake;
mod k18_api_versions;
mod k19_create_topics;
mod k20_delete_topics;
mod k21_delete_records;
mod k22_init_producer_id;
mod k23_offset_for_leader_epoch;
mod k24_add_partitions_to_txn;
mod k25_add_offsets_to_txn;
mod k26_end_txn;
mod k27_write_txn_markers;
mod k28_txn_offset_commit;
mod k29_describe_acls;
mod k30_create_acls;
mod k31_delete_acls;
mod k32_describe_configs;
mod k33_alter_configs;
mod k34_alter_replica_log_dirs;
mod k35_describe_log_dirs;
mod k36_sasl_authenticate;
mod k37_create_partitions;
mod k42_delete_groups;
mod k43_elect_leaders;
mod k44_incremental_alter_configs;
mod k45_alter_reassignments;
mod k46_list_reassignments;
mod k47_offset_delete;
mod k48_describe_client_quotas;
mod k49_alter_client_quotas;
mod k50_describe_user_scram_credentials;
mod k51_alter_user_scram_credentials;
mod k55_describe_quorum;
mod k57_update_features;
mod k58_envelope;
mod k60_describe_cluster;
mod k61_describe_producers;
mod k64_unregister_broker;
mod k65_describe_transactions;
mod k66_list_transactions;
mod k68_consumer_group_heartbeat;
mod k69_consumer_group_describe;
mod k74_list_config_resources;
mod k75_describe_topic_partitions;
mod k76_share_group_heartbeat;
mod k77_share_group_describe;
mod k78_share_fetch;
mod k79_share_acknowledge;
mod k80_add_raft_voter;
mod k81_remove_raft_voter;
mod k83_share_group_state;
mod k88_streams_group_heartbeat;
mod k89_streams_group_describe;
mod k90_describe_share_group_offsets;
mod k91_alter_share_group_offsets;
mod k92_delete_share_group_offsets;
mod k93_streams_group_topology_description_update;
mod k94_unregister_controller;
mod memory;
mod message_sets;
mod mirrors;
mod offload;
mod operations;
mod rights;
mod settings_changes;
mod share_call;
mod share_session;
mod table;
mod targets;
mod throttling;
mod tls_changes;
mod topic_ids;
mod topic_recovery;
mod transaction_errors;
mod unknown_partitions;
mod voters;
mod zookeeper_offsets;

use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use codes::Codes;
pub(crate) use k90_describe_share_group_offsets::describe_share_group;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use memory::{Cost, ResponseMemory};
use ottla_runtime::sleep;
pub(crate) use ottla_wire::codec::RequestHeader;
use ottla_wire::codec::legacy::Conversion;
use ottla_wire::codec::{self, AnyMessage, ApiKey, WireError};
use table::Entry;
pub(crate) use table::dispatchers;

use crate::changes::Requester;
use crate::client_quotas::ClientQuotas;
use crate::node::Node;
use crate::protocol::{ConnectionInfo, ReplySlot, RequestError, Segment};

/// The interval for checking whether a leader failover has completed.
const FAILOVER_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A connection's reference to the node. Its requests share this one, because all cores would
/// contend for the node's own reference count.
pub(crate) struct NodeRef(Arc<Node>);

impl Deref for NodeRef {
    type Target = Arc<Node>;

    fn deref(&self) -> &Arc<Node> {
        &self.0
    }
}

/// One in-flight request.
pub(crate) struct Request {
    /// The API key, version, correlation id and client id.
    pub header: RequestHeader,
    /// The bytes after the header.
    pub body: Bytes,
    /// The client's address.
    pub peer: SocketAddr,
    /// The broker's shared state.
    pub node: Arc<NodeRef>,
    /// The connection's shared state.
    pub session: Arc<ConnectionInfo>,
    /// The slot for the response. Dropping it closes the connection.
    pub reply: ReplySlot,
    /// The request's row in the handler table.
    entry: &'static Entry,
    /// The memory reserved from the budget for the response so far.
    memory: ResponseMemory,
    /// The client's quotas, if it has any.
    quotas: Option<Arc<ClientQuotas>>,
    /// Whether any client has a quota, so that the time of every request is estimated.
    is_metered: bool,
}

/// The body of a response.
pub(crate) trait Response: Encodable + Codes + Clone + Send + 'static {}

impl<T: Encodable + Codes + Clone + Send + 'static> Response for T {}

/// A [`Response`] as a trait object, so that sending is not compiled for each type.
trait AnyResponse: AnyMessage + Codes + Send {
    fn clone_boxed(&self) -> Box<dyn AnyResponse>;
}

impl<T: Response> AnyResponse for T {
    fn clone_boxed(&self) -> Box<dyn AnyResponse> {
        Box::new(self.clone())
    }
}

/// Handles one request; runs on the connection's core.
pub(crate) type Handler = fn(Request);

impl Request {
    /// Decodes the body. On error the handler should return: the dropped request closes the
    /// connection, as in Kafka.
    ///
    /// # Errors
    /// Fails if the body cannot be parsed.
    pub(crate) fn decode<T: Decodable + HeaderVersion + 'static>(
        &mut self,
    ) -> Result<T, RequestError> {
        self.decode_with(|mut body, version| codec::decode(&mut body, version))
    }

    /// Like [`Self::decode`], with a decoder for the versions that `kafka-protocol` knows.
    fn decode_with<T>(
        &mut self,
        decode: impl FnOnce(Bytes, i16) -> Result<T, WireError>,
    ) -> Result<T, RequestError> {
        let body = self.decodable_body();
        body.and_then(|body| decode(body, self.codec_version())).map_err(|error| {
            let error = RequestError::Body(self.header.api_key, error);
            self.reply.reject(error.clone());
            error
        })
    }

    /// The version in which `kafka-protocol` decodes the request and encodes its response.
    fn codec_version(&self) -> i16 {
        let RequestHeader { api_key, version, .. } = self.header;
        Conversion::of(api_key, version).map_or(version, Conversion::base)
    }

    /// The body in the version that [`Self::codec_version`] returns.
    fn decodable_body(&self) -> Result<Bytes, WireError> {
        match Conversion::of(self.header.api_key, self.header.version) {
            Some(conversion) => conversion.to_base(&self.body),
            None => Ok(self.body.clone()),
        }
    }

    /// Calls `proceed` at once or, if a broker has just died or restarted, when its partitions
    /// have new leaders. The client then gets those instead of retrying a second later.
    pub(crate) fn after_failover(self, proceed: fn(Self)) {
        let is_settled = |node: &Node| {
            let cluster = node.controller.cluster();
            cluster.is_none_or(|cluster| !cluster.is_failover_pending(&node.image.load()))
        };
        if is_settled(&self.node) {
            return proceed(self);
        }
        ottla_runtime::spawn(async move {
            while !is_settled(&self.node) {
                sleep(FAILOVER_POLL_INTERVAL).await;
            }
            proceed(self);
        });
    }

    /// Closes the connection after its responses if another broker may have replaced this one.
    ///
    /// Clients stay with a broker that responds, and ask another only after a disconnect. But the
    /// whole quorum may be silent instead, so each connection is served for one session timeout.
    fn dismiss_if_outdated(&self) {
        let own_id = self.node.broker_id;
        if let Some(cluster) = self.node.controller.cluster().filter(|it| !it.has_lease())
            && cluster.may_have_successor()
            && self.session.embedded().is_none()
            && self.node.image.load().brokers().any(|it| it.id != own_id && !it.fenced)
        {
            self.session.dismiss_if_older(cluster.session_ms());
        }
    }

    /// The client that sent this request, for log lines that say who changed what.
    pub(crate) fn requester(&self) -> Requester {
        let client_id = self.header.client_id.as_deref().unwrap_or_default();
        let requester =
            Requester::client(self.session.principal(), client_id, self.session.client_address());
        if self.is_in_process() { requester.in_process() } else { requester }
    }

    /// Whether the client runs in this broker's own process.
    fn is_in_process(&self) -> bool {
        self.session
            .embedded()
            .is_some_and(|it| it.run.node == self.node.broker_id && it.host.is_none())
    }

    /// Logs why a client is rejected permanently, once for each connection: many clients do not
    /// pass the error on to their application, and some retry without end.
    pub(crate) fn warn_once(&self, why: fmt::Arguments<'_>) {
        if self.session.is_first_rejection() {
            self.requester().rejected(why);
        }
    }

    /// Encodes and sends the response, once the memory budget covers its encoded size.
    pub(crate) fn respond<T: Response>(self, response: &T) {
        self.respond_any(response);
    }

    fn respond_any(mut self, response: &dyn AnyResponse) {
        if !matches!(self.entry.cost, Cost::InHandler) {
            // If the size cannot be computed, the response cannot be encoded either, and `send`
            // reports that error.
            let bytes = response.encoded_size(self.codec_version()).unwrap_or(0);
            if !self.memory.covers(&self.node.budget, bytes) {
                let response = response.clone_boxed();
                return self.send_with_memory(bytes, move |request| request.send(&*response));
            }
        }
        self.charge_reply();
        self.send(response);
    }

    fn send(self, response: &dyn AnyResponse) {
        let RequestHeader { api_key, version, correlation_id, .. } = self.header;
        if let Some(counts) = &self.node.requests {
            response.each_code(&mut |code| counts.record_error(api_key, code));
        }
        match encode(api_key, version, correlation_id, response) {
            Ok(bytes) => {
                let bytes = self.with_throttle_time(bytes);
                self.reply.send(vec![Segment::Bytes(bytes)]);
            }
            // Dropping `self.reply` without a response closes the connection.
            Err(error) => tracing::error!(?api_key, %error, "cannot encode response"),
        }
    }
}

/// Encodes a complete response: length, header and body.
pub(crate) fn encode(
    api_key: ApiKey,
    version: i16,
    correlation_id: i32,
    response: &dyn AnyMessage,
) -> Result<Bytes, WireError> {
    if let Some(conversion) = Conversion::of(api_key, version) {
        return conversion.encode_response(correlation_id, response);
    }
    let header_version = api_key.response_header_version(version);
    codec::encode_response(header_version, correlation_id, response, version).map(BytesMut::freeze)
}

#[cfg(test)]
#[path = "data_tests.rs"]
mod data_tests;
