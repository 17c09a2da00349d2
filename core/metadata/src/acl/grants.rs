//! Remembers what the ACLs have allowed one client, so that the cost of its produce and fetch
//! requests does not depend on them.

use std::sync::{Arc, Weak};

use ottla_wire::base::TopicId;

use super::store::Acls;
use super::terms::Operation;
use crate::MetadataImage;

/// The most grants that are remembered. Each has one possible slot.
const SLOTS: usize = 64;

/// An allowed operation on a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The topic.
    pub topic: TopicId,
    /// The operation.
    pub operation: Operation,
}

impl Grant {
    fn slot(self) -> usize {
        usize::from(self.topic.as_bytes()[15] ^ self.operation as u8) % SLOTS
    }
}

/// The recent grants of one principal at one address. Any change of the ACLs voids them all.
#[derive(Debug, Default)]
pub struct GrantCache {
    /// The ACLs behind the grants. No other set can have their address while this exists.
    acls: Weak<Acls>,
    /// Empty until the first grant.
    slots: Vec<Option<Grant>>,
}

impl GrantCache {
    fn is_current(&self, image: &MetadataImage) -> bool {
        std::ptr::eq(self.acls.as_ptr(), Arc::as_ptr(&image.acls))
    }

    /// Whether the ACLs of `image` are known to allow `grant`.
    #[inline]
    #[must_use]
    pub fn contains(&self, image: &MetadataImage, grant: Grant) -> bool {
        self.is_current(image) && self.slots.get(grant.slot()) == Some(&Some(grant))
    }

    /// Records that the ACLs of `image` allow `grant`.
    pub fn insert(&mut self, image: &MetadataImage, grant: Grant) {
        if !self.is_current(image) {
            *self = Self { acls: Arc::downgrade(&image.acls), slots: vec![None; SLOTS] };
        }
        self.slots[grant.slot()] = Some(grant);
    }
}
