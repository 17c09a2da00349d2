//! A snapshot of the brokers, partitions and metadata quorum, for commands that change a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::messages::DescribeQuorumResponse;
use ottla_client::messages::describe_quorum_response::ReplicaState;
use ottla_client::{Admin, Route};
use ottla_metadata::reports::{HiddenPartition, HiddenReport, HiddenTopic};
use ottla_placement::{LogDir, Placement};
use ottla_wire::base::TopicPartition;

use crate::hidden::{Hidden, some_partitions};
use crate::probe::{NO_QUORUM, is_without_quorum};
use crate::{Error, counted};

/// A quorum member that the active controller has not heard from for this long counts as down.
pub const SESSION_TIMEOUT_MS: i64 = 2_000;

/// How often, and after what pause, a cluster without a quorum leader is asked again, so that an
/// election does not fail a command.
const QUORUM_RETRIES: u32 = 10;
const QUORUM_RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Describes the quorum, waiting out an election.
async fn describe_quorum(admin: &Admin) -> Result<DescribeQuorumResponse, Error> {
    for _ in 0..QUORUM_RETRIES {
        match admin.describe_quorum().await {
            Err(error) if is_without_quorum(&error) => tokio::time::sleep(QUORUM_RETRY_PAUSE).await,
            described => return Ok(described?),
        }
    }
    Err(Error::Unavailable(NO_QUORUM.to_owned()))
}

/// A registered broker.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// Whether the controller has fenced it.
    pub is_fenced: bool,
    /// Whether it receives no new replicas.
    pub is_cordoned: bool,
    /// Its online log directories, if it was asked for them.
    pub dirs: Option<Vec<LogDir>>,
}

/// The replicas of a partition.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// The leader, if that is a running broker.
    pub leader: Option<i32>,
    /// All replicas, including those that a reassignment is adding or removing.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// The replicas that a reassignment is adding.
    pub adding: Vec<i32>,
    /// The replicas that it is removing.
    pub removing: Vec<i32>,
}

impl Partition {
    /// Whether a reassignment is in progress.
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The replicas once the reassignment in progress, if any, has completed.
    pub fn target(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }

    /// The replicas before the reassignment in progress, if any.
    pub fn original(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.adding.contains(id)).collect()
    }
}

/// The state of a cluster that has a quorum.
#[derive(Clone, Debug, Default)]
pub struct ClusterState {
    /// The brokers, by id.
    pub brokers: BTreeMap<i32, Broker>,
    /// The partitions of the topics that the caller may describe.
    pub partitions: BTreeMap<TopicPartition, Partition>,
    /// The other topics, which a verdict must not take for absent.
    pub hidden: Hidden,
    /// The quorum leader.
    pub active_controller: i32,
    /// The voters, and whether each is running.
    pub voters: BTreeMap<i32, bool>,
    /// The observers, and whether each is running.
    pub observers: BTreeMap<i32, bool>,
}

impl ClusterState {
    /// Reads the state. Fails without a quorum, because the brokers' metadata is then stale.
    pub async fn fetch(admin: &Admin) -> Result<Self, Error> {
        let quorum = describe_quorum(admin).await?;
        let mut state = Self::default();
        for broker in admin.describe_cluster_with(true).await?.brokers {
            let rack = broker.rack.as_ref().map(|rack| rack.as_str().to_owned());
            state.brokers.insert(
                broker.broker_id.0,
                Broker { rack, is_fenced: broker.is_fenced, ..Broker::default() },
            );
        }
        state.read_quorum(&quorum);
        // List reassignments before and after the topics. One that starts or completes in between
        // would otherwise pass for a partition with a higher replication factor.
        let mut moving = admin.all_reassignments().await?;
        for topic in admin.list_topics().await? {
            let name = topic.name.as_ref().map(|name| name.as_str()).unwrap_or_default();
            for it in &topic.partitions {
                let partition = Partition {
                    leader: Some(it.leader_id.0).filter(|id| state.is_live_broker(*id)),
                    replicas: it.replica_nodes.iter().map(|id| id.0).collect(),
                    isr: it.isr_nodes.iter().map(|id| id.0).collect(),
                    ..Partition::default()
                };
                state.partitions.insert(TopicPartition::new(name, it.partition_index), partition);
            }
        }
        state.hidden = Hidden::fetch(admin, Route::Any).await?;
        moving.extend(admin.all_reassignments().await?);
        for it in moving {
            if let Some(partition) = state.partitions.get_mut(&it.partition) {
                partition.replicas = it.replicas;
                partition.adding = it.adding;
                partition.removing = it.removing;
            }
        }
        Ok(state)
    }

    /// The topics with a reassignment in progress, including hidden ones.
    pub fn moving_topics(&self) -> BTreeSet<String> {
        let moving = self.partitions.iter().filter(|(_, it)| it.is_moving());
        let hidden = self.hidden.topics().filter(|topic| {
            topic.partitions.iter().any(|it| !it.adding.is_empty() || !it.removing.is_empty())
        });
        moving.map(|(at, _)| at.topic.to_string()).chain(hidden.map(|it| it.name.clone())).collect()
    }

    fn read_quorum(&mut self, response: &DescribeQuorumResponse) {
        let Some(quorum) = response.topics.first().and_then(|it| it.partitions.first()) else {
            return;
        };
        // Compare with the newest timestamp: this machine's clock may differ from the broker's.
        let members = quorum.current_voters.iter().chain(&quorum.observers);
        let now_ms = members.map(|it| it.last_fetch_timestamp).max().unwrap_or(0);
        let member = |it: &ReplicaState| {
            let id = it.replica_id.0;
            let is_heard = now_ms - it.last_fetch_timestamp < SESSION_TIMEOUT_MS;
            (id, is_heard && !self.brokers.get(&id).is_some_and(|broker| broker.is_fenced))
        };
        self.voters = quorum.current_voters.iter().map(member).collect();
        self.observers = quorum.observers.iter().map(member).collect();
        self.active_controller = quorum.leader_id.0;
    }

    /// Whether this id is that of a registered, unfenced broker.
    pub fn is_live_broker(&self, id: i32) -> bool {
        self.brokers.get(&id).is_some_and(|broker| !broker.is_fenced)
    }

    /// The assignment once all reassignments in progress have completed.
    pub fn targets(&self) -> Placement {
        self.partitions.iter().map(|(at, it)| (at.clone(), it.target())).collect()
    }

    /// Describes the partitions that satisfy `test`, as in `3 partitions (such as t-0)`. `None` if
    /// there are none.
    pub fn describe(&self, test: impl Fn(&Partition) -> bool) -> Option<String> {
        some_of(self.partitions.iter().filter(|(_, it)| test(it)).map(|(at, _)| at))
    }

    /// Like [`describe`](Self::describe), for the partitions of hidden topics. It names none.
    pub fn describe_hidden(&self, test: impl Fn(&Partition) -> bool) -> Option<String> {
        let all = self.hidden.partitions().map(|it| Partition {
            leader: Some(it.leader).filter(|id| self.is_live_broker(*id)),
            replicas: it.replicas.clone(),
            isr: it.isr.clone(),
            adding: it.adding.clone(),
            removing: it.removing.clone(),
        });
        some_partitions(all.filter(test).count())
    }

    /// Describes the visible partitions that satisfy `test`, or else the hidden ones.
    pub fn describe_any(&self, test: impl Fn(&Partition) -> bool) -> Option<String> {
        self.describe(&test).or_else(|| self.describe_hidden(&test))
    }
}

/// Counts partitions and names the first. `None` if there are none.
pub fn some_of<'a>(mut all: impl Iterator<Item = &'a TopicPartition>) -> Option<String> {
    let first = all.next()?;
    Some(match all.count() {
        0 => format!("1 partition ({first})"),
        more => format!("{} (such as {first})", counted(more + 1, "partition")),
    })
}

/// Fixtures for the tests of other crates.
#[doc(hidden)]
impl ClusterState {
    /// A healthy cluster whose brokers 1 to 3 are voters, with one partition of `t` for each
    /// replica list.
    pub fn example(brokers: i32, partitions: &[&[i32]]) -> Self {
        let partition = |(index, replicas): (i32, &&[i32])| {
            let (leader, isr) = (replicas.first().copied(), replicas.to_vec());
            let it = Partition { leader, replicas: isr.clone(), isr, ..Partition::default() };
            (TopicPartition::new("t", index), it)
        };
        Self {
            brokers: (1..=brokers).map(|id| (id, Broker::default())).collect(),
            partitions: (0..).zip(partitions).map(partition).collect(),
            hidden: Hidden::default(),
            active_controller: 1,
            voters: (1..=brokers.min(3)).map(|id| (id, true)).collect(),
            observers: (4..=brokers).map(|id| (id, true)).collect(),
        }
    }

    /// Makes `secret` the only hidden topic, with one partition that has these replicas and ISR.
    pub fn hide(&mut self, replicas: &[i32], isr: &[i32]) {
        let (leader, replicas, isr) =
            (*isr.first().unwrap_or(&-1), replicas.to_vec(), isr.to_vec());
        let partitions = vec![HiddenPartition { leader, replicas, isr, ..Default::default() }];
        let topics = vec![HiddenTopic { name: "secret".to_owned(), min_isr: 1, partitions }];
        self.hidden = HiddenReport { has_authorizer: true, topics }.into();
    }

    /// Fences a broker as the controller would.
    pub fn kill(&mut self, id: i32) {
        self.brokers.entry(id).or_default().is_fenced = true;
        for members in [&mut self.voters, &mut self.observers] {
            members.entry(id).and_modify(|is_running| *is_running = false);
        }
        for partition in self.partitions.values_mut() {
            partition.isr.retain(|other| *other != id);
            partition.leader = partition.isr.first().copied();
        }
    }
}
