//! Producer ids, handed out from blocks that the controller allocates (KIP-730).

use ottla_wire::base::ProducerId;
use tokio::sync::Mutex;

use super::{ControllerError, ControllerHandle};

/// The current block of producer ids.
#[derive(Debug, Default)]
pub struct ProducerIds(Mutex<Block>);

#[derive(Debug, Default)]
struct Block {
    next: i64,
    end: i64,
}

impl ProducerIds {
    /// Returns a unique producer id; requests a new block from the controller when the current one
    /// is exhausted or below `min`.
    ///
    /// # Errors
    /// The controller did not allocate a block.
    pub(crate) async fn next(
        &self,
        controller: &ControllerHandle,
        min: ProducerId,
    ) -> Result<ProducerId, ControllerError> {
        let mut block = self.0.lock().await;
        if block.next >= block.end || block.next < min.0 {
            let fresh = controller.allocate_producer_ids().await?;
            *block = Block { next: fresh.first.0, end: fresh.first.0.saturating_add(fresh.count) };
        }
        let id = block.next;
        block.next += 1;
        Ok(ProducerId(id))
    }
}
