//! Detects that a leader's own log has lost records, before a follower truncates its copy of them.

use ottla_wire::base::BrokerId;

use super::error::PartitionError;
use super::machine::{IsrProposal, Output, PartitionMachine, ReadRequest};

impl<A, W> PartitionMachine<A, W> {
    /// Checks a follower's fetch for records of the current epoch beyond the log end offset. Only
    /// this leader can have written those, so its log has lost them: it stops accepting appends and
    /// proposes an empty ISR, which the controller takes as its resignation.
    ///
    /// # Errors
    /// When this or an earlier fetch was ahead. The follower must not be told to truncate.
    pub fn check_follower_not_ahead(
        &mut self,
        follower: BrokerId,
        request: &ReadRequest,
        out: &mut Vec<Output<A, W>>,
    ) -> Result<(), PartitionError> {
        let leader_epoch = self.leadership.epoch;
        let is_ahead = request.fetch_offset > self.bounds.log_end
            && request.last_fetched_epoch == leader_epoch
            && request.current_leader_epoch == leader_epoch
            && follower != self.local
            && self.leadership.replicas.contains(&follower)
            && self.serves();
        let Some(leading) = self.role.leading() else { return Ok(()) };
        leading.has_resigned |= is_ahead;
        if !leading.has_resigned {
            return Ok(());
        }
        if !leading.has_pending_isr_change() {
            leading.set_pending_isr_change(Some(Vec::new()));
            let (from, to) = (self.leadership.isr.clone(), Vec::new());
            out.push(Output::ProposeIsr(IsrProposal {
                leader_epoch,
                from,
                to,
                joining_epoch: None,
            }));
        }
        Err(PartitionError::LEADER_UNKNOWN)
    }
}
