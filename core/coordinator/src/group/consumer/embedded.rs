//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup.
//!
//! ```text
//! subscription  i16 version, topics, user data, owned partitions (1+), generation (2+), rack (3+)
//! assignment    i16 version, partitions, user data
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::fields::Writer;

use super::kind::{Classic, Consumer, Details, Subscription};
use crate::group::modern::{Member, Partition, Reader, by_topic, read_nullable_text, read_text};
use crate::group::{Cluster, RecordError};

/// What a classic member says in its subscription.
pub(super) struct Joined {
    pub(super) details: Details,
    pub(super) owned: BTreeSet<Partition>,
    pub(super) rack: Option<Arc<str>>,
}

pub(super) fn read_subscription(
    classic: Classic,
    cluster: &dyn Cluster,
) -> Result<Joined, RecordError> {
    let metadata = &classic.protocols.first().ok_or(RecordError::Truncated)?.metadata;
    let from = &mut Reader::classic(metadata);
    let version = from.i16()?;
    let topics = Arc::new(from.list(read_text)?.into_iter().collect());
    let user_data = from.count()?;
    from.take(user_data)?;
    // Some clients write version 1 without its field.
    let has_owned = version >= 1 && from.remaining() > 0;
    let owned = if has_owned { read_partitions(from, cluster)? } else { BTreeSet::new() };
    let rack = if version >= 3 { from.i32().and_then(|_| read_nullable_text(from))? } else { None };
    let subscription = Subscription { topics, pattern: None };
    let details = Details { subscription, assignor: None, classic: Some(classic) };
    Ok(Joined { details, owned, rack: rack.filter(|rack| !rack.trim().is_empty()) })
}

/// Returns the partitions of an assignment, and whether it has user data.
pub(super) fn read_assignment(
    bytes: &[u8],
    cluster: &dyn Cluster,
) -> Result<(BTreeSet<Partition>, bool), RecordError> {
    if bytes.is_empty() {
        return Ok((BTreeSet::new(), false));
    }
    let from = &mut Reader::classic(bytes);
    from.i16()?;
    Ok((read_partitions(from, cluster)?, from.count()? > 0))
}

/// Leaves out partitions that do not exist.
fn read_partitions(
    from: &mut Reader<'_>,
    cluster: &dyn Cluster,
) -> Result<BTreeSet<Partition>, RecordError> {
    let mut partitions = BTreeSet::new();
    for _ in 0..from.count()? {
        let (name, indexes) = (read_text(from)?, from.list(Reader::i32)?);
        let Some(topic) = cluster.topic(&name) else { continue };
        let existing = indexes.into_iter().filter(|index| (0..topic.partitions).contains(index));
        partitions.extend(existing.map(|index| (topic.id, index)));
    }
    Ok(partitions)
}

/// Writes version 0, which every client reads and to which no later version has added a field.
pub(super) fn write_assignment(member: &Member<Consumer>, cluster: &dyn Cluster) -> Bytes {
    let topics = by_topic(member.current.assigned.keys()).into_iter();
    let named = topics.filter_map(|(id, indexes)| Some((cluster.topic_by_id(id)?.name, indexes)));
    let mut out = Writer::classic();
    out.i16(0);
    out.list(&named.collect::<Vec<_>>(), |out, (name, indexes)| {
        out.string(name);
        out.list(indexes, |out, index| out.i32(*index));
    });
    out.bytes(&[]);
    out.into()
}
