//! From a frame to its handler: one file for each API key, one table that dispatches.
//!
//! Each `kNN_name.rs` exports `handle`, which runs on the connection's core. It sends messages and
//! returns, or spawns a future; the answer goes through [`Request::reply`].

mod beside;
mod codes;
mod group_call;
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
mod k18_api_versions;
mod k19_create_topics;
mod k20_delete_topics;
mod k21_delete_records;
mod k22_init_producer_id;
mod k23_offset_for_leader_epoch;
mod k32_describe_configs;
mod k33_alter_configs;
mod k34_alter_replica_log_dirs;
mod k35_describe_log_dirs;
mod k37_create_partitions;
mod k42_delete_groups;
mod k43_elect_leaders;
mod k44_incremental_alter_configs;
mod k45_alter_reassignments;
mod k46_list_reassignments;
mod k47_offset_delete;
mod k55_describe_quorum;
mod k58_envelope;
mod k60_describe_cluster;
mod k61_describe_producers;
mod k64_unregister_broker;
mod k68_consumer_group_heartbeat;
mod k74_list_config_resources;
mod k75_describe_topic_partitions;
mod k80_add_raft_voter;
mod k81_remove_raft_voter;
mod moves;
mod no_transactions;
mod parts;
mod table;
mod targets;
mod told;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use codes::Codes;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use ottla_runtime::{Purpose, sleep};
pub use ottla_wire::codec::RequestHeader;
use ottla_wire::codec::{self, WireError};
pub use table::dispatchers;

use crate::changes::Asker;
use crate::node::Node;
use crate::protocol::{ConnectionId, ConnectionInfo, Listener, ReplySlot, RequestError, Segment};

/// Answers up to this size are not worth asking for memory.
const SMALL_ANSWER: usize = 64 * 1024;

/// How soon it is looked again whether the cluster has settled.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// One request on its way through the broker.
pub struct Request {
    /// Kind, version, correlation id, client id.
    pub header: RequestHeader,
    /// The bytes behind the header.
    pub body: Bytes,
    /// The other end of the connection.
    pub peer: SocketAddr,
    /// The listener it came in by: decides which addresses Metadata answers with.
    pub listener: Arc<Listener>,
    /// The broker.
    pub node: Arc<Node>,
    /// The connection's number.
    pub connection: ConnectionId,
    /// What is known of the connection.
    pub session: Arc<ConnectionInfo>,
    /// Where the answer goes; dropping it closes the connection.
    pub reply: ReplySlot,
}

/// Handles one request; runs on the connection's core.
pub type Handler = fn(Request);

impl Request {
    /// Decodes the body. A handler that gets an error returns: the dropped request closes the
    /// connection, as Kafka does.
    ///
    /// # Errors
    /// The body does not parse.
    pub fn decode<T: Decodable + HeaderVersion + 'static>(&mut self) -> Result<T, RequestError> {
        codec::decode(&mut self.body, self.header.version).map_err(|error| {
            let error = RequestError::Body(self.header.api_key, error);
            self.reply.refuse(error.clone());
            error
        })
    }

    /// Builds and sends an answer of about `bytes` bytes as soon as there is memory for it.
    ///
    /// For every answer that may be large, or that grows with what is asked for: estimate what it
    /// will take on the wire (in doubt too much), and do the work that costs memory in `answer`. A
    /// small one costs nothing and is built at once; a large one waits for its turn where clients
    /// have asked for much and not read it yet. What it really takes is counted when it is sent,
    /// until its last byte has left. To be called on a core.
    ///
    /// ```text
    /// let bytes = 64 + 400 * names.len();
    /// request.when_room(bytes, move |request| request.respond(&describe(&request, &names)));
    /// ```
    pub fn when_room(mut self, bytes: usize, answer: impl FnOnce(Self) + 'static) {
        if bytes <= SMALL_ANSWER {
            return answer(self);
        }
        if let Some(memory) = self.node.credits.try_take(bytes) {
            self.reply.pay(memory);
            return answer(self);
        }
        actix_rt::spawn(async move {
            let credits = Arc::clone(&self.node.credits);
            let memory = credits.take(Purpose::Answer, bytes).await;
            self.reply.pay(memory);
            answer(self);
        });
    }

    /// Goes on at once, or when it is known who leads what a broker led that has just died: a
    /// client that asks at that moment is told so, instead of asking again a second later.
    pub(crate) fn when_settled(self, go_on: fn(Self)) {
        let is_settled = |node: &Node| {
            let cluster = node.controller.cluster();
            cluster.is_none_or(|cluster| !cluster.is_unsettled(&node.image.load()))
        };
        if is_settled(&self.node) {
            return go_on(self);
        }
        actix_rt::spawn(async move {
            while !is_settled(&self.node) {
                sleep(LOOK_AGAIN).await;
            }
            go_on(self);
        });
    }

    /// The client that sent this request, for the log of changes.
    pub(crate) fn asker(&self) -> Asker {
        Asker::client(self.header.client_id.as_deref().unwrap_or_default(), self.peer)
    }

    /// Logs why a client is rejected permanently, once for each connection: many clients do not
    /// pass the error on to their application, and some retry without end.
    pub(crate) fn warn_once(&self, why: fmt::Arguments<'_>) {
        if self.session.is_first_refusal() {
            self.asker().rejected(why);
        }
    }

    /// Answers with an encoded response.
    pub fn respond<T: Encodable + Codes>(self, response: &T) {
        let RequestHeader { api_key, version, correlation_id, .. } = self.header;
        if let Some(counts) = &self.node.requests {
            response.each_code(&mut |code| counts.told(api_key, code));
        }
        match encode(api_key, version, correlation_id, response) {
            Ok(bytes) => self.reply.send(vec![Segment::Bytes(bytes)]),
            // the dropped slot closes the connection
            Err(error) => tracing::error!(?api_key, %error, "response cannot be sent"),
        }
    }
}

/// A whole response: length, header, body.
pub(crate) fn encode<T: Encodable>(
    api_key: ApiKey,
    version: i16,
    correlation_id: i32,
    response: &T,
) -> Result<Bytes, WireError> {
    let header_version = api_key.response_header_version(version);
    codec::encode_response(header_version, correlation_id, response, version).map(BytesMut::freeze)
}

#[cfg(test)]
#[path = "data_tests.rs"]
mod data_tests;
