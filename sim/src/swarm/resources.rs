//! What differs between the machines of one run: the memory budget for requests, the byte
//! thresholds of the storage, and a page cache that other programs compete for.

use std::convert::Infallible;
use std::time::Duration;

use fastrand::Rng;

use super::chance;
use super::incident::Incident;
use crate::environment::Environment;
use crate::net::HostId;

/// The smallest budget that a broker accepts, in bytes.
const MIN_BUDGET: u64 = 1 << 20;

/// Draws the memory settings of one node.
pub(crate) fn memory_settings(env: &Environment, node: HostId) -> Vec<(&'static str, String)> {
    let rng = &mut Rng::with_seed(env.seed ^ 0x6d65_6d6f_7279 ^ (u64::from(node) << 56));
    let percent = match env.config.incident {
        Some(Incident::Crowd) => 100,
        // a small budget rightly shortens a response
        Some(Incident::ColdBacklog) => 0,
        _ => 10,
    };
    if !env.config.is_swarm || !chance(rng, percent) {
        return Vec::new();
    }
    let budget = rng.u64(MIN_BUDGET..2 * MIN_BUDGET);
    // the budget is raised to the largest request
    vec![
        ("socket.request.max.bytes", MIN_BUDGET.to_string()),
        ("ottla.request.memory.bytes", budget.to_string()),
    ]
}

/// Draws by how many bits one node's byte thresholds are shifted, so that small logs cross them.
pub(crate) fn threshold_shift(env: &Environment, node: HostId) -> u32 {
    let seed = env.seed ^ 0x0073_6869_6674;
    // that incident writes at a rate which suits the real thresholds
    let may_scale = env.config.is_swarm && env.config.incident != Some(Incident::BusyMove);
    if !may_scale || !chance(&mut Rng::with_seed(seed), 30) {
        return 0;
    }
    [0, 10, 12, 14][Rng::with_seed(seed ^ (u64::from(node) << 56)).usize(..4)]
}

/// In some runs, keeps emptying the page caches for as long as it is polled.
pub(crate) async fn evict_pages(env: &Environment) -> Infallible {
    let rng = &mut Rng::with_seed(env.seed ^ 0x0065_7669_6374);
    if !env.config.is_swarm || !chance(rng, 25) {
        std::future::pending::<()>().await;
    }
    let max_pause_ms = [100, 2_000][rng.usize(..2)];
    env.log(format!("pages leave the caches within {max_pause_ms} ms"));
    loop {
        tokio::time::sleep(Duration::from_millis(rng.u64(10..max_pause_ms))).await;
        let observer = env.observer.borrow();
        observer.running.keys().for_each(|node| observer.disks[node].evict_pages());
    }
}
