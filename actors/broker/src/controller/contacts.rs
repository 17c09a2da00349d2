//! What was heard of the other nodes, and when.

use std::collections::BTreeMap;
use std::io;

use ottla_metadata::MetadataImage;
use ottla_runtime::monotonic_ms;
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;

/// When each of the others was heard last.
#[derive(Default)]
pub(super) struct Contacts(Mutex<BTreeMap<BrokerId, Contact>>);

#[derive(Clone, Copy, Default)]
pub(super) struct Contact {
    /// When it said something last.
    pub(super) heard_ms: u64,
    /// When its machine said last that nobody listens there.
    pub(super) refused_ms: u64,
    /// When its connection ended, unless there is another.
    pub(super) lost_ms: Option<u64>,
    /// When the metadata here began to say that it has gone, unless it is back.
    pub(super) fenced_ms: Option<u64>,
}

impl Contacts {
    pub(super) fn heard(&self, node: BrokerId) {
        let mut contacts = self.0.lock();
        let contact = contacts.entry(node).or_default();
        (contact.heard_ms, contact.lost_ms) = (monotonic_ms(), None);
    }

    pub(super) fn lost(&self, node: BrokerId) {
        self.0.lock().entry(node).or_default().lost_ms = Some(monotonic_ms());
    }

    pub(super) fn found(&self, node: BrokerId) {
        self.0.lock().entry(node).or_default().lost_ms = None;
    }

    /// The metadata has changed. What it says of a broker settles the loss of its connection.
    pub(super) fn on_image(&self, before: &MetadataImage, after: &MetadataImage) {
        for broker in after.brokers() {
            let Some(was) = before.broker(broker.id) else { continue };
            if (was.epoch, was.fenced) != (broker.epoch, broker.fenced) {
                let mut contacts = self.0.lock();
                let contact = contacts.entry(broker.id).or_default();
                (contact.lost_ms, contact.fenced_ms) = (None, broker.fenced.then(monotonic_ms));
            }
        }
    }

    pub(super) fn failed(&self, node: BrokerId, error: &io::Error) {
        if error.kind() == io::ErrorKind::ConnectionRefused {
            self.0.lock().entry(node).or_default().refused_ms = monotonic_ms();
        }
    }

    /// What is known of one.
    pub(super) fn of(&self, node: BrokerId) -> Contact {
        self.0.lock().get(&node).copied().unwrap_or_default()
    }

    /// Those whose connection ended at most `ms` ago, and who have no other.
    pub(super) fn lost_within(&self, ms: u64) -> Vec<BrokerId> {
        let now_ms = monotonic_ms();
        let is_new = |contact: &Contact| {
            contact.lost_ms.is_some_and(|lost_ms| now_ms.saturating_sub(lost_ms) < ms)
        };
        let contacts = self.0.lock();
        contacts.iter().filter(|(_, contact)| is_new(contact)).map(|(id, _)| *id).collect()
    }
}
