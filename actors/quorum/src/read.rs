//! Reads: waiting until this node has the metadata that the leader had at some moment.

use std::sync::Arc;
use std::time::Duration;

use ottla_wire::base::Offset;

use super::members::Members;
use super::state_machine::LatestImage;
use super::types::Raft;
use super::view::{Metrics, View};
use super::wire::{QuorumStatus, Request};

/// How long a read waits for the leader's entries. The leader may never commit them, and if it was
/// deposed, this node may not hear of that.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Reader {
    pub(super) raft: Raft,
    pub(super) view: Arc<View>,
    pub(super) members: Members,
    pub(super) latest: LatestImage,
}

impl Reader {
    /// The status of the quorum according to its leader; `None` if there is no working leader.
    pub(super) async fn status(&self) -> Option<QuorumStatus> {
        let leader = self.view.leader()?.id;
        if leader == self.view.me {
            return self.members.local_status();
        }
        let status: QuorumStatus = self.view.call(leader, &Request::Status).await.ok()?;
        (status.leader >= 0).then_some(status)
    }

    /// Waits until this node has applied all entries that were committed `age_ms` ago, and returns
    /// the offset of an image that includes them.
    pub(super) async fn barrier(&self, age_ms: u64) -> Option<Offset> {
        let term = self.view.metrics(|it| it.current_term);
        let index = self.status().await?.read_index(age_ms)?;
        let has_applied = |it: &Metrics| it.last_applied.is_some_and(|id| id.index >= index);
        let is_over = |it: &Metrics| has_applied(it) || it.current_term != term;
        let wait = self.raft.wait(Some(READ_TIMEOUT));
        let metrics = wait.metrics(is_over, "the leader's log is applied").await.ok()?;
        has_applied(&metrics).then(|| self.image_offset(Offset(index.cast_signed())))
    }

    /// Waits until the committed entry at `offset` is applied.
    pub(super) async fn applied(&self, offset: Offset) -> Option<Offset> {
        let (wait, index) = (self.raft.wait(None), u64::try_from(offset.0).ok());
        wait.applied_index_at_least(index, "a committed entry is applied").await.ok()?;
        Some(self.image_offset(offset))
    }

    /// The offset that this node's images must reach to include the applied entry at `offset`. An
    /// entry without records makes no image.
    fn image_offset(&self, offset: Offset) -> Offset {
        offset.min(self.latest.get().offset())
    }
}
