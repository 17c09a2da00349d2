//! Pays for a response from the memory budget before it is built.
//!
//! 1. The part that grows with the request is paid before the handler runs. Every row of the
//!    handler table has a [`Cost`].
//! 2. The part that grows with the broker's state is paid by the handler, with
//!    [`Request::reserve`], or by [`Request::fan_out`] as replies arrive. A name that repeats is
//!    described once, so this part never exceeds the state itself.
//! 3. [`Request::respond`] encodes nothing that is not paid for, whatever the handler estimated.
//!
//! A request that must wait in step 1 or 2 keeps only its frame, and starts over once it has the
//! memory. So waiting requests hold nothing unaccounted, and never a grant that another needs.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, HeaderVersion};
use ottla_runtime::{Cores, MemoryBudget, MemoryPermit, Purpose};
use ottla_wire::codec::{self, RequestSize, WireError};

use super::Request;
use crate::protocol::RequestError;

/// Responses up to this size are built without reserving memory.
const SMALL_RESPONSE: usize = 64 * 1024;

/// Request bodies up to this size have too few entries to be worth measuring.
const SMALL_REQUEST: usize = 128;

/// The copies of a name while it is served: in a message to an actor, in the response, and encoded.
const TEXT_COPIES: usize = 3;

/// How the memory needed to serve an API grows with the request.
#[derive(Clone, Copy)]
pub(super) enum Cost {
    /// The response has no entry for each entry of the request.
    Flat,
    /// Each field of the request takes `bytes` bytes, from decoding to the encoded response.
    PerField { measure: fn(&Bytes, i16) -> Result<RequestSize, WireError>, bytes: usize },
    /// The handler alone pays, and its response never waits. For the hot paths, and required for
    /// pipelined requests: a later response may hold the memory until this one is written.
    InHandler,
}

impl Cost {
    /// The cost of a request of type `T` whose fields take `bytes` bytes each.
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
    /// Adds `bytes` to the need. Returns false if the budget cannot cover the total at once.
    pub(super) fn add(&mut self, budget: &Arc<MemoryBudget>, bytes: usize) -> bool {
        self.needed = self.needed.saturating_add(bytes);
        self.covers(budget, self.needed)
    }

    /// Whether `total` bytes are paid for, after taking any that are missing without waiting.
    pub(super) fn covers(&mut self, budget: &Arc<MemoryBudget>, total: usize) -> bool {
        total <= SMALL_RESPONSE
            || self.permit.get_or_insert_with(|| budget.permit()).try_grow(total)
    }
}

impl Request {
    /// Pays the request's [`Cost`] and runs its handler.
    pub(super) fn start(mut self) {
        let entry = self.entry;
        let (measure, per_field) = match entry.cost {
            Cost::PerField { measure, bytes } if self.body.len() > SMALL_REQUEST => {
                (measure, bytes)
            }
            _ => return (entry.handler)(self),
        };
        match measure(&self.body, self.header.version) {
            Ok(size) => {
                let bytes = size.fields.saturating_mul(per_field);
                let bytes = bytes.saturating_add(TEXT_COPIES * size.text_bytes);
                if let Some(request) = self.reserve(bytes) {
                    (entry.handler)(request);
                }
            }
            Err(error) => self.reply.reject(RequestError::Body(self.header.api_key, error)),
        }
    }

    /// Pays for `bytes` more of the response: its wire size, too high if in doubt.
    ///
    /// On `None` the handler must return. It is run again once the memory is available, so it must
    /// not have done anything that cannot be repeated. Must be called on a core.
    ///
    /// ```text
    /// let Some(request) = request.reserve(400 * topics.len()) else { return };
    /// ```
    #[must_use]
    pub(super) fn reserve(mut self, bytes: usize) -> Option<Self> {
        if self.memory.add(&self.node.budget, bytes) {
            return Some(self);
        }
        self.restart_with_memory();
        None
    }

    /// Releases the request's memory, waits for all that it has turned out to need, and starts it
    /// again.
    pub(super) fn restart_with_memory(mut self) {
        let needed = std::mem::take(&mut self.memory).needed;
        actix_rt::spawn(async move {
            // The margin avoids another restart if the broker's state grows meanwhile.
            let bytes = needed.saturating_add(needed / 4);
            let budget = Arc::clone(&self.node.budget);
            self.memory.permit = Some(budget.take(Purpose::Response, bytes).await);
            self.start();
        });
    }

    /// Calls `build` as soon as the memory budget covers a response of about `bytes` bytes. For a
    /// handler that cannot be run twice. Must be called on a core.
    pub(crate) fn with_memory(mut self, bytes: usize, build: impl FnOnce(Self) + 'static) {
        if self.memory.covers(&self.node.budget, bytes) {
            self.charge_reply();
            return build(self);
        }
        actix_rt::spawn(async move { build(self.wait_for_memory(bytes).await) });
    }

    /// Calls `send` on a core once `bytes` bytes are paid for. Callable from any thread.
    pub(super) fn send_with_memory(self, bytes: usize, send: impl FnOnce(Self) + Send + 'static) {
        let cores = Arc::clone(&self.node.cores);
        // If the core has stopped, dropping the request closes its connection.
        cores.run_on(Cores::here().unwrap_or(0), move || {
            actix_rt::spawn(async move { send(self.wait_for_memory(bytes).await) });
        });
    }

    async fn wait_for_memory(mut self, bytes: usize) -> Self {
        if let Some(permit) = &mut self.memory.permit {
            permit.release_grant();
        }
        let budget = Arc::clone(&self.node.budget);
        self.memory.permit = Some(budget.take(Purpose::Response, bytes).await);
        self.charge_reply();
        self
    }

    /// Moves the permit to the reply, which holds the actual size until its last byte is written.
    pub(super) fn charge_reply(&mut self) {
        if let Some(permit) = self.memory.permit.take() {
            self.reply.charge(permit);
        }
    }
}
