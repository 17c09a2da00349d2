//! Transaction metrics: those of the coordinators here, and what holds partitions back.

use std::fmt;

use super::{NONE, Page, partition_labels};
use crate::metrics::gather::{Broker, PartitionProblem};

impl Page<'_> {
    pub(super) fn transactions(&mut self, broker: &Broker) -> fmt::Result {
        let lags = broker.partitions.iter().map(|line| {
            let lag = line.view.high_watermark.0 - line.view.last_stable_offset.0;
            (partition_labels(&line.view.partition), lag.max(0))
        });
        self.gauges(
            "kafka_cluster_partition_laststableoffsetlag",
            "Offsets between the last stable offset and the high watermark of the partition.",
            lags,
        )?;
        self.gauge(
            "kafka_server_replicamanager_partitionswithlatetransactionscount",
            "Partitions led here with a transaction that is open well beyond the maximum timeout.",
            broker.count(PartitionProblem::LateTransaction),
        )?;
        self.gauge(
            "ottla_last_stable_offset_held_seconds",
            "The longest time for which one transaction has held back a partition led here.",
            broker.longest_hold,
        )?;
        self.coordinators(broker)
    }

    fn coordinators(&mut self, broker: &Broker) -> fmt::Result {
        let view = &broker.transactions;
        self.counters(
            "ottla_transactions_committed",
            "Transactions that the coordinators here have committed.",
            [(NONE, view.committed)],
        )?;
        self.counters(
            "ottla_transactions_aborted",
            "Transactions that the coordinators here have aborted, for any reason.",
            [(NONE, view.aborted)],
        )?;
        self.counters(
            "ottla_transactions_timed_out",
            "Transactions that the coordinators here have aborted after their timeout.",
            [(NONE, view.timed_out)],
        )?;
        self.gauge("ottla_transactional_ids", "Transactional ids coordinated here.", view.ids)?;
        self.gauge("ottla_transactions_open", "Open transactions coordinated here.", view.open)?;
        self.gauge(
            "ottla_transaction_markers_pending",
            "Markers of decided transactions that their partitions have not acknowledged yet.",
            view.pending_markers,
        )?;
        self.gauge(
            "ottla_transaction_markers_pending_seconds",
            "Age of the oldest decision whose markers are not all written.",
            view.oldest_pending_marker.as_secs_f64(),
        )
    }
}
