//! Measures the size and the traffic of partitions, and combines them into weights for planning.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use ottla_client::Admin;
use ottla_inspect::state::ClusterState;
use ottla_wire::base::TopicPartition;

use crate::kit::Stop;

/// The weight of an empty, idle partition. Size and traffic each add twice as much to a partition
/// that has the cluster's mean of them.
const BASE_WEIGHT: u32 = 1_000;
/// A mean size below this many bytes is not scaled up, so that trifles cause no moves.
const MIN_MEAN_SIZE: u64 = 1_000_000;
/// The same for the mean traffic, in bytes per second.
const MIN_MEAN_RATE: u64 = 1_000;

/// A number of bytes, or bytes per second, for each partition.
pub(super) type Amounts = BTreeMap<TopicPartition, u64>;

/// The size of every replica on the unfenced brokers, by broker.
pub(super) async fn replica_sizes(
    admin: &Admin,
    state: &ClusterState,
) -> Result<BTreeMap<i32, Amounts>, Stop> {
    let live = state.brokers.keys().copied().filter(|id| state.is_live_broker(*id));
    let sizes = live.map(|id| async move {
        let replicas = admin.describe_log_dirs(id).await?.into_iter().flat_map(|dir| dir.replicas);
        let current = replicas.filter(|replica| !replica.is_future);
        let sizes = current.map(|it| (it.partition, u64::try_from(it.size).unwrap_or(0)));
        Ok::<_, Stop>((id, sizes.collect()))
    });
    Ok(try_join_all(sizes).await?.into_iter().collect())
}

/// The load that the partitions put on their brokers.
#[derive(Debug, Default)]
pub(super) struct Load {
    /// The size of each partition's leader replica, in bytes.
    pub(super) sizes: Amounts,
    /// How fast each partition grows, in bytes per second.
    pub(super) rates: Amounts,
}

impl Load {
    /// Reads the sizes and, unless `window` is zero, how much they grow during it.
    pub(super) async fn measure(
        admin: &Admin,
        state: &ClusterState,
        window: Duration,
    ) -> Result<Self, Stop> {
        let (begun, first) = (Instant::now(), Self::leader_sizes(admin, state).await?);
        if window.is_zero() || first.is_empty() {
            return Ok(Self { sizes: first, rates: Amounts::new() });
        }
        tokio::time::sleep(window).await;
        let millis = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
        let sizes = Self::leader_sizes(admin, state).await?;
        let rates = sizes.iter().filter_map(|(at, size)| {
            // A partition shrinks when retention deletes a segment. Its traffic is then unknown.
            let growth = size.checked_sub(*first.get(at)?)?;
            Some((at.clone(), growth.saturating_mul(1_000) / millis))
        });
        Ok(Self { rates: rates.collect(), sizes })
    }

    async fn leader_sizes(admin: &Admin, state: &ClusterState) -> Result<Amounts, Stop> {
        let sizes = replica_sizes(admin, state).await?;
        let of_leaders = state.partitions.iter().filter_map(|(at, partition)| {
            Some((at.clone(), *sizes.get(&partition.leader?)?.get(at)?))
        });
        Ok(of_leaders.collect())
    }

    /// The weight of each partition.
    pub(super) fn weights(&self) -> BTreeMap<TopicPartition, u32> {
        let count = self.sizes.len().max(1) as u64;
        let mean = |amounts: &Amounts| amounts.values().sum::<u64>() / count;
        let mean_size = mean(&self.sizes).max(MIN_MEAN_SIZE);
        let mean_rate = mean(&self.rates).max(MIN_MEAN_RATE);
        let share = |amount: u64, mean: u64| {
            let share = u128::from(amount) * 2 * u128::from(BASE_WEIGHT) / u128::from(mean);
            u32::try_from(share).unwrap_or(u32::MAX)
        };
        let weights = self.sizes.iter().map(|(at, size)| {
            let traffic = share(self.rates.get(at).copied().unwrap_or(0), mean_rate);
            (
                at.clone(),
                BASE_WEIGHT.saturating_add(share(*size, mean_size)).saturating_add(traffic),
            )
        });
        weights.collect()
    }
}

/// Formats a size in whole megabytes, rounded up.
pub(super) fn megabytes(bytes: u64) -> String {
    format!("{} MB", bytes.div_ceil(1_000_000))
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
