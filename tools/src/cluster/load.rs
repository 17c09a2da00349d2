//! Measures the size and the traffic of partitions, and combines them into weights for planning.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_client::Admin;
use ottla_inspect::state::ClusterState;
use ottla_placement::Amounts;
use ottla_wire::base::TopicPartition;

use crate::kit::Stop;

/// The load that the partitions put on their brokers.
#[derive(Debug, Default)]
pub(super) struct Load {
    /// The size of each partition's leader replica, in bytes.
    pub(super) sizes: Amounts,
    /// How fast each partition grows, in bytes per second.
    pub(super) rates: Amounts,
}

impl Load {
    /// The sizes in `state`, without traffic.
    pub(super) fn of(state: &ClusterState) -> Self {
        let sizes = state.partitions.iter().filter_map(|(at, partition)| {
            Some((at.clone(), state.replica(partition.leader?, at)?.1))
        });
        Self { sizes: sizes.collect(), rates: Amounts::new() }
    }

    /// Unless `window` is zero, reads `state` again after it, to see how much the sizes grow.
    pub(super) async fn measure(
        admin: &Admin,
        state: &mut ClusterState,
        window: Duration,
    ) -> Result<Self, Stop> {
        let first = Self::of(state);
        if window.is_zero() || first.sizes.is_empty() {
            return Ok(first);
        }
        let begun = Instant::now();
        tokio::time::sleep(window).await;
        *state = ClusterState::fetch_for_planning(admin, report_wait).await?;
        let millis = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
        let sizes = Self::of(state).sizes;
        let rates = sizes.iter().filter_map(|(at, size)| {
            // A partition shrinks when retention deletes a segment. Its traffic is then unknown.
            let growth = size.checked_sub(*first.sizes.get(at)?)?;
            Some((at.clone(), growth.saturating_mul(1_000) / millis))
        });
        Ok(Self { rates: rates.collect(), sizes })
    }

    /// The weight of each partition.
    pub(super) fn weights(&self) -> BTreeMap<TopicPartition, u32> {
        ottla_placement::weights(&self.sizes, &self.rates)
    }
}

/// Tells the operator that a command is waiting for a broker.
pub(super) fn report_wait(broker: i32) {
    eprintln!("WARN broker {broker} does not respond: waiting until it does, or is fenced");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_weighs_as_much_as_size_and_trifles_weigh_nothing() {
        let amounts = |all: [u64; 4]| {
            (0..).zip(all).map(|(index, it)| (TopicPartition::new("t", index), it)).collect()
        };
        let weights = |load: Load| load.weights().into_values().collect::<Vec<_>>();
        let (sizes, rates) = (amounts([1 << 40, 0, 0, 0]), amounts([0, 1 << 20, 0, 0]));
        assert_eq!(weights(Load { sizes, rates }), [9_000, 9_000, 1_000, 1_000]);
        assert_eq!(weights(Load { sizes: amounts([400, 0, 0, 0]), ..Load::default() }), [1_000; 4]);
    }
}
