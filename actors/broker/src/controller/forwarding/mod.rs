//! Forwards commands to the active controller, which decides for all nodes.
//!
//! A node has two lanes: one for its own commands, and one for those of its clients. Each has its
//! own connection and one batch in flight, so a backlog of clients delays neither the node's ISR
//! changes nor its reads.
//!
//! A batch is sent again until it has a response, and that has one effect:
//!
//! - An attempt names the controller's epoch, and has a number. A controller ignores the attempts
//!   of other epochs, and those that a later one has overtaken.
//! - A controller that has decided the batch responds with the outcome of that decision.
//! - The entry that carries out the commands of clients has a [`ottla_metadata::Receipt`] with
//!   their responses. A later controller that finds it responds with those, and decides nothing. A
//!   node's own commands are safe to repeat there.

mod receiver;
mod sender;
mod wire;

#[cfg(test)]
mod tests;

pub(super) use receiver::{DecidedBatch, ForwardedBatch, ReceivedBatch, Senders};
pub(super) use sender::Lanes;
pub(super) use wire::{Lane, is_forwarded};
