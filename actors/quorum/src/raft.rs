//! A node of the metadata quorum: opens the log, starts openraft, and offers it to the controller.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use openraft::errors::{InitializeError, RaftError};
use openraft::metrics::WaitError;
use openraft::{Config, ReadPolicy, SnapshotPolicy, StorageHelper};
use ottla_log::storage::{JoiningMark, LogEnv};
use ottla_metadata::{MetadataImage, MetadataRecord};
use ottla_runtime::{monotonic_ms, random};
use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset, Tick};
use tokio::sync::{mpsc, oneshot};

use super::election::Leader;
use super::inbound::Inbound;
use super::lease::QUORUM_TIMEOUT_MS;
use super::log_lock::LogLock;
use super::log_store::LogStore;
use super::members::{Members, QuorumRole, RoleChangeError};
use super::network::{Network, Quorum};
use super::read::Reader;
use super::rollback::LogTrust;
use super::snapshots::Snapshots;
use super::state_machine::StateMachine;
use super::types::{
    HEARTBEAT_MS, Raft, RaftMembership, Vote, VoteRequest, candidate_of, log_id, node_id, term_of,
};
use super::view::{Metrics, View};
use super::voter::Voter;
use super::wire::{QuorumStatus, Request};
use super::write::{ProposeError, Writer};
use super::{
    BoxFuture, Committed, Consensus, ConsensusError, Proposed, Replayed, checkpoint, io_error,
};

/// The entries that are kept behind a snapshot, for followers that lag a little.
const KEEP_ENTRIES: u64 = 64;
/// The range of the limit on the entries in one AppendEntries request.
const MIN_APPEND_ENTRIES: u64 = 8;
const MAX_APPEND_ENTRIES: u64 = 300;

/// How long a single voter may take to elect itself and apply its log.
const SINGLE_VOTER_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a node logs that it is waiting for the quorum.
const WAITING_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The pause before a starting node asks the leader again how far it must catch up.
const CATCH_UP_BACKOFF: Duration = Duration::from_millis(50);

/// The range from which the number of terms is drawn that a voter skips to avoid used ones.
const MIN_SKIPPED_TERMS: u64 = 1_000;
const MAX_SKIPPED_TERMS: u64 = 100_000;

fn skipped_terms() -> u64 {
    MIN_SKIPPED_TERMS + random() % (MAX_SKIPPED_TERMS - MIN_SKIPPED_TERMS)
}

/// Where and how a node takes part in the quorum.
#[derive(Clone, Debug)]
pub struct RaftSettings {
    /// This node.
    pub node: BrokerId,
    /// The file system and the health of the metadata log's directory.
    pub env: LogEnv,
    /// `__cluster_metadata-0`, in `metadata.log.dir`.
    pub dir: PathBuf,
    /// The number of entries between two snapshots.
    pub entries_per_snapshot: u64,
    /// Shared by all controllers that this process builds.
    pub lock: LogLock,
}

impl RaftSettings {
    /// Fails, and takes the directory offline, if this process must not use the log again.
    fn check_usable(&self) -> Result<(), ConsensusError> {
        let Some(reason) = self.lock.failure() else { return Ok(()) };
        let error = io_error("keep using", &self.dir, io::Error::other(reason.to_owned()));
        Err(self.env.health.fail(error).into())
    }

    fn raft_config(&self) -> Config {
        Config {
            cluster_name: "metadata".to_owned(),
            heartbeat_interval: HEARTBEAT_MS,
            // Elections are started by `election.rs`, so the timeouts only set how long a leader
            // accepts proposals without hearing from a majority.
            enable_elect: false,
            election_timeout_min: QUORUM_TIMEOUT_MS - 1,
            election_timeout_max: QUORUM_TIMEOUT_MS,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.entries_per_snapshot),
            // A follower comes back with less when its disk was replaced.
            allow_log_reversion: Some(true),
            max_in_snapshot_log_to_keep: KEEP_ENTRIES,
            // Scaled, so that the short log of a simulation also takes several requests to copy.
            max_payload_entries: (self.entries_per_snapshot / 4)
                .clamp(MIN_APPEND_ENTRIES, MAX_APPEND_ENTRIES),
            ..Config::default()
        }
    }
}

/// A node of the quorum.
pub struct RaftConsensus {
    node: Arc<Inbound>,
    settings: RaftSettings,
    reader: Reader,
    /// Stops the election timer and openraft when it is dropped. A pending proposal would otherwise
    /// keep the log locked for ever.
    _running: oneshot::Sender<()>,
}

/// A standalone node that has applied its log.
pub struct Started {
    /// The node.
    pub consensus: RaftConsensus,
    /// The image at the end of its log.
    pub image: Arc<MetadataImage>,
}

/// The opened log and state machine of a node.
struct Storage {
    log: LogStore,
    machine: StateMachine,
    membership: RaftMembership,
    trust: LogTrust,
}

impl Storage {
    async fn open(
        settings: &RaftSettings,
        quorum: &Quorum,
        committed: mpsc::Sender<Committed>,
        now: Tick,
    ) -> Result<Self, ConsensusError> {
        let guard = settings.lock.acquire().await;
        let (disk, dir) = (Arc::clone(&settings.env.disk), &settings.dir);
        if disk.list(dir).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            settings.lock.verify_length(0);
        }
        settings.check_usable()?;
        // The entry of a new directory must be as durable as the files in it.
        let created = disk.create_dir_all(dir);
        let created = created.and_then(|()| dir.parent().map_or(Ok(()), |it| disk.sync_dir(it)));
        created.map_err(|error| io_error("create", dir, error))?;
        // Some file systems have no permissions, and only a file's owner can change them.
        if let Err(error) = disk.restrict_to_owner(dir) {
            let dir = dir.display();
            tracing::warn!(%dir, %error, "cannot hide the metadata log from other users");
        }
        let joining = JoiningMark::of(dir);
        if quorum.voters.len() > 1 || quorum.cluster_exists {
            joining.set_if_new(&*disk)?;
        }
        let snapshots =
            Snapshots { disk: Arc::clone(&disk), dir: dir.clone(), guard: guard.clone() };
        let machine = StateMachine::open(snapshots, committed)?;
        let log = LogStore::open(settings.env.clone(), dir, machine.snapshot_end(), guard, now)?;
        settings.lock.verify_length(log.last_log_id().map_or(0, |last| last.index + 1));
        settings.check_usable()?;
        let membership =
            StorageHelper::new(&mut log.clone(), &mut machine.clone()).get_membership().await;
        let membership = membership.map_err(|it| io_error("read", dir, io::Error::other(it)))?;
        let membership = membership.effective().membership().clone();
        let mut trust = if log.is_pristine() { LogTrust::Empty } else { LogTrust::Complete };
        if !quorum.is_standalone {
            let checkpoint = checkpoint::load(&*disk, dir);
            let is_intact =
                checkpoint.map_or(Ok(true), |it| log.restore_committed(it.committed))?;
            if joining.is_set(&*disk)? {
                trust = LogTrust::Empty;
            } else if trust == LogTrust::Complete
                && (!is_intact || checkpoint.is_some_and(|it| it.is_copy))
            {
                trust = LogTrust::Restored;
            }
            // The evidence of a restore must survive restarts until the log is confirmed.
            if trust != LogTrust::Restored {
                log.enable_checkpoint();
            }
        }
        Ok(Self { log, machine, membership, trust })
    }

    /// Makes a node that led other nodes when it stopped stand for election again. If its log is an
    /// older copy, it would otherwise write new entries under the term and indexes of committed
    /// ones, which no other node could notice.
    fn resign(&self, me: BrokerId) {
        let voters: Vec<_> = self.membership.voter_ids().collect();
        let is_single = voters == [node_id(me)];
        if is_single && self.trust == LogTrust::Restored {
            // No other voter can tell it which terms it has used since the copy was made.
            self.log.skip_terms(me, skipped_terms());
        } else if voters.len() > 1
            || is_single && self.membership.non_write_voter_ids().next().is_some()
        {
            self.log.resign(me);
        }
    }
}

impl RaftConsensus {
    /// Opens the log of a standalone node and applies it. Later entries go to `committed`.
    ///
    /// # Errors
    /// The log is damaged, or cannot be read or written.
    pub async fn start(
        settings: RaftSettings,
        committed: mpsc::Sender<Committed>,
        now: Tick,
    ) -> Result<Started, ConsensusError> {
        let quorum = Quorum::standalone(settings.node);
        let consensus = Self::open(settings, quorum, committed, now).await?;
        if consensus.may_bootstrap() {
            consensus.bootstrap().await?;
        }
        Ok(Started { image: consensus.catch_up().await?, consensus })
    }

    /// Opens the log of a node of a cluster. It [handles requests](Self::handle_request) from now
    /// on, and sends entries to `committed` once it has [caught up](Self::catch_up). If it
    /// [may](Self::may_bootstrap), the caller decides whether to [bootstrap](Self::bootstrap).
    ///
    /// # Errors
    /// The log is damaged, or cannot be read or written.
    pub fn open(
        settings: RaftSettings,
        quorum: Quorum,
        committed: mpsc::Sender<Committed>,
        now: Tick,
    ) -> LocalBoxFuture<'static, Result<Self, ConsensusError>> {
        // An `async fn` is compiled in the crate that polls it, and this one would take all of
        // openraft along.
        Box::pin(Self::open_node(settings, quorum, committed, now))
    }

    async fn open_node(
        settings: RaftSettings,
        quorum: Quorum,
        committed: mpsc::Sender<Committed>,
        now: Tick,
    ) -> Result<Self, ConsensusError> {
        let me = settings.node;
        let storage = Storage::open(&settings, &quorum, committed, now).await?;
        storage.resign(me);
        let Storage { log, machine, trust, .. } = storage;
        if trust == LogTrust::Restored {
            tracing::info!(
                dir = %settings.dir.display(),
                "the metadata log is a copy, such as a restored backup: this node relies on it \
                 once the other voters have confirmed that it is up to date"
            );
        }
        let vote = Some(log.vote()).filter(|vote| vote.is_committed());
        let leader = vote.map(|vote| Leader { id: candidate_of(&vote), term: term_of(&vote) });
        let view = Arc::new(View::new(me, Arc::clone(&quorum.peers), leader));
        let (config, latest) = (Arc::new(settings.raft_config()), machine.latest());
        let raft = Raft::new(node_id(me), config, Network(Arc::clone(&view)), log.clone(), machine);
        let raft = raft.await.map_err(|_| ConsensusError::Stopped)?;
        view.attach(raft.metrics());
        let voter =
            Arc::new(Voter::new(raft.clone(), log.clone(), Arc::clone(&view), quorum, trust));
        let (running, dropped) = oneshot::channel();
        ottla_runtime::spawn(Arc::clone(&voter).run(dropped));
        let members = Members::new(raft.clone(), Arc::clone(&view));
        let writer = Writer::new(raft.clone(), Arc::clone(&view), latest.clone());
        let reader = Reader {
            raft: raft.clone(),
            view: Arc::clone(&view),
            members: members.clone(),
            latest,
        };
        let node = Arc::new(Inbound {
            members,
            writer,
            lock: settings.lock.clone(),
            reassembly: Default::default(),
            snapshot: Default::default(),
            raft,
            log,
            view,
            voter,
        });
        Ok(Self { node, settings, reader, _running: running })
    }

    /// Whether this node has no metadata and knows of no cluster that has any.
    #[must_use]
    pub fn may_bootstrap(&self) -> bool {
        self.node.log.is_pristine() && !self.node.voter.cluster_exists()
    }

    /// Bootstraps the log with the configured voters. Call it only if none of them has a log:
    /// voters that have lost theirs would otherwise form a majority of their own.
    ///
    /// # Errors
    /// The node has stopped, or its directory cannot be written.
    pub fn bootstrap(&self) -> LocalBoxFuture<'_, Result<(), ConsensusError>> {
        Box::pin(async move {
            let configured = self.node.voter.configured();
            match configured {
                // A single voter has no joining mark, which saves a sync.
                [_] => self.node.voter.on_caught_up(),
                _ => self.mark_joined()?,
            }
            // Every voter writes the same first entry, so it does not matter which is first.
            let voters: BTreeSet<_> = configured.iter().copied().map(node_id).collect();
            match self.node.raft.initialize(voters).await {
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
                Err(error) => {
                    tracing::error!(%error, "cannot bootstrap the metadata quorum");
                    Err(ConsensusError::Stopped)
                }
            }
        })
    }

    /// Moves a cluster that was just [bootstrapped](Self::bootstrap) to a random term, in case an
    /// earlier one had the same id. Both would otherwise write their entries in the first term, and
    /// the nodes of the earlier one would take this log for their own.
    ///
    /// # Errors
    /// The node has stopped.
    pub fn leave_first_term(&self) -> LocalBoxFuture<'_, Result<(), ConsensusError>> {
        Box::pin(async move {
            let Inbound { raft, view, .. } = &*self.node;
            // openraft initializes only in term 0, and skips terms only for another node's request.
            // That node does not campaign, so the vote elects nobody.
            let (term, other) = (skipped_terms(), node_id(BrokerId(view.me.0 ^ 1)));
            let last = log_id(Offset::ZERO, LeaderEpoch(term.try_into().unwrap_or(i32::MAX)));
            let stopped = |_| ConsensusError::Stopped;
            // The request is refused if the first election has ended since `own` was read.
            loop {
                let own = raft.with_raft_state(|it| *it.vote_ref()).await.map_err(stopped)?;
                if term_of(&own) >= MIN_SKIPPED_TERMS {
                    return Ok(());
                }
                let mut request = VoteRequest::new(Vote::new(term, other), Some(last));
                request.leadership_transfer_from = Some(own);
                let response = raft.vote(request).await.map_err(|_| ConsensusError::Stopped)?;
                if response.vote_granted {
                    return raft.trigger().elect(false).await.map_err(stopped);
                }
            }
        })
    }

    /// Records durably that the cluster relies on nothing that this node may have lost.
    ///
    /// # Errors
    /// The log's directory cannot be written.
    pub fn mark_joined(&self) -> Result<(), ConsensusError> {
        JoiningMark::of(&self.settings.dir).clear(&*self.settings.env.disk)?;
        self.node.voter.on_caught_up();
        Ok(())
    }

    /// Another voter has a log, so this node replicates it instead of bootstrapping one.
    pub fn skip_bootstrap(&self) {
        self.node.voter.set_cluster_exists();
    }

    /// Waits until this node has applied every entry that was committed before its process
    /// started. Returns the image at that point; each later entry goes to the channel.
    ///
    /// No earlier image is published. If the node's metadata log was lost or rolled back, its other
    /// logs are newer than those images, and acting on them would repeat old deletions.
    ///
    /// # Errors
    /// The node has stopped, or a single voter cannot apply its log.
    pub async fn catch_up(&self) -> Result<Arc<MetadataImage>, ConsensusError> {
        let Inbound { raft, log, view, voter, members, .. } = &*self.node;
        // Under steady changes, some entries that have arrived since are always uncommitted.
        let own_last = log.last_log_id().map(|id| id.index);
        let is_applied = |it: &Metrics| {
            let (applied, leads) =
                (it.last_applied.map(|id| id.index), it.current_leader == Some(it.id));
            let needed = if leads { it.last_log_index } else { it.last_log_index.min(own_last) };
            it.current_leader.is_some() && applied.is_some() && applied >= needed
        };
        let since_ms = monotonic_ms();
        let mut logged_ms = since_ms;
        loop {
            let is_single = members.voters() == [view.me] && voter.trust() == LogTrust::Complete;
            let limit = if is_single { SINGLE_VOTER_TIMEOUT } else { WAITING_LOG_INTERVAL };
            let wait = raft.wait(Some(limit));
            match wait.metrics(is_applied, "the metadata log is applied").await {
                Ok(metrics) if is_single || self.is_current(&metrics, since_ms).await => break,
                Ok(_) => tokio::time::sleep(CATCH_UP_BACKOFF).await,
                Err(WaitError::Timeout(..)) if !is_single => {}
                Err(error) => {
                    self.settings.check_usable()?;
                    tracing::error!(%error, "the metadata log was not applied in time");
                    return Err(ConsensusError::Stopped);
                }
            }
            self.settings.check_usable()?;
            if Duration::from_millis(monotonic_ms() - logged_ms) >= WAITING_LOG_INTERVAL {
                logged_ms = monotonic_ms();
                self.log_waiting();
            }
        }
        self.settings.check_usable()?;
        self.settings.lock.on_caught_up();
        Ok(self.reader.latest.start_publishing())
    }

    /// Whether this node has, or soon gets, all entries that were committed before `since_ms`.
    async fn is_current(&self, metrics: &Metrics, since_ms: u64) -> bool {
        let raft = &self.node.raft;
        if metrics.current_leader == Some(metrics.id) {
            // This leader may have been deposed without its knowledge.
            return raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_ok();
        }
        // A running broker whose controller restarts must not be left without images meanwhile.
        if self.settings.lock.has_caught_up() || Bug::OldMetadataApplied.is_planted() {
            return true;
        }
        self.reader.barrier(monotonic_ms() - since_ms).await.is_some()
    }

    fn log_waiting(&self) {
        let Inbound { voter, members, .. } = &*self.node;
        let voters = Some(members.voters()).filter(|voters| !voters.is_empty());
        let voters = voters.unwrap_or_else(|| voter.configured().to_vec());
        let voters = voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        if let Some(leader) = self.leader() {
            tracing::info!(%leader, "waiting for the latest metadata from the active controller");
        } else if voters.is_empty() {
            tracing::info!(
                "waiting for the metadata quorum: no active controller is elected; if the other \
                 voters need this node's vote, list all voters in controller.quorum.voters"
            );
        } else if voter.trust() == LogTrust::Restored && members.is_voter() {
            tracing::warn!(
                voters,
                "waiting for all voters of the metadata quorum, because this node's log is a \
                 restored copy and only one of the others may have the latest changes. If a voter \
                 is gone for good, stop this node, delete {} and start it again; that loses \
                 nothing if the copy was made after this node last ran",
                self.settings.dir.join(checkpoint::FILE).display()
            );
        } else {
            tracing::info!(
                voters,
                "waiting for a majority of the metadata quorum's voters; if they are running, \
                 their logs show whether they can reach this node"
            );
        }
    }

    /// Reports that another process runs with this node's id. The leader may have counted its
    /// acknowledgements, so until this node has caught up it votes only as a restored one does.
    pub fn on_duplicate(&self) {
        if self.members().is_voter() {
            self.node.voter.on_duplicate();
        }
    }

    /// The membership of the quorum.
    pub fn members(&self) -> &Members {
        &self.node.members
    }

    /// The [leader](Consensus::leader) and the term in which it was elected.
    pub fn leader_and_epoch(&self) -> Option<(BrokerId, u64)> {
        self.node.view.leader().map(|leader| (leader.id, leader.term))
    }

    /// Whether this node is the last elected leader and `node` is one of its voters. Unlike the
    /// [leader](Consensus::leader), it may have no majority, and may need `node` to regain one.
    pub fn leads_voter(&self, node: BrokerId) -> bool {
        let leads = self.node.view.metrics(|it| it.current_leader == Some(it.id));
        leads && self.members().is_voter() && self.members().voters().contains(&node)
    }

    /// Whether this node's log may have been rolled back, and has not caught up with a leader yet.
    pub fn is_restored(&self) -> bool {
        self.node.voter.trust() == LogTrust::Restored
    }

    /// The latest time on the monotonic clock, in milliseconds, at which this node's metadata is
    /// known to have been current; 0 if never.
    pub fn lease_renewed_ms(&self) -> u64 {
        let (view, voters) = (&self.node.view, self.members().voters());
        view.lease.lock().renewed_ms(monotonic_ms(), view.me, &voters)
    }

    /// The status of the quorum according to its leader; `None` if there is no working leader.
    pub async fn status(&self) -> Option<QuorumStatus> {
        self.reader.status().await
    }

    /// Whether there is a leader that no longer replicates to this node: it has removed the node
    /// from the voters, or another process has acknowledged entries under its id. If this node
    /// `has_waited` long for a leader, any leader counts: it looks for the node at another address.
    pub async fn is_dropped_by_leader(&self, has_waited: bool) -> bool {
        let view = &self.node.view;
        let others = self.members().voters().into_iter().filter(|id| *id != view.me);
        let calls: Vec<_> =
            others.map(|id| view.call::<QuorumStatus>(id, &Request::Status)).collect();
        let mut statuses = futures_util::future::join_all(calls).await.into_iter().flatten();
        let own_end = self.node.log.last_log_id().map_or(0, |id| id.index + 1);
        let is_this_node = |voter: &super::wire::ReplicaProgress| {
            voter.id == view.me && voter.log_end_offset.unsigned_abs() <= own_end
        };
        statuses.any(|it| it.leader >= 0 && (has_waited || !it.voters.iter().any(is_this_node)))
    }

    /// Has the leader give `node` another role.
    ///
    /// # Errors
    /// The change is not possible, or not now.
    pub fn set_role(
        &self,
        node: BrokerId,
        role: QuorumRole,
    ) -> LocalBoxFuture<'_, Result<(), RoleChangeError>> {
        Box::pin(async move {
            let (view, leader) =
                (&self.node.view, self.leader().ok_or(RoleChangeError::Unavailable)?);
            if leader == view.me {
                return self.members().set_role(node, role).await;
            }
            view.call(leader, &Request::SetRole { node, role })
                .await
                .unwrap_or(Err(RoleChangeError::Unavailable))
        })
    }

    /// Handles a request from another node, and returns the response.
    ///
    /// # Errors
    /// The request is malformed or cannot be decided now, or this node has stopped.
    pub fn handle_request(&self, request: &[u8]) -> BoxFuture<io::Result<Bytes>> {
        let (node, request) = (Arc::clone(&self.node), Request::decode(request));
        Box::pin(async move { node.handle(request?).await })
    }
}

impl Consensus for RaftConsensus {
    fn propose(
        &self,
        base: Offset,
        records: Vec<MetadataRecord>,
    ) -> BoxFuture<Result<Proposed, ProposeError>> {
        Box::pin(self.node.writer.clone().propose(base, records))
    }

    fn read_barrier(&self) -> BoxFuture<Option<Offset>> {
        let reader = self.reader.clone();
        Box::pin(async move { reader.barrier(QUORUM_TIMEOUT_MS).await })
    }

    fn applied(&self, offset: Offset) -> BoxFuture<Option<Offset>> {
        let reader = self.reader.clone();
        Box::pin(async move { reader.applied(offset).await })
    }

    fn newest(&self) -> Arc<MetadataImage> {
        self.reader.latest.get()
    }

    fn take_last_replayed(&self) -> Option<Replayed> {
        self.reader.latest.take_last_replayed()
    }

    fn leader(&self) -> Option<BrokerId> {
        self.node.view.leader().map(|leader| leader.id)
    }

    fn shutdown(&self) -> BoxFuture<()> {
        let (raft, log) = (self.node.raft.clone(), self.node.log.clone());
        Box::pin(async move {
            log.stop_retrying();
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
#[path = "tests/mod.rs"]
mod tests;
