//! Kafka's `ConsumerGroupMemberMetadataValue` and `ConsumerGroupCurrentMemberAssignmentValue`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::fields::Writer;

use super::kind::{Classic, Details, Subscription};
use crate::group::RecordError;
use crate::group::modern::{
    Current, MemberState, Partition, Profile, Reader, by_topic, read_nullable_text, read_text,
};
use crate::group::state::Protocol;

pub(super) fn write_member(profile: &Profile<Details>, out: &mut Writer) {
    let Details { subscription, assignor, classic } = &profile.details;
    out.nullable_string(profile.instance_id.as_deref());
    out.nullable_string(profile.rack_id.as_deref());
    out.string(&profile.client_id);
    out.string(&profile.client_host);
    out.length(subscription.topics.len());
    subscription.topics.iter().for_each(|topic| out.string(topic));
    out.string(subscription.pattern.as_deref().unwrap_or_default());
    out.i32(profile.rebalance_timeout_ms);
    out.nullable_string(assignor.as_deref());
    // The null must be written: without the tag, Kafka takes the member for a classic one.
    let mut field = Writer::default();
    field.bool(classic.is_some());
    if let Some(classic) = classic {
        field.i32(classic.session_timeout_ms);
        field.list(&classic.protocols, |out, protocol| {
            out.string(&protocol.name);
            out.bytes(&protocol.metadata);
            out.no_tagged();
        });
        field.no_tagged();
    }
    out.tagged(vec![(0, field)]);
}

pub(super) fn read_member(from: &mut Reader<'_>) -> Result<Profile<Details>, RecordError> {
    let (instance_id, rack_id) = (read_nullable_text(from)?, read_nullable_text(from)?);
    let (client_id, client_host) = (read_text(from)?, read_text(from)?);
    let subscription = Subscription {
        topics: Arc::new(from.list(read_text)?.into_iter().collect()),
        pattern: read_nullable_text(from)?.filter(|pattern| !pattern.is_empty()),
    };
    let rebalance_timeout_ms = from.i32()?;
    let mut details = Details { subscription, assignor: read_nullable_text(from)?, classic: None };
    from.tagged(|tag, field| {
        if tag == 0 && field.bool()? {
            let (session_timeout_ms, protocols) = (field.i32()?, field.list(read_protocol)?);
            details.classic = Some(Classic { session_timeout_ms, protocols });
        }
        Ok(())
    })?;
    Ok(Profile { instance_id, rack_id, client_id, client_host, rebalance_timeout_ms, details })
}

fn read_protocol(from: &mut Reader<'_>) -> Result<Protocol, RecordError> {
    let (name, length) = (read_text(from)?, from.count()?);
    let metadata = Bytes::copy_from_slice(from.take(length)?);
    from.no_tagged()?;
    Ok(Protocol { name, metadata })
}

pub(super) fn write_current(current: &Current<Partition>, out: &mut Writer) {
    out.i32(current.epoch);
    out.i32(current.previous_epoch);
    out.i8(current.state as i8);
    for partitions in [&current.assigned, &current.revoking] {
        out.list(&by_topic(partitions.keys()), |out, (topic, indexes)| {
            let mut epochs = Writer::default();
            epochs.list(indexes, |out, index| out.i32(partitions[&(*topic, *index)]));
            out.uuid(*topic);
            out.list(indexes, |out, index| out.i32(*index));
            out.tagged(vec![(0, epochs)]);
        });
    }
    out.no_tagged();
}

pub(super) fn read_current(from: &mut Reader<'_>) -> Result<Current<Partition>, RecordError> {
    let epoch = from.i32()?;
    Ok(Current {
        epoch,
        previous_epoch: from.i32()?,
        state: MemberState::from_code(from.i8()?),
        assigned: read_with_epochs(from, epoch.max(0))?,
        revoking: read_with_epochs(from, epoch.max(0))?,
    })
}

/// Records from before Kafka 4.3 have no assignment epochs, and get `default`.
fn read_with_epochs(
    from: &mut Reader<'_>,
    default: i32,
) -> Result<BTreeMap<Partition, i32>, RecordError> {
    let mut partitions = BTreeMap::new();
    for _ in 0..from.count()? {
        let (topic, indexes, mut epochs) = (from.uuid()?, from.list(Reader::i32)?, None);
        from.tagged(|tag, field| {
            if tag == 0 {
                epochs = field.nullable_array(Reader::i32)?;
            }
            Ok(())
        })?;
        let epochs = epochs.into_iter().flatten().chain(std::iter::repeat(default));
        partitions.extend(indexes.into_iter().map(|index| (topic, index)).zip(epochs));
    }
    Ok(partitions)
}
