//! Tells the log who leads from now on, and who is in sync: one line of each for an entry of the
//! metadata log, however many partitions it is about.

use ottla_metadata::{ImageDelta, MetadataImage, PartitionImage};
use ottla_wire::base::BrokerId;

use crate::capped_list::CappedList;

/// Says what has changed from one image to the next. The node that leads the quorum says it for
/// all; on the others it is routine.
pub(super) fn tell(before: &MetadataImage, after: &MetadataImage, delta: &ImageDelta, leads: bool) {
    let (leaders, in_sync) = changes(before, after, delta);
    if let Some(partitions) = leaders.text() {
        match leads {
            true => tracing::info!(partitions, "partition leader changed"),
            false => tracing::debug!(partitions, "partition leader changed"),
        }
    }
    if let Some(partitions) = in_sync.text() {
        match leads {
            true => tracing::info!(partitions, "ISR changed"),
            false => tracing::debug!(partitions, "ISR changed"),
        }
    }
}

fn changes(
    before: &MetadataImage,
    after: &MetadataImage,
    delta: &ImageDelta,
) -> (CappedList, CappedList) {
    let (mut leaders, mut in_sync) = (CappedList::default(), CappedList::default());
    for (topic, indexes) in &delta.changed_partitions {
        let is_same = |new: &PartitionImage, old: &PartitionImage| {
            let (mut new, mut old) = (new.isr.clone(), old.isr.clone());
            new.sort_unstable();
            old.sort_unstable();
            new == old
        };
        for index in indexes {
            let old = before.partition(topic, *index);
            let Some((old, new)) = old.zip(after.partition(topic, *index)) else { continue };
            if old.leader != new.leader {
                leaders.add(|| format!("{topic}-{index}={}", leader(new.leader)));
            }
            if !is_same(new, old) {
                let ids: Vec<_> = new.isr.iter().map(ToString::to_string).collect();
                in_sync.add(|| format!("{topic}-{index}=[{}]", ids.join(",")));
            }
        }
    }
    (leaders, in_sync)
}

fn leader(id: BrokerId) -> String {
    if id.0 < 0 { "none".to_owned() } else { id.to_string() }
}
