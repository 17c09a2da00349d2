//! The invariants of a log's offsets and segments.

use ottla_wire::base::is_validating;

use super::Log;

impl Log {
    /// Checks the state, in debug builds and in the simulator. Reads no file.
    pub(crate) fn validate(&self) {
        if !is_validating() {
            return;
        }
        self.check_offsets();
        let (name, first, active) = (&self.partition, self.first_base_offset(), &self.active);
        assert!(first <= self.log_start, "{name}: starts before its first segment at {first}");
        let bounds = self.base_offsets().chain([self.next_offset]);
        assert!(bounds.is_sorted(), "{name}: segments are unordered or beyond the log end offset");
        for segment in self.closed.iter().chain([active]) {
            let ranges = segment.corruptions();
            let positions = ranges.iter().flat_map(|range| [range.position, range.end]);
            assert!(positions.chain([segment.size()]).is_sorted(), "{name}: misplaced {ranges:?}");
        }
        let replaced = self.replacing.as_ref().map(|range| range.end);
        assert!(replaced <= Some(active.base_offset()), "{name}: the active segment is replaced");
        let is_gap_last = self.lost_tail_start().is_none() || active.size() == 0;
        assert!(is_gap_last, "{name}: records follow a lost tail");
    }
}
