//! The metadata quorum by `openraft`.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::error::{InitializeError, InstallSnapshotError, RaftError};
use openraft::metrics::WaitError;
use openraft::raft::AppendEntriesResponse;
use openraft::{Config, EmptyNode, LogId, Raft, RaftMetrics, SnapshotPolicy, StorageHelper};
use ottla_log::storage::{Disk, JoiningMark, LogEnv};
use ottla_metadata::{MetadataImage, MetadataRecord};
use ottla_runtime::now;
use ottla_wire::base::{BrokerId, Offset, Tick};
use tokio::sync::{OwnedMutexGuard, mpsc};

use super::agreement::Agreement;
use super::log_store::LogStore;
use super::members::{Members, NotChanged, Part};
use super::network::{Network, Quorum};
use super::snapshots::Snapshots;
use super::state_machine::{Newest, StateMachine};
use super::types::{NodeId, TypeConfig, broker_id, node_id};
use super::votes::Votes;
use super::wire::{Answer, Malformed, PieceTaken, Request, Standing};
use super::write::{NotWritten, Writer};
use super::{BoxFuture, Committed, Consensus, ConsensusError, Proposed, io_error};

/// Where and how a node takes part in the quorum.
#[derive(Clone, Debug)]
pub struct RaftSettings {
    /// This node.
    pub node: BrokerId,
    /// The file system and the health of the metadata log's directory.
    pub env: LogEnv,
    /// `__cluster_metadata-0`, in `metadata.log.dir`.
    pub dir: PathBuf,
    /// A snapshot is written after so many entries.
    pub entries_per_snapshot: u64,
    /// Held by whoever has the log open in this process.
    pub lease: LogLease,
}

/// Leave to have the metadata log open. A node that died without closing it gives it back when the
/// last of its tasks has ended, so that the next one never writes beside it.
#[derive(Clone, Debug, Default)]
pub struct LogLease {
    held: Arc<tokio::sync::Mutex<()>>,
    applied: Arc<AtomicU64>,
}

/// A lease that was taken: held by all that may write in the metadata log's directory.
#[derive(Clone, Debug)]
pub(super) struct Lease {
    _held: Arc<OwnedMutexGuard<()>>,
    /// How many entries this process has applied, whoever held the lease.
    applied: Arc<AtomicU64>,
}

impl LogLease {
    /// Waits until nobody has the log open.
    async fn take(&self) -> Lease {
        let held = Arc::new(Arc::clone(&self.held).lock_owned().await);
        Lease { _held: held, applied: Arc::clone(&self.applied) }
    }
}

impl Lease {
    /// Entries up to this one are applied.
    pub(super) fn applied(&self, last: &LogId<NodeId>) {
        self.applied.fetch_max(last.index + 1, Ordering::Relaxed);
    }

    /// Refuses a log that lacks what this process has applied: somebody took it away under the
    /// running broker, which must not take that for the deletion of all topics.
    fn check(&self, settings: &RaftSettings, found: u64) -> Result<(), ConsensusError> {
        let known = self.applied.load(Ordering::Relaxed);
        if found >= known {
            return Ok(());
        }
        let what = format!(
            "the metadata log had {known} entries and now has {found}: it was removed or \
             replaced while the broker was running"
        );
        let error = io_error("keep using", &settings.dir, io::Error::other(what));
        Err(settings.env.health.fail(error).into())
    }
}

/// A node of the quorum.
pub struct RaftConsensus {
    raft: Raft<TypeConfig>,
    log: LogStore,
    newest: Newest,
    members: Members,
    writer: Writer,
    agreement: Agreement,
    votes: Votes,
    joining: JoiningMark,
    disk: Arc<dyn Disk>,
    has_led: bool,
}

/// A node that has just started, with the state that its log held.
pub struct Started {
    /// The node.
    pub consensus: RaftConsensus,
    /// The state at the end of its log.
    pub image: Arc<MetadataImage>,
}

/// Entries a follower may still need after a snapshot.
const KEEP_ENTRIES: u64 = 64;

/// How often a leader tells its followers that it is there; a single voter tells nobody.
const HEARTBEAT_MS: u64 = 100;

/// After how long without a leader the first voter wants to be elected; each further one waits so
/// much longer: two that are alike would stand in each other's
/// way again and again.
const ELECTION_MS: u64 = 200;

/// So many voters wait for different times where ids alone decide.
const VOTERS: u64 = 5;

/// How long a single voter may take to elect itself and to apply its log.
const PATIENCE: Duration = Duration::from_secs(60);

/// How often one of several voters says that it waits for others.
const WAITING: Duration = Duration::from_secs(10);

fn config(settings: &RaftSettings, voters: &[BrokerId]) -> Config {
    let listed = voters.iter().position(|voter| *voter == settings.node);
    let turn =
        listed.map_or((node_id(settings.node) + VOTERS - 1) % VOTERS, |before| before as u64);
    let election_ms = ELECTION_MS * (turn + 1);
    Config {
        cluster_name: "metadata".to_owned(),
        heartbeat_interval: HEARTBEAT_MS,
        election_timeout_min: election_ms,
        // none is drawn: those of two voters never meet
        election_timeout_max: election_ms + 1,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(settings.entries_per_snapshot),
        max_in_snapshot_log_to_keep: KEEP_ENTRIES,
        ..Config::default()
    }
}

impl RaftConsensus {
    /// Opens the log of a node that is the only voter, and applies what it holds. From then on
    /// committed entries go to `committed`.
    pub async fn start(
        settings: RaftSettings,
        committed: mpsc::Sender<Committed>,
        now: Tick,
    ) -> Result<Started, ConsensusError> {
        let alone = Quorum::alone(settings.node);
        let consensus = Self::open(settings, alone, committed, now).await?;
        if consensus.may_begin() {
            consensus.begin().await?;
        }
        Ok(Started { image: consensus.catch_up().await?, consensus })
    }

    /// Opens the log of one of several voters. It [answers](Self::answer) the others from now on,
    /// and hands on what is committed once it has [caught up](Self::catch_up). If it
    /// [may](Self::may_begin), somebody has to let it [begin](Self::begin) the log.
    pub async fn open(
        settings: RaftSettings,
        quorum: Quorum,
        committed: mpsc::Sender<Committed>,
        now: Tick,
    ) -> Result<Self, ConsensusError> {
        let lease = settings.lease.take().await;
        let disk = Arc::clone(&settings.env.disk);
        if let Err(error) = disk.list(&settings.dir)
            && error.kind() == io::ErrorKind::NotFound
        {
            lease.check(&settings, 0)?;
        }
        // the name of a new directory must survive as surely as what will lie in it
        let made = disk.create_dir_all(&settings.dir).and_then(|()| match settings.dir.parent() {
            Some(parent) => disk.sync_dir(parent),
            None => Ok(()),
        });
        made.map_err(|e| io_error("create", &settings.dir, e))?;
        let (joining, is_among_listed) = (JoiningMark::of(&settings.dir), quorum.voters.len() > 1);
        if is_among_listed || quorum.is_older {
            joining.set_if_new(&*disk)?;
        }
        let dir = settings.dir.clone();
        let snapshots = Snapshots { disk: Arc::clone(&disk), dir, lease: lease.clone() };
        let newest = snapshots.newest()?;
        let log = LogStore::open(
            settings.env.clone(),
            &settings.dir,
            newest.as_ref(),
            lease.clone(),
            now,
        )?;
        lease.check(&settings, log.entries())?;
        let machine = StateMachine::open(snapshots, committed)?;
        let forgot = log.is_pristine() || is_among_listed && joining.is_set(&*disk)?;
        let config = Arc::new(config(&settings, &quorum.voters));
        let node = node_id(settings.node);
        let members =
            StorageHelper::new(&mut log.clone(), &mut machine.clone()).get_membership().await;
        let members =
            members.map_err(|error| io_error("read", &settings.dir, io::Error::other(error)))?;
        let has_led = members.effective().voter_ids().count() > 1 && log.resign(node);
        let (agreement, peers) = (Agreement::new(), Arc::clone(&quorum.peers));
        let network = Network { peers, agreement: agreement.clone() };
        let raft = Raft::new(node, config, network, log.clone(), machine.clone()).await;
        let raft = raft.map_err(|_| ConsensusError::Stopped)?;
        let newest = machine.newest();
        let peers = Arc::clone(&quorum.peers);
        let votes = Votes::new(raft.clone(), quorum, forgot);
        let writer =
            Writer { raft: raft.clone(), newest: newest.clone(), peers, pen: Arc::default() };
        let members = Members::of(raft.clone());
        Ok(Self { raft, log, newest, members, writer, agreement, votes, joining, disk, has_led })
    }

    /// Whether this node has no metadata, and knows of no cluster that it could have it from.
    #[must_use]
    pub fn may_begin(&self) -> bool {
        self.log.is_pristine() && !self.votes.is_older()
    }

    /// Begins the log, as each of the voters does that are listed. To be called when none of them
    /// has one: those who have lost theirs would otherwise form a majority of their own.
    ///
    /// # Errors
    /// The node has stopped, or its directory cannot be written.
    pub async fn begin(&self) -> Result<(), ConsensusError> {
        match self.votes.listed() {
            // It has set no mark, and is spared the sync.
            [_] => self.votes.has_caught_up(),
            _ => self.has_joined()?,
        }
        // each says the same, so it does not matter who is heard first
        let voters: BTreeSet<_> = self.votes.listed().iter().copied().map(node_id).collect();
        match self.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => {
                tracing::error!(%error, "cannot bootstrap the metadata quorum");
                Err(ConsensusError::Stopped)
            }
        }
    }

    /// The cluster counts on nothing that this node has lost, now and after a restart.
    pub fn has_joined(&self) -> Result<(), ConsensusError> {
        self.joining.clear(&*self.disk)?;
        self.votes.has_caught_up();
        Ok(())
    }

    /// Leaves the log to those who have one.
    pub fn wait_for_log(&self) {
        self.votes.set_older();
    }

    /// A single voter waits for nobody. Nor does one that has led: its followers would wait for it.
    async fn stand_at_once(&self) -> Result<(), ConsensusError> {
        let me = broker_id(self.raft.metrics().borrow().id);
        let agreed = self.raft.with_raft_state(|state| {
            state.membership_state.effective().voter_ids().map(broker_id).collect::<Vec<_>>()
        });
        let agreed = agreed.await.map_err(|_| ConsensusError::Stopped)?;
        let is_awaited = self.has_led && !self.votes.forgot();
        if (agreed == [me] || is_awaited) && self.raft.current_leader().await.is_none() {
            self.raft.trigger().elect().await.map_err(|_| ConsensusError::Stopped)?;
        }
        Ok(())
    }

    /// Waits until the voters have a leader and this node has applied its log. Returns the state
    /// after that, which may be behind the leader's; each later entry is handed on.
    ///
    /// # Errors
    /// The node has stopped, or a single voter cannot apply its log.
    pub async fn catch_up(&self) -> Result<Arc<MetadataImage>, ConsensusError> {
        self.stand_at_once().await?;
        let caught_up = |m: &RaftMetrics<NodeId, EmptyNode>| {
            let applied = m.last_applied.map(|id| id.index);
            m.current_leader.is_some() && applied.is_some() && applied >= m.last_log_index
        };
        loop {
            let voters = self.members.voters();
            let is_alone = voters.len() == 1 && self.members.is_voter();
            let patience = if is_alone { PATIENCE } else { WAITING };
            let waiting = self.raft.wait(Some(patience));
            match waiting.metrics(caught_up, "the metadata log is applied").await {
                Ok(m) if is_alone || m.current_leader != Some(m.id) => {
                    return Ok(self.newest.go_live());
                }
                // It may have been deposed without its knowledge.
                Ok(_) if self.raft.ensure_linearizable().await.is_ok() => {
                    return Ok(self.newest.go_live());
                }
                Ok(_) => tokio::time::sleep(Duration::from_millis(HEARTBEAT_MS)).await,
                Err(WaitError::Timeout(..))
                    if voters.is_empty() && self.votes.listed().is_empty() =>
                {
                    tracing::info!(
                        "waiting for the metadata quorum: no active controller is elected; if \
                         the other voters need this node's vote, list all voters in \
                         controller.quorum.voters"
                    );
                }
                Err(WaitError::Timeout(..)) if !is_alone => {
                    // Without metadata it knows only those of its settings.
                    let voters = if voters.is_empty() { self.votes.listed() } else { &voters };
                    let voters: Vec<_> = voters.iter().map(ToString::to_string).collect();
                    let voters = voters.join(", ");
                    tracing::info!(
                        voters,
                        "waiting for a majority of the metadata quorum's voters; if they are \
                         running, their logs show whether they can reach this node"
                    );
                }
                Err(error) => {
                    tracing::error!(%error, "the metadata log was not applied in time");
                    return Err(ConsensusError::Stopped);
                }
            }
        }
    }
}

impl RaftConsensus {
    /// Who takes part.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// The leader of the quorum and the epoch in which it was elected, if one is known.
    pub fn leader_and_epoch(&self) -> Option<(BrokerId, u64)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        metrics.current_leader.map(|leader| (broker_id(leader), metrics.current_term))
    }

    /// Whether this node led other voters when it ended.
    pub fn has_led(&self) -> bool {
        self.has_led
    }

    /// When the metadata here was the cluster's for certain.
    pub fn agreed_ms(&self) -> u64 {
        let me = broker_id(self.raft.metrics().borrow().id);
        self.agreement.newest_ms(me, &self.members.voters())
    }

    /// How the quorum stands, if this node leads it.
    fn standing(&self) -> Standing {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let Some(others) = metrics.replication.as_ref() else {
            return Standing { leader: -1, ..Standing::default() };
        };
        let end = |index: Option<u64>| index.map_or(0, |at| i64::try_from(at + 1).unwrap_or(0));
        let state = |id: NodeId| {
            let known = others.get(&id).filter(|_| metrics.id != id);
            let upto = known.map_or(metrics.last_log_index, |upto| upto.map(|it| it.index));
            let silent_ms =
                if id == metrics.id { Some(0) } else { self.agreement.silent_ms(broker_id(id)) };
            (broker_id(id).0, end(upto), silent_ms.map_or(-1, u64::cast_signed))
        };
        let members = metrics.membership_config.membership();
        let voters: BTreeSet<NodeId> = members.voter_ids().collect();
        Standing {
            leader: broker_id(metrics.id).0,
            epoch: i32::try_from(metrics.current_term).unwrap_or(i32::MAX),
            committed: end(metrics.last_applied.map(|id| id.index)),
            voters: voters.into_iter().map(state).collect(),
            observers: members.learner_ids().map(state).collect(),
        }
    }

    /// How the quorum stands, as whoever leads it says.
    pub async fn ask_standing(&self) -> Option<Standing> {
        let own = self.standing();
        let leader = self.leader()?;
        if own.leader >= 0 {
            return Some(own);
        }
        let told: Standing = self.votes.ask(leader, Request::Standing).await?;
        (told.leader >= 0).then_some(told)
    }

    /// Gives a node another part.
    pub async fn give_part(&self, node: BrokerId, part: Part) -> Result<(), NotChanged> {
        let leader = self.leader().ok_or(NotChanged::Later)?;
        if self.standing().leader >= 0 {
            return self.members.clone().give_part(node, part).await;
        }
        let request = Request::Part { node, part }.encode(now().wall_ms);
        let answer = self.writer.peers.ask(leader, request).await;
        let answer = answer.map_err(|_| NotChanged::Later)?;
        Answer::decode(&answer).unwrap_or(Err(NotChanged::Later))
    }

    /// Answers what another voter asks.
    ///
    /// # Errors
    /// The bytes are no such request, or this node has stopped.
    pub fn answer(&self, request: &[u8]) -> BoxFuture<io::Result<Bytes>> {
        let (raft, request) = (self.raft.clone(), Request::decode(request));
        let standing = self.standing();
        let (writer, agreement) = (self.writer.clone(), self.agreement.clone());
        let (members, votes) = (self.members.clone(), self.votes.clone());
        Box::pin(async move {
            let stopped = |_| io::Error::other(ConsensusError::Stopped);
            match request.map_err(|Malformed| io::ErrorKind::InvalidData)? {
                Request::Vote(asked) => Ok(votes.answer(asked).await?.encode()),
                Request::Append(asked, stamp) => {
                    votes.check_leader(&asked.vote).await?;
                    let committed = asked.leader_commit.map_or(0, |id| id.index + 1);
                    // A leader knows all that is committed once an entry of its own is.
                    let epoch = asked.vote.leader_id().get_term();
                    let has_committed =
                        asked.leader_commit.is_some_and(|id| id.leader_id.term == epoch);
                    let answer = raft.append_entries(asked).await.map_err(stopped)?;
                    if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
                        let applied = raft.metrics().borrow().last_applied;
                        let applied = applied.map_or(0, |id| id.index + 1);
                        agreement.returned(stamp, committed, applied);
                        // Without a list of voters it could never vote if this leader went.
                        if has_committed && applied >= committed || votes.listed().is_empty() {
                            votes.has_caught_up();
                        }
                    }
                    Ok((answer, agreement.stamp()).encode())
                }
                Request::Standing => Ok(standing.encode()),
                Request::Part { node, part } => Ok(members.give_part(node, part).await.encode()),
                Request::Write { base, records } => Ok(writer.write(base, records).await.encode()),
                Request::Snapshot(asked) => {
                    votes.check_leader(&asked.vote).await?;
                    let taken: PieceTaken = match raft.install_snapshot(asked).await {
                        Ok(taken) => Ok(taken),
                        Err(RaftError::APIError(InstallSnapshotError::SnapshotMismatch(it))) => {
                            Err(it.expect.offset)
                        }
                        Err(RaftError::Fatal(_)) => {
                            return Err(io::Error::other(ConsensusError::Stopped));
                        }
                    };
                    Ok(taken.encode())
                }
            }
        })
    }
}

impl Consensus for RaftConsensus {
    fn propose(
        &self,
        base: Offset,
        records: Vec<MetadataRecord>,
    ) -> BoxFuture<Result<Proposed, NotWritten>> {
        Box::pin(self.writer.clone().write_anywhere(base, records))
    }

    fn newest(&self) -> Arc<MetadataImage> {
        self.newest.image()
    }

    fn leader(&self) -> Option<BrokerId> {
        self.raft.metrics().borrow().current_leader.map(broker_id)
    }

    fn shutdown(&self) -> BoxFuture<()> {
        let raft = self.raft.clone();
        let log = self.log.clone();
        Box::pin(async move {
            log.end();
            if let Err(error) = raft.shutdown().await {
                tracing::error!(%error, "the metadata quorum did not stop cleanly");
            }
            if let Err(error) = log.close() {
                tracing::error!(%error, "the metadata log could not be closed");
            }
        })
    }
}

#[cfg(test)]
#[path = "quorum_tests.rs"]
mod tests;
