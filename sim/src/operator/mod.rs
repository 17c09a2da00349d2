//! The operator, who runs one procedure at a time while machine faults go on.
//!
//! The operator acts as a person would: through the Kafka protocol, by stopping and starting nodes,
//! and on the files of stopped nodes. Commands may fail or time out. A procedure leaves every node
//! that is in service running.
//!
//! | module | procedures |
//! |---|---|
//! | `outages` | stopping several nodes and bringing them back; swapped names |
//! | `settings` | `min.insync.replicas` |
//! | `reassignments` | starting, replacing and cancelling reassignments; preferred elections |
//! | `topics` | creating and deleting topics; deleting records |
//! | `membership` | adding and removing voters and brokers; duplicate ids |
//! | `disks` | backups, restores and wiped directories |
//! | `damage` | flipped bits, bad sectors and lost segments on a minority of replicas |
//! | `elections` | leaders that die in quick succession |
//! | `incidents` | faults that last and long work, after all other faults |
//! | `requests` | single requests to one broker, which the others use |

mod damage;
mod disks;
mod elections;
mod incidents;
mod membership;
mod outages;
mod reassignments;
mod requests;
mod settings;
mod topics;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use disks::Backup;
use fastrand::Rng;
use ottla_client::admin::Refusal;
use ottla_client::{Admin, ClientError};
use ottla_wire::base::TopicPartition;
use tokio::time::{Instant, sleep, sleep_until};

use crate::check::observer::machine_of;
use crate::cluster::Cluster;
use crate::environment::Environment;
use crate::fault::{Fault, Scope};
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::plan::Event;

/// The result of a procedure. An error is a violation that ends the run.
type Done = Result<(), String>;

/// The operator of one cluster.
pub(crate) struct Operator<'a> {
    cluster: &'a Cluster,
    env: &'a Environment,
    /// The source of the current procedure's choices.
    rng: Rng,
    /// The latest backup of each node.
    backups: BTreeMap<HostId, Backup>,
    /// Whether the spare machine has been put into service.
    has_used_spare: bool,
    /// Whether the procedures are the only faults of the run.
    acts_alone: bool,
}

impl<'a> Operator<'a> {
    pub(crate) fn new(cluster: &'a Cluster) -> Self {
        let (env, rng) = (&*cluster.env, Rng::with_seed(0));
        Self {
            cluster,
            env,
            rng,
            backups: BTreeMap::new(),
            has_used_spare: false,
            acts_alone: false,
        }
    }

    /// Runs the procedures of `plan`, each at its time or when the one before has ended.
    ///
    /// # Errors
    /// A violation that ends the run.
    pub(crate) async fn run(mut self, begun: Instant, plan: &[Event]) -> Done {
        self.acts_alone = plan.iter().all(|event| event.fault.scope() == Scope::Operator);
        if plan.iter().any(|it| matches!(it.fault, Fault::RestoreNode | Fault::RestoreLogs)) {
            self.back_up_all();
        }
        for event in plan.iter().filter(|event| event.fault.scope() == Scope::Operator) {
            sleep_until(begun + event.at).await;
            // seed each procedure separately, so that it keeps its choices in a minimized plan
            let at = u64::try_from(event.at.as_millis()).unwrap_or(0);
            self.rng = Rng::with_seed(self.env.seed.rotate_left(32) ^ at);
            self.env.trace.note("fault", event.fault as u64, &[]);
            self.env.log(format!("{} begins", event.fault));
            self.run_procedure(event.fault).await?;
        }
        Ok(())
    }

    async fn run_procedure(&mut self, fault: Fault) -> Done {
        match fault {
            Fault::LoseTail => self.lose_tails().await,
            Fault::StopAll => self.restart_all(Shutdown::Clean).await,
            Fault::KillAll => self.restart_all(Shutdown::Kill).await,
            Fault::PowerAll => self.restart_all(Shutdown::Power).await,
            Fault::SwappedNames => self.swap_names().await,
            Fault::MinIsr => self.change_min_isr().await,
            Fault::Reassign => self.run_reassignments().await,
            Fault::DeleteRecords => self.delete_records().await,
            Fault::CreateTopics => self.create_topics().await,
            Fault::DeleteTopics => self.delete_topic().await,
            Fault::Voters => self.remove_and_add_voter().await,
            Fault::AddBroker => self.add_broker().await,
            Fault::RemoveBroker => self.remove_broker().await,
            Fault::RestoreNode => self.restore_node().await,
            Fault::RestoreLogs => self.restore_logs().await,
            Fault::DuplicateId => self.start_duplicate().await,
            Fault::WipeDisk => self.wipe_disk().await,
            Fault::WipePartition => self.wipe_partition().await,
            Fault::FlipBits => self.flip_bits().await,
            Fault::LoseSegments => self.lose_segments().await,
            Fault::TwoElections => self.fail_two_leaders().await,
            Fault::Elect => self.rotate_leaders().await,
            Fault::FlipHeaders => self.flip_headers().await,
            Fault::BadSector => self.break_sector().await,
            Fault::LoseMetadata => self.lose_metadata().await,
            other => Err(format!("{other} is not a procedure of the operator")),
        }
    }

    /// Runs an admin command and logs its result. Returns whether it succeeded.
    async fn command(
        &self,
        what: String,
        call: impl AsyncFnOnce(&Admin) -> Result<Result<(), Refusal>, ClientError>,
    ) -> Result<bool, String> {
        let result = call(&self.cluster.admin()?).await;
        self.env.log(match &result {
            Ok(Ok(())) => what,
            Ok(Err(refusal)) => format!("{what}: refused: {refusal}"),
            Err(error) => format!("{what}: failed: {error}"),
        });
        Ok(matches!(result, Ok(Ok(()))))
    }

    /// Waits for a random time in a range of milliseconds.
    async fn wait(&mut self, range_ms: Range<u64>) {
        sleep(Duration::from_millis(self.rng.u64(range_ms))).await;
    }

    /// Waits long enough for the producers to find new leaders and write to them.
    async fn wait_for_writes(&mut self) {
        self.wait(1_500..3_500).await;
    }

    fn shuffled<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        self.rng.shuffle(&mut items);
        items
    }

    /// Picks one of `items`, which must not be empty.
    fn one_of<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.rng.usize(..items.len())].clone()
    }

    /// The replicas of a partition in the order of assignment, but its leader first, if there are
    /// three and all are in sync.
    fn three_in_sync(&self, partition: &TopicPartition) -> Option<[HostId; 3]> {
        let observer = self.env.observer.borrow();
        let image = observer.image.partition(&partition.topic, partition.partition)?;
        let mut replicas = image.replicas.clone();
        replicas.sort_by_key(|id| *id != image.leader);
        let ids: Vec<_> = replicas.into_iter().filter_map(machine_of).collect();
        let is_settled = image.isr.len() == ids.len()
            && image.removing_replicas.is_empty()
            && ids.iter().all(|id| !observer.damaged.contains(id));
        ids.try_into().ok().filter(|_| is_settled)
    }

    fn any_broker(&mut self) -> HostId {
        self.one_of(&self.cluster.brokers())
    }

    /// Returns all members in random order, but `first` first.
    fn members_from(&mut self, first: HostId) -> Vec<HostId> {
        let mut members = self.shuffled(self.cluster.members());
        members.sort_by_key(|id| *id != first);
        members
    }
}
