//! Metrics of tiered storage.

use std::fmt;

use super::{NONE, Page};
use crate::partition::TierView;

impl Page<'_> {
    pub(super) fn tier(&mut self, view: &TierView) -> fmt::Result {
        if view.usage.is_empty() && view.read_bytes == 0 && view.read_errors == 0 {
            return Ok(());
        }
        let topics = || view.usage.iter().map(|it| ([("topic", &*it.topic)], it));
        self.gauges(
            "ottla_tiered_local_bytes",
            "Bytes on local disks, in the tiered partitions that this broker leads.",
            topics().map(|(labels, it)| (labels, it.local_bytes)),
        )?;
        self.gauges(
            "ottla_tiered_remote_bytes",
            "Bytes in the bucket, in the tiered partitions that this broker leads.",
            topics().map(|(labels, it)| (labels, it.remote_bytes)),
        )?;
        self.gauges(
            "ottla_tiered_pending_bytes",
            "Bytes of closed segments that are not yet in the bucket.",
            topics().map(|(labels, it)| (labels, it.pending_bytes)),
        )?;
        self.counters(
            "ottla_tiered_read_bytes",
            "Record bytes downloaded from tiered storage.",
            [(NONE, view.read_bytes)],
        )?;
        self.counters(
            "ottla_tiered_read_errors",
            "Failed reads from tiered storage.",
            [(NONE, view.read_errors)],
        )
    }
}
