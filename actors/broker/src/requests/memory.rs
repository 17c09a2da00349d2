//! Reserves a response's memory from the memory budget before the response is built.
//!
//! 1. The memory that grows with the request is reserved before the handler runs. Every row of the
//!    handler table has a [`Cost`] that says how much.
//! 2. The memory that grows with the broker's state is reserved by the handler, with
//!    [`Request::reserve`], or by [`Request::fan_out`] as replies arrive. A name that the request
//!    repeats is described once, so this part never exceeds the size of the state itself.
//! 3. [`Request::respond`] encodes a response only once its actual size is reserved, whatever the
//!    handler estimated.
//!
//! A request that must wait for memory before or in its handler (steps 1 and 2) keeps only its
//! frame, and is started again once it has the memory. So a waiting request holds no memory that
//! the budget does not count, and no response `MemoryGrant` that another request is waiting for.
//!
//! The connections of other nodes have a budget of their own, for frames and responses alike.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, HeaderVersion};
use ottla_metadata::acl::{Operation, Resource, Subject};
use ottla_runtime::{Cores, MemoryBudget, MemoryPermit, Purpose};
use ottla_wire::codec::{self, ApiKey, RequestSize, WireError};

use super::Request;
use crate::access::{AccessControl, Attempt};
use crate::interbroker;
use crate::node::Node;
use crate::protocol::{ConnectionInfo, RequestError};
use crate::replica::FETCHER_CLIENT_ID;

/// Responses up to this size are built without reserving memory.
const SMALL_RESPONSE: usize = 64 * 1024;

/// Request bodies up to this size have so few entries that no memory is reserved for them before
/// the handler runs.
const SMALL_REQUEST: usize = 128;

/// How many copies of a string from the request, such as a topic name, exist while the request is
/// served: in a message to an actor, in the response struct, and encoded.
const TEXT_COPIES: usize = 3;

/// How the memory needed to serve an API grows with the request.
#[derive(Clone, Copy)]
pub(super) enum Cost {
    /// The response does not grow with the number of entries in the request, so nothing is reserved
    /// before the handler runs.
    Flat,
    /// Each field of the request takes `bytes` bytes, from decoding to the encoded response.
    PerField { measure: fn(&Bytes, i16) -> Result<RequestSize, WireError>, bytes: usize },
    /// Only the handler reserves memory, and the finished response never waits for more. For the
    /// hot paths, and required for pipelined requests: a later response on the connection may hold
    /// the memory until this one is written, so waiting could deadlock.
    InHandler,
}

impl Cost {
    /// The memory rule for a request of type `T`: reserve `bytes` bytes for each of its fields.
    pub(super) const fn per_field<T: Decodable + HeaderVersion + 'static>(bytes: usize) -> Self {
        Self::PerField { measure: codec::measure::<T>, bytes }
    }
}

/// The memory that one response needs so far, and the permit that covers it.
#[derive(Debug, Default)]
pub(super) struct ResponseMemory {
    needed: usize,
    permit: Option<MemoryPermit>,
}

impl ResponseMemory {
    /// Adds `bytes` to the memory that the response needs. Returns false if the new total cannot be
    /// reserved from the budget without waiting.
    pub(super) fn add(&mut self, budget: &Arc<MemoryBudget>, bytes: usize) -> bool {
        self.needed = self.needed.saturating_add(bytes);
        self.covers(budget, self.needed)
    }

    /// Whether a response of `total` bytes may be built: it is small, or that much is reserved from
    /// the budget. Reserves any missing bytes if that needs no waiting.
    pub(super) fn covers(&mut self, budget: &Arc<MemoryBudget>, total: usize) -> bool {
        total <= SMALL_RESPONSE
            || self.permit.get_or_insert_with(|| budget.permit()).try_grow(total)
    }
}

/// Moves another broker's connection to the replication budget, because clients' requests wait for
/// what arrives on it. That must happen at the handshake, or at the end of a login: its first
/// request may be too large to be read while the clients' budget is used up.
///
/// Anybody can send a broker's client id, so it counts only from a peer that may replicate.
pub(super) fn select_budget(node: &Node, peer: &ConnectionInfo, client_id: Option<&str>) {
    let is_broker = |id: &str| id.starts_with(FETCHER_CLIENT_ID) || id == interbroker::CLIENT_ID;
    let may_replicate = |control: &AccessControl| {
        let subject = Subject { principal: peer.principal(), host: peer.acl_host() };
        let (operation, resource) = (Operation::ClusterAction, Resource::CLUSTER);
        control.decide(&node.image.load(), Attempt { subject, operation, resource }).is_allowed()
    };
    if client_id.is_some_and(is_broker)
        && !peer.awaits_login()
        && node.access.as_ref().is_none_or(may_replicate)
    {
        peer.set_budget(&node.fetch_sessions.replication_memory);
    }
}

impl Request {
    /// Reserves the memory that the request's [`Cost`] calls for, and runs its handler.
    pub(super) fn start(mut self) {
        if self.header.api_key == ApiKey::ApiVersions {
            select_budget(&self.node, &self.session, self.header.client_id.as_deref());
        }
        let (measure, per_field) = match self.entry.cost {
            Cost::PerField { measure, bytes } if self.body.len() > SMALL_REQUEST => {
                (measure, bytes)
            }
            _ => return self.run(),
        };
        match self.decodable_body().and_then(|body| measure(&body, self.codec_version())) {
            Ok(size) => {
                let bytes = size.fields.saturating_mul(per_field);
                let bytes = bytes.saturating_add(TEXT_COPIES * size.text_bytes);
                if let Some(request) = self.reserve(bytes) {
                    request.run();
                }
            }
            Err(error) => self.reply.reject(RequestError::Body(self.header.api_key, error)),
        }
    }

    /// Reserves `bytes` more from the memory budget for the response. Pass the wire size, and
    /// overestimate if in doubt.
    ///
    /// On `None`, memory is short and the handler must return. The handler is run again once the
    /// memory is available, so it must not have done anything that cannot be repeated. Must be
    /// called on a core's thread.
    ///
    /// ```text
    /// let Some(request) = request.reserve(400 * topics.len()) else { return };
    /// ```
    #[must_use]
    pub(super) fn reserve(mut self, bytes: usize) -> Option<Self> {
        if self.memory.add(self.session.budget_or(&self.node.budget), bytes) {
            return Some(self);
        }
        self.restart_with_memory();
        None
    }

    /// Releases the memory reserved for the response, waits until everything that the response has
    /// turned out to need can be reserved, and runs the handler again.
    pub(super) fn restart_with_memory(mut self) {
        let needed = std::mem::take(&mut self.memory).needed;
        ottla_runtime::spawn(async move {
            // Reserve a quarter extra, so that the handler need not run yet again if the broker's
            // state grows meanwhile.
            let bytes = needed.saturating_add(needed / 4);
            let budget = Arc::clone(self.session.budget_or(&self.node.budget));
            self.memory.permit = Some(budget.take(Purpose::Response, bytes).await);
            self.start();
        });
    }

    /// Calls `build` as soon as the memory budget covers a response of about `bytes` bytes. For a
    /// handler that cannot be run twice. Must be called on a core.
    pub(crate) fn with_memory(mut self, bytes: usize, build: impl FnOnce(Self) + 'static) {
        if self.memory.covers(self.session.budget_or(&self.node.budget), bytes) {
            self.charge_reply();
            return build(self);
        }
        ottla_runtime::spawn(async move { build(self.wait_for_memory(bytes).await) });
    }

    /// Calls `send` on a core's thread once `bytes` bytes are reserved from the memory budget.
    /// Callable from any thread.
    pub(super) fn send_with_memory(self, bytes: usize, send: impl FnOnce(Self) + Send + 'static) {
        let cores = Arc::clone(&self.node.cores);
        // If the core has stopped, dropping the request closes its connection.
        cores.run_on(Cores::here().unwrap_or(0), move || {
            ottla_runtime::spawn(async move { send(self.wait_for_memory(bytes).await) });
        });
    }

    async fn wait_for_memory(mut self, bytes: usize) -> Self {
        self.release_grant();
        let budget = Arc::clone(self.session.budget_or(&self.node.budget));
        self.memory.permit = Some(budget.take(Purpose::Response, bytes).await);
        self.charge_reply();
        self
    }

    /// Lets the request wait for further memory: its reservation stays, but not as a grant.
    pub(super) fn release_grant(&mut self) {
        if let Some(permit) = &mut self.memory.permit {
            permit.release_grant();
        }
    }

    /// Hands the response's memory reservation to the reply slot, which resizes it to the actual
    /// response and keeps it until the last byte is written.
    pub(super) fn charge_reply(&mut self) {
        if let Some(permit) = self.memory.permit.take() {
            self.reply.charge(permit);
        }
    }
}
