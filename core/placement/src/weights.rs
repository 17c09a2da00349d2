//! Combines the size and the traffic of partitions into weights for planning.

use std::collections::BTreeMap;

use ottla_wire::base::TopicPartition;

use crate::Amounts;

/// The weight of an empty, idle partition. Size and traffic each add twice as much to a partition
/// that has the cluster's mean of them.
const BASE_WEIGHT: u32 = 1_000;
/// A mean size below this many bytes is not scaled up, so that trifles cause no moves.
const MIN_MEAN_SIZE: u64 = 1_000_000;
/// The same for the mean traffic, in bytes per second.
const MIN_MEAN_RATE: u64 = 1_000;

/// The weight of each partition in `sizes`, given its traffic in `rates`.
pub fn weights(sizes: &Amounts, rates: &Amounts) -> BTreeMap<TopicPartition, u32> {
    let count = sizes.len().max(1) as u64;
    let mean = |amounts: &Amounts| amounts.values().sum::<u64>() / count;
    let mean_size = mean(sizes).max(MIN_MEAN_SIZE);
    let mean_rate = mean(rates).max(MIN_MEAN_RATE);
    let share = |amount: u64, mean: u64| {
        let share = u128::from(amount) * 2 * u128::from(BASE_WEIGHT) / u128::from(mean);
        u32::try_from(share).unwrap_or(u32::MAX)
    };
    let weights = sizes.iter().map(|(at, size)| {
        let traffic = share(rates.get(at).copied().unwrap_or(0), mean_rate);
        (at.clone(), BASE_WEIGHT.saturating_add(share(*size, mean_size)).saturating_add(traffic))
    });
    weights.collect()
}
