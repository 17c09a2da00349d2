//! Lasting damage to the segments of one replica in three, which the cluster must repair.
//!
//! Each procedure waits for the repair, so that the next one cannot destroy the intact copies.

use std::io;
use std::time::Duration;

use ottla_wire::base::TopicPartition;
use ottla_wire::record::BatchHeader;
use tokio::time::{Instant, sleep};

use super::outages::{shut_down, start};
use super::{Done, Operator};
use crate::check::losses::Loss;
use crate::check::observer::machine_of;
use crate::check::recovery::check_whole;
use crate::disk::{SegmentFile, SimDisk};
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::topics::{all_partitions, is_compacted};

/// How long a repair may take, while machine faults go on.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);
/// How long it may take in a run without them.
const CALM_REPAIR_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for a gap in a compacted log to be filled.
const GAP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The most partitions that one procedure damages.
const MAX_PARTITIONS: usize = 3;

/// A damaged segment, with its contents after the damage.
struct Damaged {
    partition: TopicPartition,
    file: SegmentFile,
}

impl Operator<'_> {
    /// Flips bits under a running broker, which may then restart with or without the others.
    pub(super) async fn flip_bits(&mut self) -> Done {
        let broker = self.any_broker();
        let machine = self.cluster.hold(broker).await;
        let (disk, partitions) = (machine.disk(), self.replicated_on(broker));
        let mut damaged = self.pick_segments(partitions, disk);
        for Damaged { file, .. } in &mut damaged {
            let flipped = disk.detectable_bit(&file.path, self.rng.u64(..)).and_then(|bit| {
                self.env.log(format!("flip bit {bit} of {} on node {broker}", file.path.display()));
                disk.flip(&file.path, bit)?;
                disk.content(&file.path)
            });
            file.content = flipped.map_err(|error| error.to_string())?.into();
        }
        self.env.disturb();
        drop(machine);
        if self.rng.u8(..3) == 0 {
            self.wait(0..2_000).await;
            let mut machines = self.outage_ending_with(broker).await;
            self.bring_up(&mut machines).await?;
        }
        self.await_repair(broker, &damaged).await
    }

    /// Kills a broker, and flips a bit in a header that its recovery is going to read.
    pub(super) async fn flip_headers(&mut self) -> Done {
        let broker = self.any_broker();
        let mut machine = self.cluster.hold(broker).await;
        let partitions = self.shuffled(self.replicated_on(broker));
        shut_down(self.env, &mut machine, Shutdown::Kill).await;
        let mut damaged = Vec::new();
        machine.change_files(Loss::Files, |disk| {
            for partition in partitions {
                let Some(mut file) = disk.segment_files(&partition).pop() else { continue };
                let batches = file.batches();
                if batches.is_empty() || !file.is_intact() || self.rng.bool() {
                    continue;
                }
                let earlier = &batches[..self.rng.usize(..batches.len())];
                let start: usize = earlier.iter().map(|(_, batch)| batch.len()).sum();
                let bit = (start * 8 + self.rng.usize(..BatchHeader::SIZE * 8)) as u64;
                let bit = disk.detectable_bit(&file.path, bit)?;
                self.env.log(format!("flip bit {bit} of {} on node {broker}", file.path.display()));
                disk.flip(&file.path, bit)?;
                file.content = disk.content(&file.path)?.into();
                damaged.push(Damaged { partition, file });
            }
            Ok(())
        })?;
        start(self.env, &mut machine).await?;
        drop(machine);
        self.await_repair(broker, &damaged).await
    }

    /// Makes a sector unreadable under a running broker, which may then be killed and started.
    pub(super) async fn break_sector(&mut self) -> Done {
        let broker = self.any_broker();
        let mut machine = self.cluster.hold(broker).await;
        let picked = self.pick_segments(self.replicated_on(broker), machine.disk());
        let Some(Damaged { file, .. }) = picked.first() else { return Ok(()) };
        let position = self.rng.u64(..file.content.len() as u64);
        self.env.log(format!(
            "byte {position} of {} is unreadable on node {broker}",
            file.path.display()
        ));
        machine.disk().spoil_sector(&file.path, position).map_err(|error| error.to_string())?;
        self.env.disturb();
        if self.rng.bool() {
            shut_down(self.env, &mut machine, Shutdown::Kill).await;
            start(self.env, &mut machine).await?;
        }
        drop(machine);
        let deadline = Instant::now() + REPAIR_TIMEOUT;
        while self.env.observer.borrow().disks[&broker].has_bad_sector(&file.path) {
            if Instant::now() > deadline {
                return Err(format!("{} stays unreadable on node {broker}", file.path.display()));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Removes or shortens segments of a stopped broker, as the repair of a file system may.
    pub(super) async fn lose_segments(&mut self) -> Done {
        let broker = self.any_broker();
        let partitions = self.replicated_on(broker);
        let mut machines = self.outage_ending_with(broker).await;
        let mut damaged = self.pick_segments(partitions.clone(), machines[0].disk());
        machines[0].change_files(Loss::Files, |disk| {
            damaged.iter_mut().try_for_each(|it| self.lose(broker, disk, &mut it.file))?;
            // The last segment heals in another way: it is truncated, and then fetched again.
            for partition in self.shuffled(partitions).into_iter().take(MAX_PARTITIONS) {
                let last = disk.segment_files(&partition).pop().filter(|it| !it.content.is_empty());
                let Some(mut file) = last.filter(|_| self.rng.bool()) else { continue };
                self.cut(broker, disk, &mut file)?;
                damaged.push(Damaged { partition, file });
            }
            Ok(())
        })?;
        self.bring_up(&mut machines).await?;
        drop(machines);
        self.await_repair(broker, &damaged).await
    }

    /// Shortens a segment that is not empty, to any byte or to the end of a batch.
    fn cut(&mut self, broker: HostId, disk: &SimDisk, file: &mut SegmentFile) -> io::Result<()> {
        let mut length = self.rng.usize(..file.content.len());
        if self.rng.u8(..3) == 0 {
            let batches = file.batches();
            let kept = batches.iter().take(self.rng.usize(..batches.len().max(1)));
            length = kept.map(|(_, batch)| batch.len()).sum();
        }
        file.content.truncate(length);
        self.env.log(format!("cut {} to {length} bytes on node {broker}", file.path.display()));
        disk.take(&file.path)?;
        disk.restore(&file.path, &file.content)
    }

    fn lose(&mut self, broker: HostId, disk: &SimDisk, file: &mut SegmentFile) -> io::Result<()> {
        if self.rng.u8(..3) == 0 {
            return self.cut(broker, disk, file);
        }
        let name = file.path.display();
        disk.take(&file.path)?;
        file.content.clear();
        self.env.log(format!("remove {name} on node {broker}"));
        if self.rng.bool() {
            for suffix in ["index", "timeindex", "txnindex", "snapshot"] {
                // not every segment has all of these
                drop(disk.take(&file.path.with_extension(suffix)));
            }
        }
        Ok(())
    }

    /// The partitions of which `broker` has one of three in-sync replicas.
    fn replicated_on(&self, broker: HostId) -> Vec<TopicPartition> {
        let mut all = all_partitions(&self.env.config);
        all.retain(|it| self.three_in_sync(it).is_some_and(|ids| ids.contains(&broker)));
        all
    }

    /// Picks one or two closed segments in some of `partitions`. Every replica has passed them.
    fn pick_segments(&mut self, partitions: Vec<TopicPartition>, disk: &SimDisk) -> Vec<Damaged> {
        let mut picked = Vec::new();
        for partition in self.shuffled(partitions) {
            let (files, end) = (disk.segment_files(&partition), self.lowest_log_end(&partition));
            let closed = files.windows(2).filter(|pair| {
                pair[0].path.parent() == pair[1].path.parent() && Some(pair[1].base) <= end
            });
            let closed = closed.map(|pair| pair[0].clone()).filter(|it| !it.batches().is_empty());
            let files = self.shuffled(closed.collect()).into_iter().take(self.rng.usize(1..3));
            let files = files.map(|file| Damaged { partition: partition.clone(), file });
            picked.push(files.collect::<Vec<_>>());
        }
        picked.into_iter().filter(|it| !it.is_empty()).take(MAX_PARTITIONS).flatten().collect()
    }

    fn lowest_log_end(&self, partition: &TopicPartition) -> Option<i64> {
        let observer = self.env.observer.borrow();
        let replicas = &observer.image.partition(&partition.topic, partition.partition)?.replicas;
        let ends =
            replicas.iter().map(|id| observer.disks.get(&machine_of(*id)?)?.log_end(partition));
        ends.min().flatten()
    }

    async fn await_repair(&self, broker: HostId, damaged: &[Damaged]) -> Done {
        let begun = Instant::now();
        let limit = if self.acts_alone { CALM_REPAIR_TIMEOUT } else { REPAIR_TIMEOUT };
        for Damaged { partition, file } in damaged {
            while let Err(why) = check_whole(self.env, partition) {
                if begun.elapsed() > limit {
                    return Err(format!("no repair within {limit:?}: {why}"));
                }
                sleep(POLL_INTERVAL).await;
            }
            // A gap in a compacted log may be right, so only the final contents can be checked.
            let is_unchanged = || {
                let content = self.env.observer.borrow().disks[&broker].content(&file.path);
                content.is_ok_and(|content| content == file.content)
            };
            while is_compacted(partition) && is_unchanged() && begun.elapsed() < GAP_TIMEOUT {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
