//! The delivery state of a share group.

use ottla_client::{AcknowledgeType, NewRecord, ShareConsumer, ShareConsumerConfig};
use ottla_metadata::SHARE_GROUP_STATE;
use tokio::time::Instant;

use super::driver::{TIMEOUT, text};
use super::{Scenario, Stop, require};
use crate::check::losses::Loss;
use crate::clients::queue::GROUP;
use crate::machine::Shutdown;
use crate::topics::{OFFSETS_PARTITIONS, QUEUE, partitions_of};
use crate::{Fault, Workload};

/// A single broker that fsyncs every write, but slowly, loses power as soon as it has confirmed an
/// acknowledgement.
pub(crate) fn power_loss_after_acknowledgement() -> Scenario {
    Scenario::new(1, async |driver| {
        let job = driver.env.jobs.borrow_mut().add(None);
        driver.produce(NewRecord::new(QUEUE, job.to_string())).await?;
        let mut config = ShareConsumerConfig::new(&driver.cluster.clients.bootstrap, GROUP);
        config.client = driver.cluster.clients.config("worker");
        let worker = ShareConsumer::start(config).map_err(text)?;
        worker.subscribe(&[QUEUE]);
        let records = worker.poll(TIMEOUT).await.map_err(text)?;
        let record = records.first().ok_or(Stop::Missed("the job is delivered"))?;
        let received_at = Instant::now();

        let clock = driver.cluster.hold(1).await.clock.clone();
        driver.env.world.slow_work(&clock, 100);
        worker.acknowledge(record, AcknowledgeType::Accept);
        require("the broker confirms", worker.commit().await.values().any(Result::is_ok))?;
        driver.env.jobs.borrow_mut().on_confirmed(job, received_at)?;
        driver.shut_down(1, Shutdown::Kill).await;
        driver.env.world.slow_work(&clock, 1);
        let logs = partitions_of(SHARE_GROUP_STATE, OFFSETS_PARTITIONS);
        let unsynced = logs.iter().find(|log| driver.synced(1, log) != driver.disk(1).batches(log));
        driver.lose_unsynced(1, Loss::Power, unsynced.unwrap_or(&logs[0]), ..).await?;
        driver.boot(&[1]).await?;
        worker.close().await;
        Ok(())
    })
    .with_workload(Workload::Queues)
    .configured_for(Fault::Power)
    .with_settings(|config| config.syncs)
}
