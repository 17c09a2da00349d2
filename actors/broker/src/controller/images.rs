//! Hands committed images to the replica manager, and holds each response until the manager has
//! applied the image that it is about.
//!
//! The manager gets one image at a time. While it is busy, the changes are merged into one delta,
//! so a broker that is behind neither keeps nor applies every image.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_metadata::{ImageDelta, MetadataImage};
use ottla_runtime::ReplyPort;
use ottla_wire::base::Offset;

use super::commands::Command;
use super::encoding::Encoded;
use super::messages::{ApplyImage, ImageApplied, Reply};
use super::submission::Submission;
use super::{BrokerRequest, ControllerActor};

/// The pause before an image is sent to a replica manager that is restarting.
const APPLY_RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// The changes that the replica manager has not been sent yet.
#[derive(Debug, Default)]
enum Unsent {
    #[default]
    Nothing,
    Delta(ImageDelta),
    /// Anything may have changed.
    Unknown,
}

/// How far this broker has applied the metadata.
#[derive(Debug, Default)]
pub(super) struct Images {
    /// The last image that was published.
    pub(super) latest: Arc<MetadataImage>,
    unsent: Unsent,
    is_applying: bool,
    /// The offset of the last image that the replica manager has applied.
    applied: Option<Offset>,
    responses: BTreeMap<Offset, Vec<(Reply, Encoded)>>,
}

impl Images {
    /// Sends `response` once the image at `offset` is applied.
    pub(super) fn reply_after(&mut self, offset: Offset, reply: Option<Reply>, response: Encoded) {
        self.responses.entry(offset).or_default().extend(reply.map(|reply| (reply, response)));
        self.send_due_responses();
    }

    fn send_due_responses(&mut self) {
        while let Some(first) = self.responses.first_entry()
            && Some(*first.key()) <= self.applied
        {
            for (reply, response) in first.remove() {
                // The change is committed even if its sender has given up.
                drop(reply.send(Ok(response)));
            }
        }
    }
}

impl ControllerActor {
    /// Publishes an image, and has the replica manager apply it.
    pub(super) fn publish_image(
        &mut self,
        image: Arc<MetadataImage>,
        delta: Option<ImageDelta>,
        ctx: &mut Context<Self>,
    ) {
        (self.context.publish)(Arc::clone(&image));
        self.images.latest = image;
        match (&mut self.images.unsent, delta) {
            (Unsent::Delta(earlier), Some(delta)) => earlier.extend(delta),
            (unsent @ Unsent::Nothing, Some(delta)) => *unsent = Unsent::Delta(delta),
            (unsent, _) => *unsent = Unsent::Unknown,
        }
        if !self.images.is_applying {
            self.apply_latest(ctx);
        }
    }

    fn apply_latest(&mut self, ctx: &mut Context<Self>) {
        self.images.is_applying = false;
        let delta = match std::mem::take(&mut self.images.unsent) {
            Unsent::Nothing => return,
            Unsent::Delta(delta) => Some(delta),
            Unsent::Unknown => None,
        };
        self.images.is_applying = true;
        let image = Arc::clone(&self.images.latest);
        let (offset, (done, applied)) = (image.offset(), ReplyPort::oneshot());
        (self.context.replicas)(ApplyImage { image, delta, done });
        ctx.spawn(applied.into_actor(self).map(move |applied, controller, ctx| match applied {
            Some(applied) => controller.on_applied(offset, applied, ctx),
            // The manager has died, and nobody knows how far it got.
            None => {
                controller.images.unsent = Unsent::Unknown;
                ctx.run_later(APPLY_RETRY_BACKOFF, Self::apply_latest);
            }
        }));
    }

    fn on_applied(&mut self, offset: Offset, applied: ImageApplied, ctx: &mut Context<Self>) {
        self.images.applied = Some(offset);
        self.images.send_due_responses();
        if !applied.directories.is_empty() {
            let request = BrokerRequest::AssignDirectories(applied.directories);
            self.admit(Submission::new(Command::Broker(request), None), ctx);
        }
        self.apply_latest(ctx);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_response_waits_until_its_image_is_applied_even_if_that_is_the_first() {
        let mut images = Images::default();
        let [mut first, mut second] = [0, 1].map(|offset| {
            let (reply, response) = oneshot::channel();
            images.reply_after(Offset(offset), Some(reply), Encoded::default());
            response
        });
        assert!(first.try_recv().is_err());
        images.applied = Some(Offset(0));
        images.send_due_responses();
        assert!(first.try_recv().is_ok() && second.try_recv().is_err());
    }
}
