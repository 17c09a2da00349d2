//! Pauses the writes of all partitions while the brokers record a restore point.
//!
//! A partition actor that meets the closed gate with a write handles no message until it opens, so
//! the gate never changes their order. The gate also knows whether the cluster has lost its bucket.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use actix::Context;
use arc_swap::ArcSwap;
use ottla_metadata::{BucketFence, MetadataImage};
use ottla_runtime::pause_until;
use ottla_wire::base::Bug;
use tokio::sync::Notify;

use super::PartitionActor;

/// The gate of one broker.
#[derive(Default)]
pub(crate) struct WriteGate {
    /// The number of [`ClosedGate`]s.
    closers: AtomicUsize,
    opened: Notify,
    /// The metadata, on a broker with a bucket.
    pub(super) image: OnceLock<Arc<ArcSwap<MetadataImage>>>,
}

/// Keeps the gate closed until it is dropped.
pub(crate) struct ClosedGate(Arc<WriteGate>);

impl WriteGate {
    pub(crate) fn close(self: &Arc<Self>) -> ClosedGate {
        self.closers.fetch_add(1, Ordering::SeqCst);
        ClosedGate(Arc::clone(self))
    }

    /// Why the records of clients are refused, if they are.
    #[inline]
    pub(super) fn fence(&self) -> Option<BucketFence> {
        self.image.get()?.load().bucket_writer().refusal()
    }

    #[inline]
    pub(super) fn is_closed(&self) -> bool {
        self.closers.load(Ordering::SeqCst) > 0 && !Bug::PointWithoutPause.is_planted()
    }
}

impl Drop for ClosedGate {
    fn drop(&mut self) {
        self.0.closers.fetch_sub(1, Ordering::SeqCst);
        self.0.opened.notify_waiters();
    }
}

impl PartitionActor {
    /// Calls `resume` once the gate has opened.
    #[cold]
    pub(super) fn wait_at_gate(
        &self,
        ctx: &mut Context<Self>,
        resume: impl FnOnce(&mut Self, &mut Context<Self>) + Send + 'static,
    ) {
        let gate = Arc::clone(&self.cell.gate);
        let opened = async move {
            let opened = gate.opened.notified();
            if gate.is_closed() {
                opened.await;
            }
        };
        pause_until(ctx, opened, resume);
    }
}
