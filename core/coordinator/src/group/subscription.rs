//! Parses the subscribed topics, the only part of the consumer protocol that the broker reads.

use bytes::{Buf, Bytes};
use ottla_wire::base::TopicName;

/// The topics of a `ConsumerProtocolSubscription`: a version, then an array of names; what follows
/// differs by version and is not needed here. `None` if it does not parse.
pub(super) fn topics(metadata: &Bytes) -> Option<Vec<TopicName>> {
    let mut rest: &[u8] = metadata;
    rest.try_get_i16().ok()?;
    let count = usize::try_from(rest.try_get_i32().ok()?).ok()?;
    // Each name takes at least two bytes, which bounds the allocation.
    let mut topics = Vec::with_capacity(count.min(rest.len() / 2));
    for _ in 0..count {
        let length = usize::try_from(rest.try_get_i16().ok()?).ok()?;
        let (name, after) = rest.split_at_checked(length)?;
        topics.push(TopicName::from(std::str::from_utf8(name).ok()?));
        rest = after;
    }
    Some(topics)
}
