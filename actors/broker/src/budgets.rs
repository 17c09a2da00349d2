//! The shares of a node's memory limit for what clients leave behind, in bytes.
//!
//! This state is loaded again at each start, so a node that stored more than its limit could not
//! even run to have it deleted. A budget therefore refuses what is new, and never what is stored.

use ottla_config::{Layer, Settings};
use ottla_runtime::{fit_memory_limit, is_simulated};
use rustix::process::{Resource, getrlimit};

/// The least `ulimit -d` that leaves room for stacks and the allocator's reserves beside them.
const MIN_DATA_LIMIT_MIB: u64 = 256;

/// For the groups that this broker coordinates, with their offsets.
pub(crate) fn groups() -> usize {
    fit_memory_limit(usize::MAX, 4)
}

/// For the ACLs, of which each node has all.
pub(crate) fn acls() -> usize {
    fit_memory_limit(usize::MAX, 8)
}

/// For the transactional ids of the cluster, all of which one broker may come to coordinate.
pub(crate) fn transactional_ids(settings: &Settings) -> usize {
    let bytes = settings.ottla_transactional_id_memory_bytes;
    fit_unless_set(settings, "ottla.transactional.id.memory.bytes", bytes)
}

/// For the unfinished records that the queues of this broker track.
pub(crate) fn queues(settings: &Settings) -> usize {
    fit_unless_set(settings, "ottla.share.memory.bytes", settings.ottla_share_memory_bytes)
}

/// Names the least `ulimit -d`, because that limit also counts memory which no budget covers.
pub(crate) fn warn_of_low_data_limit() {
    let limit_mib = getrlimit(Resource::Data).current.map_or(u64::MAX, |bytes| bytes >> 20);
    if limit_mib < MIN_DATA_LIMIT_MIB && !is_simulated() {
        tracing::warn!(
            limit_mib,
            "`ulimit -d` also counts memory that is only reserved, so a busy broker may abort: \
             allow at least {MIN_DATA_LIMIT_MIB} MiB, or use a container's memory limit instead"
        );
    }
}

fn fit_unless_set(settings: &Settings, key: &str, bytes: i64) -> usize {
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    match settings.layer(key) {
        Layer::Default => fit_memory_limit(bytes, 8),
        _ => bytes,
    }
}
