//! The [incidents](Incident) with which runs of the swarm end. Unlike a procedure, an incident has
//! the cluster to itself, so it can demand service by a deadline while its fault lasts.
//!
//! | module | contents |
//! |---|---|
//! | `probe` | the topic that an incident creates, and the writes that must succeed |
//! | `nodes` | duplicates, outdated addresses, crowded voters and former ones |
//! | `replicas` | trims and unclean elections while a replica is down |
//! | `load` | catching up, and moves between log directories |
//! | `files` | dead disks, removed segments and damaged transaction indexes |

mod files;
mod load;
mod nodes;
mod probe;
mod replicas;

use std::time::Duration;

use fastrand::Rng;
use tokio::time::{Instant, sleep};

use super::{Done, Operator};
use crate::check::progress::await_full_isr;
use crate::swarm::incident::Incident;

/// How long any step may take that a healthy cluster must complete. It covers a failover with the
/// longest session.
const DEADLINE: Duration = Duration::from_secs(30);
/// The pause between two attempts at such a step.
const BACKOFF: Duration = Duration::from_millis(100);

/// Fails with `why` unless the demand `is_met`.
fn ensure(is_met: bool, why: impl FnOnce() -> String) -> Done {
    if is_met { Ok(()) } else { Err(why()) }
}

/// Repeats `attempt` until it succeeds, and returns its last error after [`DEADLINE`].
async fn retry<T>(attempt: impl AsyncFn() -> Result<T, String>) -> Result<T, String> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(BACKOFF).await,
            result => return result.map_err(|why| format!("after {DEADLINE:?}, {why}")),
        }
    }
}

impl Operator<'_> {
    /// Runs `incident`, unless earlier procedures have changed the voters.
    ///
    /// # Errors
    /// A violation that ends the run.
    pub(crate) async fn run_incident(mut self, incident: Incident) -> Done {
        let topology = &self.env.topology;
        if topology.voters.len() >= 3 && !self.cluster.can_lose_metadata(topology.voters[0]).await?
        {
            return Ok(());
        }
        self.rng = Rng::with_seed(self.env.seed ^ 0x0073_7465_7073);
        self.env.log(format!("{incident:?} begins"));
        self.env.disturb();
        let result = match incident {
            Incident::WrongReplacement => self.replace_voter_wrongly().await,
            Incident::DuplicateLoop => self.elect_beside_duplicate().await,
            Incident::OutdatedAddress => self.run_with_outdated_address().await,
            Incident::Crowd => self.crowd_voter().await,
            Incident::FormerVoter => self.stall_former_voter().await,
            Incident::DeadDisk => self.add_dead_disk().await,
            Incident::Trim => self.trim_without_replica().await,
            Incident::UncleanElection => self.elect_uncleanly().await,
            Incident::ColdBacklog => self.read_cold_backlog().await,
            Incident::BusyMove => self.move_busy_partition().await,
            Incident::RemovedSegments => self.remove_segments().await,
            Incident::RottenIndex => self.flip_transaction_indexes().await,
        };
        result.map_err(|why| format!("in the incident {incident:?}, {why}"))?;
        self.env.log(format!("{incident:?} ends"));
        self.delete_probe().await?;
        self.env.disturb();
        await_full_isr(self.cluster, Duration::ZERO).await
    }
}
