//! Compares a segment's transaction index with the segment's batches.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_wire::base::{Offset, ProducerId};
use ottla_wire::record::{BatchHeader, Marker};

use crate::partition::AbortedTxn;

/// The comparison of one index, which is given the batches in order.
#[derive(Default)]
pub(super) struct AbortedCheck {
    /// The entries whose markers are still to come.
    entries: VecDeque<AbortedTxn>,
    /// The producers that the entries name.
    producers: BTreeMap<ProducerId, Seen>,
    /// The producers with records since their last marker, whose abort must have an entry.
    with_records: BTreeSet<ProducerId>,
    is_wrong: bool,
}

/// A producer's last marker, and its first batch after that.
#[derive(Default)]
struct Seen {
    marker: Option<Offset>,
    first: Option<Offset>,
}

impl AbortedCheck {
    /// Starts with the content of the index. Entries from `appended_from` on are left out.
    pub(super) fn new(index: &[u8], appended_from: Offset) -> Self {
        let (entries, _) = index.as_chunks::<{ AbortedTxn::SIZE }>();
        let decoded = entries.iter().map(|entry| AbortedTxn::decode(entry));
        let Some(mut entries) = decoded.collect::<Option<VecDeque<_>>>() else {
            return Self { is_wrong: true, ..Self::default() };
        };
        while entries.pop_back_if(|it| it.last_offset >= appended_from).is_some() {}
        let producers = entries.iter().map(|it| (it.producer_id, Seen::default())).collect();
        Self { entries, producers, ..Self::default() }
    }

    pub(super) fn visit(&mut self, header: &BatchHeader, marker: Option<Marker>) {
        if header.is_control() {
            let had_records = self.with_records.remove(&header.producer_id);
            let is_listed =
                self.entries.front().is_some_and(|it| it.last_offset == header.base_offset);
            self.is_wrong |= match marker {
                Some(marker) if marker.commit => is_listed,
                Some(_) => had_records && !is_listed,
                None => false,
            };
        } else if header.is_transactional() && header.records_count > 0 {
            self.with_records.insert(header.producer_id);
        }
        let Some(seen) = self.producers.get_mut(&header.producer_id) else { return };
        let offset = header.base_offset;
        if header.is_control() {
            if let Some(entry) = self.entries.pop_front_if(|it| it.last_offset == offset) {
                self.is_wrong |= entry.producer_id != header.producer_id
                    || Some(entry.first_offset) <= seen.marker
                    || seen.first.is_some_and(|first| first < entry.first_offset)
                    || entry.last_stable_offset > header.next_offset();
            }
            *seen = Seen { marker: Some(offset), first: None };
        } else if header.is_transactional() {
            seen.first.get_or_insert(offset);
        }
    }

    /// Whether every entry fits its transaction, once all batches have been visited.
    pub(super) fn matches(&self) -> bool {
        !self.is_wrong && self.entries.is_empty()
    }
}
