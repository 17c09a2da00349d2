//! The steps of the outages that `check::failover` times, and of the operator's incidents.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::try_join;
use ottla_runtime::random;

use super::faults::HANG_SLOWDOWN;
use super::{Machine, Shutdown};
use crate::net::HostId;
use crate::topology::{CONTROLLER_PORT, Roles};

impl Machine {
    /// Makes the writes to the partitions' logs that start before `end` hang, once the broker has
    /// found the disk slow. At random, all its other disk calls hang too.
    pub(crate) async fn hang_until(&self, end: impl Future<Output = ()>) {
        self.net.mark_down();
        self.disk.set_stalling(true);
        if random().is_multiple_of(3) {
            self.env.world.slow_work(&self.clock, HANG_SLOWDOWN);
        }
        end.await;
        self.env.world.slow_work(&self.clock, 1);
        self.disk.set_stalling(false);
        self.allow_for_hang(Duration::ZERO);
    }

    /// Kills the broker as if behind a load balancer: no controller gets a refusal from it,
    /// provided that it boots at once.
    pub(crate) async fn kill_unnoticed(&mut self) {
        self.net.power_off();
        self.shut_down(Shutdown::Kill).await;
        self.net.bind(CONTROLLER_PORT);
    }

    /// Boots a killed machine, whose disk hangs from when the broker loads its logs until `end`.
    /// The broker replicates the metadata by then.
    ///
    /// # Errors
    /// `end` fails, or the broker does not start.
    pub(crate) async fn boot_slowly(
        &mut self,
        end: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        let (world, clock) = (Rc::clone(&self.env.world), self.clock.clone());
        let onset = actix_rt::spawn({
            let (disk, world, clock) = (self.disk.clone(), Rc::clone(&world), clock.clone());
            async move {
                disk.segment_opened().await;
                world.slow_work(&clock, HANG_SLOWDOWN);
            }
        });
        let end = async {
            let result = end.await;
            onset.abort();
            world.slow_work(&clock, 1);
            result
        };
        try_join(self.boot(), end).await?;
        self.allow_for_hang(Duration::ZERO);
        Ok(())
    }

    /// Gives the stopped broker another log directory.
    pub(crate) fn add_dir(&mut self, name: &'static str) {
        self.dirs.push(name);
    }

    /// Gives the node another [list of voters](crate::topology::Topology::voter_list) for its next
    /// start.
    pub(crate) fn override_voters(&mut self, machine_of: impl Fn(HostId) -> Option<HostId>) {
        self.overrides.push(self.env.topology.voter_list(machine_of));
    }

    /// Gives the node other roles for its next start.
    pub(crate) fn override_roles(&mut self, roles: Roles) {
        self.overrides.push(("process.roles", roles.to_string()));
        self.overrides.push(("listeners", self.env.topology.listeners(self.host_id, roles)));
    }
}
