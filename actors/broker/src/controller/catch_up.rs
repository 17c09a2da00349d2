//! The read barrier: lets a caller wait until this broker has applied all committed metadata.
//!
//! One query of the quorum leader serves all callers that came before it was sent.

use actix::prelude::*;

use super::encoding::Encoded;
use super::messages::Reply;
use super::{ControllerActor, ControllerError};

/// The callers that wait for the next query.
#[derive(Debug, Default)]
pub(super) struct Readers {
    waiting: Vec<Reply>,
    is_querying: bool,
}

impl ControllerActor {
    pub(super) fn catch_up(&mut self, reply: Reply, ctx: &mut Context<Self>) {
        self.readers.waiting.push(reply);
        self.query_leader(ctx);
    }

    fn query_leader(&mut self, ctx: &mut Context<Self>) {
        let Some(consensus) = &self.consensus else { return self.readers.waiting.clear() };
        if self.readers.is_querying || self.readers.waiting.is_empty() {
            return;
        }
        self.readers.is_querying = true;
        let callers = std::mem::take(&mut self.readers.waiting);
        ctx.spawn(consensus.read_barrier().into_actor(self).map(|offset, controller, ctx| {
            for reply in callers {
                match offset {
                    Some(offset) => {
                        controller.images.reply_after(offset, Some(reply), Encoded::default());
                    }
                    None => drop(reply.send(Err(ControllerError::Unavailable))),
                }
            }
            controller.readers.is_querying = false;
            controller.query_leader(ctx);
        }));
    }
}
