//! A connection's part in a SASL login: it executes the verdicts of its `ConnectionLogin`, and
//! bounds the time and memory that a peer gets before it has logged in.

use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use ottla_runtime::{MemoryPermit, RequestTicket, run_later, sleep};

use super::{CloseReason, Connection};
use crate::login::{Completed, LOGIN_TIMEOUT, Verdict};
use crate::protocol::Segment;
use crate::protocol::frames::FrameError;

impl Connection {
    /// Applies the limits for a peer that must log in and has not yet.
    pub(super) fn await_login(&mut self, ctx: &mut Context<Self>) {
        let Some(limit) = self.login.as_ref().and_then(|it| it.session.max_request_bytes()) else {
            return;
        };
        self.intake.restrict(Some(limit));
        run_later(ctx, LOGIN_TIMEOUT, |connection, ctx| {
            if connection.login.as_ref().is_some_and(|login| !login.session.has_logged_in()) {
                let cause = format!("no login within {} seconds", LOGIN_TIMEOUT.as_secs());
                connection.close.get_or_insert(CloseReason::Login(cause));
                ctx.stop();
            }
        });
    }

    /// Returns `memory` if `frame` goes to the dispatcher. Otherwise the login has handled it.
    #[inline]
    pub(super) fn pass_login(
        &mut self,
        frame: &Bytes,
        memory: MemoryPermit,
    ) -> Option<MemoryPermit> {
        let Some(login) = &mut self.login else { return Some(memory) };
        match login.on_frame(frame) {
            Verdict::Serve => return Some(memory),
            Verdict::Respond { key, response, completed } => {
                if let Some(Completed { principal, client_id, credential }) = completed {
                    let is_renewal = self.info.has_authenticated();
                    let is_same = self.info.authenticate(&principal);
                    assert!(is_same, "a session keeps its user, and nothing else sets one");
                    *self.info.stored_login.lock() = credential;
                    let peer = self.info.peer;
                    tracing::debug!(%peer, %principal, is_renewal, "authenticated");
                    self.dispatcher.on_login(&self.info, client_id.as_deref());
                }
                self.intake.restrict(login.session.max_request_bytes());
                self.login.take_if(|login| login.session.is_permanent());
                self.outbox
                    .open(key, RequestTicket::new(memory))
                    .send(vec![Segment::Bytes(response)]);
            }
            Verdict::Close { key, response, cause } => {
                // The delay slows a client that retries at once, and costs only a timer.
                let delay = Duration::from_millis(login.session.config().failure_delay_ms);
                self.barrier = Some(self.outbox.next_number());
                let reply = self.outbox.open(key, RequestTicket::new(memory));
                (self.draining, self.close) = (true, Some(CloseReason::Login(cause)));
                ottla_runtime::spawn(async move {
                    sleep(delay).await;
                    match response.is_empty() {
                        true => reply.none(),
                        false => reply.send(vec![Segment::Bytes(response)]),
                    }
                });
            }
        }
        None
    }

    pub(super) fn frame_error(&self, error: FrameError) -> CloseReason {
        if !self.intake.is_restriction(error) {
            return CloseReason::Frame(error);
        }
        let cause = "a request before the login is too long: see sasl.server.max.receive.size";
        CloseReason::Login(cause.to_owned())
    }

    /// Logs the end of a connection whose peer failed to log in, and returns whether that is so.
    pub(super) fn log_failed_login(&self) -> bool {
        let (Some(login), Some(reason)) = (&self.login, &self.close) else { return false };
        let peer = self.info.peer;
        match (login.session.pending_failure(), reason) {
            (Some(failure), _) => login.log_failure(peer, failure),
            (None, CloseReason::Login(_)) => login.log_failure(peer, reason),
            _ if reason.is_routine() || login.session.has_logged_in() => return false,
            _ => login.log_failure(peer, reason),
        }
        true
    }
}
