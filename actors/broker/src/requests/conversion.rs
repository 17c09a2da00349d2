//! Runs conversions between message formats on worker threads, within the memory budget.
//!
//! How much a compressed batch expands is known only afterwards. So a conversion starts with a
//! modest decompression limit, and is repeated with more memory if it exceeds that.

use std::sync::Arc;

use ottla_runtime::{MemoryBudget, MemoryPermit, Purpose};
use ottla_wire::record::RecordError;

use super::offload::run_on_worker;

/// The first limit as a multiple of the input's size, and the factor by which it grows.
const GROWTH: usize = 8;
const MIN_LIMIT: usize = 64 << 10;

/// The work of converting one partition's records.
pub(super) trait Conversion: Clone + Send + 'static {
    type Output: Send + 'static;

    /// The highest decompression limit to try.
    fn max_limit(&self) -> usize;

    /// The size of the input in bytes.
    fn input_bytes(&self) -> usize;

    /// The memory that a run needs, apart from decompressed data.
    fn fixed_bytes(&self) -> usize;

    /// Converts, decompressing at most `limit` bytes at a time.
    fn run(self, limit: usize) -> Self::Output;

    /// The error in reading the records, if that is why a run failed.
    fn record_error(output: &Self::Output) -> Option<RecordError>;
}

/// Returns the output with the permit that covers it; `None` if the worker failed. The caller must
/// hold no `MemoryGrant` for a response, because this may wait for one.
pub(super) async fn convert<C: Conversion>(
    budget: &Arc<MemoryBudget>,
    conversion: C,
) -> Option<(C::Output, MemoryPermit)> {
    let max_limit = conversion.max_limit();
    let mut limit = conversion.input_bytes().saturating_mul(GROWTH).max(MIN_LIMIT).min(max_limit);
    loop {
        // The decompressed records exist in both formats for a while.
        let permit = budget.take(Purpose::Response, conversion.fixed_bytes() + 2 * limit).await;
        let attempt = conversion.clone();
        let output = run_on_worker(move || attempt.run(limit)).await.ok()?;
        match C::record_error(&output) {
            Some(RecordError::DecompressedTooLarge { .. }) if limit < max_limit => {
                limit = limit.saturating_mul(GROWTH).min(max_limit);
            }
            _ => return Some((output, permit)),
        }
    }
}
