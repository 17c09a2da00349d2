//! Incidents in which a disk stays dead, or files go missing or rot, and the broker must serve on.

use std::path::PathBuf;
use std::time::Duration;

use ottla_client::admin::{ConfigChange, ResourceKind};
use ottla_metadata::MetadataImage;

use super::DEADLINE;
use super::probe::{PROBE, probe};
use crate::check::availability::wait_until;
use crate::check::progress::await_full_isr;
use crate::clients::text;
use crate::coverage::expect_alarms_about;
use crate::disk::SimDisk;
use crate::machine::Shutdown;
use crate::operator::outages::{shut_down, start};
use crate::operator::{Done, Operator};
use crate::topics::{OUTPUT, TRANSACTIONAL_IDS, partitions_of};

/// The log directory on the disk that the operator adds.
const NEW_DIR: &str = "new";

impl Operator<'_> {
    /// Adds a disk that dies before anything is written to it. New replicas prefer it, because it
    /// is empty, and a new partition that the broker is to lead must take writes all the same.
    pub(super) async fn add_dead_disk(&mut self) -> Done {
        let (env, broker) = (self.env, self.any_broker());
        let mut machine = self.cluster.hold(broker).await;
        shut_down(env, &mut machine, Shutdown::Clean).await;
        machine.add_dir(NEW_DIR);
        start(env, &mut machine).await?;
        // until its logs are open, the other directories look as empty
        await_full_isr(self.cluster, Duration::ZERO).await?;
        // only a write reveals a read-only disk
        if self.rng.u8(..4) > 0 {
            env.log(format!("the new disk of node {broker} becomes read-only"));
            machine.disk().set_read_only(Some(NEW_DIR));
        } else {
            env.log(format!("the new disk of node {broker} dies"));
            machine.set_broken_dir(Some(NEW_DIR));
        }
        let replicas = self.pick_replicas(broker);
        self.create_probe(&replicas, &[]).await?;
        self.write("key", b"value").await?;
        self.wait_for_writes().await;
        self.write("key", b"value").await?;
        shut_down(env, &mut machine, self.stop_or_kill()).await;
        machine.set_broken_dir(None);
        machine.disk().set_read_only(None);
        start(env, &mut machine).await
    }

    /// Removes a closed segment and the active one, before a restarted single broker has opened
    /// them. It must take writes, and serve the records between them.
    pub(super) async fn remove_segments(&mut self) -> Done {
        let (env, broker) = (self.env, self.any_broker());
        self.create_probe(&[broker], &[("internal.segment.bytes", "4000")]).await?;
        for _ in 0..self.rng.u8(15..25) {
            self.write("key", &[0; 1_000]).await?;
        }
        let mut machine = self.cluster.hold(broker).await;
        shut_down(env, &mut machine, Shutdown::Clean).await;
        let segments = machine.disk().segment_files(&probe());
        let [_, closed, next, .., active] = &segments[..] else {
            return Err(format!("the log has only {} segments", segments.len()));
        };
        env.log(format!("remove {} and {}", closed.path.display(), active.path.display()));
        start(env, &mut machine).await?;
        expect_alarms_about(PROBE);
        machine.disk().take(&closed.path).map_err(text)?;
        machine.disk().take(&active.path).map_err(text)?;
        self.write("key", b"value").await?;
        // this read finds the gap
        drop(self.fetch(broker, closed.base, 1).await);
        self.fetch(broker, next.base, 1).await.map(drop)
    }

    /// Flips a bit in each transaction index of a closed segment on one running broker, which must
    /// rebuild them. The other checks notice if it serves an aborted record meanwhile.
    pub(super) async fn flip_transaction_indexes(&mut self) -> Done {
        let change = [ConfigChange::Set("segment.ms".to_owned(), "500".to_owned())];
        let what = format!("roll the segments of {OUTPUT} often");
        self.command(what, async |it| it.alter_configs(ResourceKind::Topic, OUTPUT, &change).await)
            .await?;
        let broker = self.any_broker();
        let _machine = self.cluster.hold(broker).await;
        let disk = self.disk(broker);
        let has_index = |_: &MetadataImage| match closed_transaction_indexes(&disk).is_empty() {
            true => Err(String::new()),
            false => Ok(()),
        };
        // the broker may have no replica, or no transaction may be aborted
        drop(wait_until(self.cluster, DEADLINE / 2, has_index).await);
        let mut damaged = Vec::new();
        expect_alarms_about("transaction index");
        for path in closed_transaction_indexes(&disk) {
            self.env.log(format!("flip a bit of {} on node {broker}", path.display()));
            disk.flip(&path, self.rng.u64(..)).map_err(text)?;
            damaged.push((disk.content(&path).map_err(text)?, path));
        }
        let is_rebuilt = |_: &MetadataImage| {
            let mut left = damaged.iter();
            match left.find(|(bytes, path)| disk.content(path).is_ok_and(|it| it == *bytes)) {
                Some((_, path)) => Err(format!("{} stays damaged", path.display())),
                None => Ok(()),
            }
        };
        wait_until(self.cluster, DEADLINE, is_rebuilt).await
    }
}

/// The transaction indexes of the output topic's closed segments that have an entry.
fn closed_transaction_indexes(disk: &SimDisk) -> Vec<PathBuf> {
    let logs = partitions_of(OUTPUT, TRANSACTIONAL_IDS).into_iter().map(|partition| {
        let mut segments = disk.segment_files(&partition);
        segments.pop();
        segments
    });
    let indexes = logs.flatten().map(|segment| segment.path.with_extension("txnindex"));
    indexes.filter(|path| disk.content(path).is_ok_and(|it| !it.is_empty())).collect()
}
