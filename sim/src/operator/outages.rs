//! Outages of several nodes, which return in any order and far apart.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use tokio::time::sleep;

use super::{Done, Operator};
use crate::cluster::Held;
use crate::environment::Environment;
use crate::machine::{Machine, Shutdown};

/// Ends a node's process, unless it is down already.
pub(super) async fn shut_down(env: &Environment, machine: &mut Machine, how: Shutdown) {
    if machine.is_running() {
        let verb = match how {
            Shutdown::Clean => "stop",
            Shutdown::Kill => "kill",
            Shutdown::LoseTail => "kill and lose the unsynced data of",
            Shutdown::Power => "cut the power of",
        };
        env.log(format!("{verb} node {}", machine.host_id));
        machine.shut_down(how).await;
    }
}

/// Starts a node, unless it is running.
pub(super) async fn start(env: &Environment, machine: &mut Machine) -> Done {
    if !machine.is_running() {
        env.log(format!("start node {}", machine.host_id));
        machine.boot().await?;
        env.log(format!("node {} is ready", machine.host_id));
        env.disturb();
    }
    Ok(())
}

impl Operator<'_> {
    pub(super) fn stop_or_kill(&mut self) -> Shutdown {
        self.one_of(&[Shutdown::Clean, Shutdown::Kill])
    }

    /// Picks the time between the turns of two nodes. In a large cluster, the first node to start
    /// would otherwise wait minutes for the quorum.
    fn draw_gap_ms(&mut self, choices: &[u64]) -> u64 {
        self.one_of(choices).div_ceil(if self.env.topology.is_large() { 20 } else { 1 })
    }

    /// Takes nodes down at once or one after the other, the first of `machines` last; `how` gives
    /// the way for each index. Often one node goes early, so that it lags behind.
    pub(super) async fn take_down(
        &mut self,
        machines: &mut [Held<'_>],
        how: impl Fn(usize) -> Shutdown,
    ) {
        let env = self.env;
        if let [_, _, .., laggard] = machines
            && self.rng.bool()
        {
            shut_down(env, laggard, self.stop_or_kill()).await;
            self.wait_for_writes().await;
        }
        let gap = Duration::from_millis(self.draw_gap_ms(&[0, 0, 100, 1_000]));
        let in_order = machines.iter_mut().enumerate().rev().zip(0..);
        join_all(in_order.map(async |((index, machine), turn)| {
            if !gap.is_zero() {
                sleep(gap * turn).await;
            }
            shut_down(env, machine, how(index)).await;
        }))
        .await;
    }

    /// Starts nodes in random order, at once or up to several seconds apart. More often than not,
    /// the first of `machines` is the first to return.
    pub(super) async fn bring_up(&mut self, machines: &mut [Held<'_>]) -> Done {
        let env = self.env;
        let keeps_first = usize::from(self.rng.bool()).min(machines.len());
        self.rng.shuffle(&mut machines[keeps_first..]);
        let max_gap_ms = self.draw_gap_ms(&[1, 500, 4_000, 8_000]);
        let mut at_ms = self.rng.u64(..1_000);
        let starts = machines.iter_mut().filter(|machine| !machine.is_running()).map(|machine| {
            let delay = Duration::from_millis(at_ms);
            at_ms += self.rng.u64(..max_gap_ms);
            async move {
                sleep(delay).await;
                start(env, machine).await
            }
        });
        try_join_all(starts).await.map(drop)
    }

    /// Takes all nodes down in the same way, and brings them back.
    pub(super) async fn restart_all(&mut self, how: Shutdown) -> Done {
        let members = self.shuffled(self.cluster.members());
        let mut machines = self.cluster.hold_all(&members).await;
        self.take_down(&mut machines, |_| how).await;
        self.bring_up(&mut machines).await
    }

    /// Kills one, two or all nodes. One, two or all of those lose their unsynced data.
    pub(super) async fn lose_tails(&mut self) -> Done {
        let first = self.any_broker();
        let mut members = self.members_from(first);
        members.truncate(self.one_of(&[1, 2, usize::MAX, usize::MAX]));
        let victims = self.one_of(&[1, 2, usize::MAX]);
        let mut machines = self.cluster.hold_all(&members).await;
        let how = |index| if index < victims { Shutdown::LoseTail } else { Shutdown::Kill };
        self.take_down(&mut machines, how).await;
        self.bring_up(&mut machines).await
    }

    /// Restarts two nodes while each one's name leads to the other, as when containers return with
    /// each other's address, and corrects the names some seconds later.
    pub(super) async fn swap_names(&mut self) -> Done {
        let env = self.env;
        let [one, other, ..] = self.shuffled(self.cluster.members())[..] else { return Ok(()) };
        let mut machines = self.cluster.hold_all(&[one, other]).await;
        let how = self.stop_or_kill();
        self.take_down(&mut machines, |_| how).await;
        env.log(format!("swap the names of nodes {one} and {other}"));
        env.net.names.swap(Some([one, other]));
        let duration = Duration::from_millis(self.rng.u64(2_000..10_000));
        let correct = async {
            sleep(duration).await;
            env.log("correct the names".to_owned());
            env.net.names.swap(None);
            env.disturb();
        };
        tokio::join!(biased; self.bring_up(&mut machines), correct).0
    }
}
