//! Work on the files of a stopped node: restoring backups and removing directories.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::outages::{shut_down, start};
use super::{Done, Operator};
use crate::check::losses::Loss;
use crate::check::observer::machine_of;
use crate::cluster::Held;
use crate::disk::{ROOT, SimDisk};
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::topics::{all_partitions, user_partitions};
use crate::trace::elapsed_text;
use crate::workload::Workload;

/// A copy of all files of a node.
#[derive(Clone)]
pub(super) struct Backup {
    files: SimDisk,
    /// When the backup was taken.
    taken: String,
}

impl Backup {
    fn of(disk: &SimDisk) -> Self {
        Self { files: disk.backup(), taken: elapsed_text() }
    }
}

/// Returns the log directories of a disk that do not hold the metadata log.
fn data_dirs(disk: &SimDisk) -> Vec<PathBuf> {
    disk.subdirs(Path::new(ROOT)).into_iter().filter(|dir| !disk.has_metadata(dir)).collect()
}

impl<'a> Operator<'a> {
    /// Takes a snapshot of the disks of all running nodes.
    pub(super) fn back_up_all(&mut self) {
        let observer = self.env.observer.borrow();
        let disks = observer.disks.iter().filter(|(id, _)| observer.running.contains_key(id));
        self.backups.extend(disks.map(|(id, disk)| (*id, Backup::of(disk))));
    }

    /// Returns an earlier backup of a node, or takes one and lets it age.
    async fn old_backup(&mut self, node: HostId) -> Result<Backup, String> {
        if let Some(backup) = self.backups.get(&node).filter(|_| self.rng.u8(..3) == 0) {
            return Ok(backup.clone());
        }
        let mut machine = self.cluster.hold(node).await;
        if self.rng.bool() {
            shut_down(self.env, &mut machine, Shutdown::Clean).await;
        }
        self.env.log(format!("back up node {node}"));
        let backup = Backup::of(machine.disk());
        start(self.env, &mut machine).await?;
        drop(machine);
        self.backups.insert(node, backup.clone());
        self.wait_for_writes().await;
        if self.env.config.runs(Workload::Compaction) && self.rng.bool() {
            // long enough for tombstones and markers that the backup lacks to expire
            self.wait(5_000..9_000).await;
        }
        Ok(backup)
    }

    /// Takes a broker down, mostly as the last node in an outage of all. Its machine is the first
    /// of those returned.
    pub(super) async fn outage_ending_with(&mut self, broker: HostId) -> Vec<Held<'a>> {
        let mut members = self.members_from(broker);
        members.truncate(self.one_of(&[1, usize::MAX, usize::MAX]));
        let mut machines = self.cluster.hold_all(&members).await;
        let how = self.stop_or_kill();
        self.take_down(&mut machines, |_| how).await;
        machines
    }

    /// Stops a node and, if the other voters have caught up, replaces all its files with those of
    /// `backup`. The other nodes may restart meanwhile.
    async fn replace_all_files(&mut self, node: HostId, backup: &Backup, what: String) -> Done {
        let _turn = self.cluster.quorum_change.lock().await;
        let mut members = self.members_from(node);
        // without a voter list, an emptied voter must be started while all others run
        if self.env.topology.discovers_voters || self.rng.bool() {
            members.truncate(1);
        }
        let mut machines = self.cluster.hold_all(&members).await;
        shut_down(self.env, &mut machines[0], self.stop_or_kill()).await;
        if self.cluster.can_lose_metadata(node).await? {
            let how = self.stop_or_kill();
            self.take_down(&mut machines[1..], |_| how).await;
            self.env.log(what);
            let replace = |disk: &SimDisk| disk.replace_dir(Path::new(ROOT), &backup.files);
            machines[0].change_files(Loss::Files, replace)?;
            if self.rng.bool() {
                self.env.log("the files are new copies".to_owned());
                machines[0].copy_files();
            } else if self.rng.bool() {
                self.env.log("the machine reboots".to_owned());
                machines[0].reboot();
            } else {
                // the files keep their identity, as when a snapshot of the device is restored
                machines[0].remount();
            }
        }
        self.bring_up(&mut machines).await
    }

    /// Restores all files of a node, including its metadata log.
    pub(super) async fn restore_node(&mut self) -> Done {
        let node = self.one_of(&self.cluster.members());
        let backup = self.old_backup(node).await?;
        let what = format!("restore node {node} from the backup of {}", backup.taken);
        self.replace_all_files(node, &backup, what).await
    }

    /// Restores one or all log directories of a broker, but not its metadata log.
    pub(super) async fn restore_logs(&mut self) -> Done {
        let broker = self.any_broker();
        let backup = self.old_backup(broker).await?;
        let mut machines = self.outage_ending_with(broker).await;
        let mut dirs = self.shuffled(data_dirs(machines[0].disk()));
        dirs.retain(|dir| data_dirs(&backup.files).contains(dir));
        dirs.truncate(self.one_of(&[1, usize::MAX]));
        self.env
            .log(format!("restore {dirs:?} on node {broker} from the backup of {}", backup.taken));
        machines[0].change_files(Loss::Files, |disk| replace_dirs(disk, &dirs, &backup.files))?;
        machines[0].remount();
        self.bring_up(&mut machines).await
    }

    /// Empties one or all log directories of a broker, or all directories of a node.
    pub(super) async fn wipe_disk(&mut self) -> Done {
        let empty = Backup::of(&SimDisk::new(self.env.trace.clone()));
        if self.rng.u8(..3) == 0 {
            let node = self.one_of(&self.cluster.members());
            return self.replace_all_files(node, &empty, format!("wipe node {node}")).await;
        }
        let broker = self.any_broker();
        let mut machines = self.outage_ending_with(broker).await;
        let mut dirs = self.shuffled(data_dirs(machines[0].disk()));
        dirs.truncate(self.one_of(&[1, usize::MAX]));
        self.env.log(format!("wipe {dirs:?} on node {broker}"));
        machines[0].change_files(Loss::Files, |disk| replace_dirs(disk, &dirs, &empty.files))?;
        self.bring_up(&mut machines).await
    }

    /// Removes only the metadata log of a node, which then copies it from the quorum again.
    pub(super) async fn lose_metadata(&mut self) -> Done {
        let _turn = self.cluster.quorum_change.lock().await;
        // a mistake shows best where no other replica can make up for it
        let image = Arc::clone(&self.env.observer.borrow().image);
        let partitions = image.topics().flat_map(|topic| topic.partitions.iter());
        let alone = partitions.filter(|it| it.replicas.len() == 1);
        let mut nodes: Vec<_> = alone.filter_map(|it| machine_of(it.leader)).collect();
        nodes.sort_unstable();
        nodes.push(self.one_of(&self.cluster.members()));
        let node = self.one_of(&nodes);
        let mut machine = self.cluster.hold(node).await;
        shut_down(self.env, &mut machine, self.stop_or_kill()).await;
        if self.cluster.can_lose_metadata(node).await? {
            self.env.log(format!("remove the metadata log of node {node}"));
            machine.remove_metadata_log().map_err(|error| error.to_string())?;
        }
        start(self.env, &mut machine).await
    }

    /// Removes the directory of one replica that clients write to.
    pub(super) async fn wipe_partition(&mut self) -> Done {
        let broker = self.any_broker();
        let mut machines = self.outage_ending_with(broker).await;
        let replicas = self.shuffled(machines[0].disk().replicas());
        let targets = match self.env.config.runs(Workload::Transactions) {
            true => all_partitions(&self.env.config),
            false => user_partitions(&self.env.config),
        };
        if let Some((_, dir)) = replicas.iter().find(|(partition, _)| targets.contains(partition)) {
            self.env.log(format!("remove {} on node {broker}", dir.display()));
            machines[0].change_files(Loss::Files, |disk| disk.remove_dir(dir))?;
        }
        self.bring_up(&mut machines).await
    }
}

fn replace_dirs(disk: &SimDisk, dirs: &[PathBuf], backup: &SimDisk) -> io::Result<()> {
    dirs.iter().try_for_each(|dir| disk.replace_dir(dir, backup))
}
