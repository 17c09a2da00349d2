//! The three ways to send a message to an actor; nothing else in the crate calls actix's send
//! methods.
//!
//! | form | bound | use |
//! |---|---|---|
//! | [`tell`] | none: the message is always queued | control, few and small |
//! | [`offer`] | the mailbox, through one long-lived address | data whose memory is reserved |
//! | [`ask`] | the caller waits | reads and control that need the result |
//!
//! Every clone of an `Addr` adds a mailbox slot, so keep one in an `Arc` and never clone it per
//! request.

use actix::dev::ToEnvelope;
use actix::prelude::SendError;
use actix::{Actor, Addr, Handler, MailboxError, Message, Recipient};

/// Why an offered message was not queued; holds the message.
#[derive(Debug)]
pub enum OfferError<M> {
    /// The mailbox is full: the memory budget has admitted more messages than the mailbox has
    /// capacity for.
    Full(M),
    /// The actor has stopped: look up its address again.
    Closed(M),
}

impl<M> OfferError<M> {}

impl<M> From<SendError<M>> for OfferError<M> {
    fn from(error: SendError<M>) -> Self {
        match error {
            SendError::Full(message) => Self::Full(message),
            SendError::Closed(message) => Self::Closed(message),
        }
    }
}

/// Queues a control message regardless of mailbox capacity. A message to a dead actor is dropped,
/// which completes any reply port inside it.
#[expect(clippy::disallowed_methods, reason = "the one caller of do_send")]
pub fn tell<A, M>(to: &Addr<A>, message: M)
where
    A: Actor + Handler<M>,
    A::Context: ToEnvelope<A, M>,
    M: Message + Send + 'static,
    M::Result: Send,
{
    to.do_send(message);
}

/// Like [`tell`], but to an actix `Recipient` instead of an `Addr`.
#[expect(clippy::disallowed_methods, reason = "the one caller of do_send")]
pub fn tell_to<M>(to: &Recipient<M>, message: M)
where
    M: Message + Send + 'static,
    M::Result: Send,
{
    to.do_send(message);
}

/// Queues a data message if the mailbox has capacity.
///
/// # Errors
/// Returns the message if the mailbox is full or the actor has stopped.
pub fn offer<A, M>(to: &Addr<A>, message: M) -> Result<(), OfferError<M>>
where
    A: Actor + Handler<M>,
    A::Context: ToEnvelope<A, M>,
    M: Message + Send + 'static,
    M::Result: Send,
{
    to.try_send(message).map_err(OfferError::from)
}

/// Like [`offer`], but to an actix `Recipient` instead of an `Addr`.
///
/// # Errors
/// Returns the message if the mailbox is full or the actor has stopped.
pub fn offer_to<M>(to: &Recipient<M>, message: M) -> Result<(), OfferError<M>>
where
    M: Message + Send + 'static,
    M::Result: Send,
{
    to.try_send(message).map_err(OfferError::from)
}

/// Sends a message and awaits its result. Dropping the future may cancel the message, so do not use
/// this for anything that must happen.
///
/// # Errors
/// The actor died or stopped before replying.
pub async fn ask<A, M>(to: &Addr<A>, message: M) -> Result<M::Result, MailboxError>
where
    A: Actor + Handler<M>,
    A::Context: ToEnvelope<A, M>,
    M: Message + Send + 'static,
    M::Result: Send,
{
    to.send(message).await
}
