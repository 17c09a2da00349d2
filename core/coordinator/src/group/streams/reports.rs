//! How far the local state of a member's tasks has come, as the member reports it.
//!
//! A restarted instance gets back the tasks whose state it has. As in Kafka, reports are not
//! stored: members repeat them to a new coordinator.

use kafka_protocol::messages::StreamsGroupHeartbeatRequest;
use kafka_protocol::messages::streams_group_describe_response::TaskOffset;
use kafka_protocol::messages::streams_group_heartbeat_request as request;

use crate::group::MemberMemory;
use crate::group::coordinator::wire_string;
use crate::group::member_memory::Reservation;

/// A member's last report. Each offset is the sum over a task's changelogs.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) offsets: Vec<TaskOffset>,
    pub(super) end_offsets: Vec<TaskOffset>,
    reservation: Reservation,
}

impl Report {
    /// Takes the lists that a heartbeat has. A report is only a hint, so it is dropped if memory is
    /// short.
    pub(super) fn update(&mut self, beat: &StreamsGroupHeartbeatRequest, memory: &MemberMemory) {
        if let Some(offsets) = &beat.task_offsets {
            self.offsets = offsets.iter().map(copy).collect();
        }
        if let Some(offsets) = &beat.task_end_offsets {
            self.end_offsets = offsets.iter().map(copy).collect();
        }
        let all = self.offsets.iter().chain(&self.end_offsets);
        let bytes = all.map(|it| size_of_val(it) + it.subtopology_id.len()).sum();
        if memory.allows(self.reservation.bytes(), bytes) {
            self.reservation = memory.reserve(bytes);
        } else {
            *self = Self::default();
        }
    }
}

fn copy(reported: &request::TaskOffset) -> TaskOffset {
    TaskOffset::default()
        .with_subtopology_id(wire_string(&reported.subtopology_id))
        .with_partition(reported.partition)
        .with_offset(reported.offset)
}
