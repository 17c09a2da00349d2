//! The state machine of one connection to ZooKeeper. It reads no clock and does no I/O.
//!
//! The machine keeps a set of subjects that may be out of date, because a watch has fired or the
//! metadata has changed. A round takes some of them, reads their znodes, and plans each against one
//! image. Then it writes znodes, and executes one command; the subjects involved are planned again
//! until nothing is left to do. No plan depends on what the machine did before, so a new machine
//! continues wherever another has stopped.

mod acls;
mod admin;
mod nodes;
mod plan;
mod settings;
#[cfg(test)]
mod tests;
mod topic;
mod tree;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::{MetadataImage, ResourceType};
use ottla_wire::base::{BrokerId, Bug, Tick};
pub(crate) use settings::{is_public, translate_old_settings};
pub use tree::{Newcomer, Start};
pub(crate) use view::View;

use self::plan::{Finding, Inputs, Plan, Subject, Term};
use self::view::Blocked;
use crate::command::{Command, Mark};
use crate::layout::{CONTROLLER_EPOCH, DEFAULT_ENTITY, SKELETON};
use crate::znode::{Op, Read, Value, ZkError};

/// The most subjects in one round.
const ROUND: usize = 64;

/// The pause before a subject is planned again after a failure, unless a watch fires.
const RETRY_MS: u64 = 250;

/// The most subjects whose last warning is remembered, so that it is not repeated.
const MAX_WARNINGS: usize = 1_000;

/// The node that the machine acts for.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Its node id.
    pub node_id: BrokerId,
    /// The id of its cluster.
    pub cluster_id: String,
    /// The name of the controller listener, which clients must not be told about.
    pub controller_listener: String,
    /// The advertised `host:port` of that listener, if the node has one.
    pub controller_address: Option<String>,
    /// When it started, in milliseconds since the Unix epoch.
    pub started_ms: i64,
}

/// The current state of that node.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Its metadata.
    pub image: Arc<MetadataImage>,
    /// Whether it has started, and holds its registration and its metadata lease.
    pub is_serving: bool,
    /// `delete.topic.enable`.
    pub may_delete_topics: bool,
    /// Whether it enforces ACLs.
    pub has_authorizer: bool,
}

/// The next thing to do. [`Bridge::on_read`] takes the results of a read, [`Bridge::on_done`] those
/// of the others: one for each multi of a write, and otherwise one.
#[derive(Debug)]
pub(crate) enum Request {
    /// Read and watch these, in order.
    Read(Vec<Read>),
    /// Create the chroot, then write this multi.
    Claim(Vec<Op>),
    /// Write these multis, in order.
    Write(Vec<Vec<Op>>),
    /// Wait until the image has all committed metadata.
    CatchUp,
    /// Execute the command, if ZooKeeper accepts the fence. That proves that no later bridge
    /// existed when the command was planned.
    Execute { fence: Op, command: Box<Command> },
}

/// What the machine reports.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Peers(BTreeMap<BrokerId, String>),
    Registered,
    /// This broker holds `/controller`.
    Controller(BrokerId),
    Elected {
        epoch: i32,
    },
    /// The node cannot register, because the tree is another cluster's.
    Excluded,
    Warning(String),
}

/// The state machine.
pub(crate) struct Bridge {
    identity: Identity,
    /// The status at the start of the round.
    status: Status,
    /// The creation time of the tree, while it is this cluster's and complete.
    tree: Option<i64>,
    was_owner: bool,
    is_registered: bool,
    term: Option<Term>,
    /// Whether the image has everything that was committed in earlier terms, or before
    /// `catch_up_zxid`. Only then are the bridge's subjects planned.
    is_caught_up: bool,
    /// The latest write of a tool that a plan has wanted the image to catch up with.
    catch_up_zxid: i64,
    /// When the next attempt to catch up may start.
    catch_up_ms: u64,
    /// The last mark whose outcome the znodes are known to show.
    settled: Option<Mark>,
    dirty: BTreeSet<Subject>,
    /// The subjects that become dirty at `retry_at_ms`.
    deferred: BTreeSet<Subject>,
    retry_at_ms: u64,
    /// The subjects that have read each watched znode.
    watchers: BTreeMap<Read, BTreeSet<Subject>>,
    round: Vec<Subject>,
    view: View,
    /// The subject of each result that [`Self::on_done`] expects; none for a catch-up.
    pending: Vec<Subject>,
    /// The command that follows the writes of its round. It does not wait for a round without
    /// writes, because there is none while the metadata keeps changing.
    next_command: Option<(Subject, Request)>,
    /// Rejected writes that are still to be reported.
    rejections: Vec<(Subject, String)>,
    warned: BTreeMap<Subject, String>,
}

impl Bridge {
    pub(crate) fn new(identity: Identity) -> Self {
        Self {
            identity,
            status: Status::default(),
            tree: None,
            was_owner: false,
            is_registered: false,
            term: None,
            is_caught_up: false,
            catch_up_zxid: 0,
            catch_up_ms: 0,
            settled: None,
            dirty: BTreeSet::from([Subject::Tree]),
            deferred: BTreeSet::new(),
            retry_at_ms: 0,
            watchers: BTreeMap::new(),
            round: Vec::new(),
            view: View::default(),
            pending: Vec::new(),
            next_command: None,
            rejections: Vec::new(),
            warned: BTreeMap::new(),
        }
    }

    /// A watch has fired.
    pub(crate) fn on_event(&mut self, read: &Read) {
        self.dirty.extend(self.watchers.remove(read).unwrap_or_default());
    }

    pub(crate) fn on_read(
        &mut self,
        results: impl IntoIterator<Item = (Read, Result<Value, ZkError>)>,
    ) {
        for (read, value) in results {
            if !matches!(value, Ok(Value::Data(_) | Value::Children(_))) {
                // The read has set no watch, so only subjects outside the round can have missed
                // a change.
                let watchers = self.watchers.remove(&read).unwrap_or_default();
                let (Read::Data(path) | Read::Children(path)) = &read;
                if SKELETON.contains(&path.as_str()) {
                    // A tool may create it again before the tree is found incomplete.
                    self.deferred.extend(watchers.iter().cloned());
                }
                self.dirty.extend(watchers.into_iter().filter(|it| !self.round.contains(it)));
            }
            self.view.insert(read, value);
        }
    }

    pub(crate) fn on_done(&mut self, results: Vec<Result<(), ZkError>>) {
        let pending = std::mem::take(&mut self.pending);
        if pending.is_empty() {
            self.is_caught_up = results.iter().all(Result::is_ok);
            return;
        }
        assert_eq!(pending.len(), results.len(), "each multi has a result");
        for (subject, result) in pending.into_iter().zip(results) {
            let Err(error) = result else {
                self.dirty.insert(subject);
                continue;
            };
            if let ZkError::Rejected(reason) = error {
                self.rejections.push((subject.clone(), reason));
            }
            // After a conflict the subject's watch fires, unless the znode was missing.
            self.deferred.extend([subject, Subject::Tree, Subject::Node]);
        }
    }

    /// Returns the next request; `None` until a watch fires, the status changes or time passes.
    pub(crate) fn poll(
        &mut self,
        now: Tick,
        status: Status,
        out: &mut Vec<Output>,
    ) -> Option<Request> {
        assert!(self.pending.is_empty(), "one request at a time");
        for (subject, reason) in std::mem::take(&mut self.rejections) {
            self.warn(subject, format!("ZooKeeper rejects a write: {reason}"), out);
        }
        loop {
            if let Some((subject, request)) = self.next_command.take() {
                self.pending.push(subject);
                return Some(request);
            }
            if self.round.is_empty() {
                self.on_status(status.clone());
                self.start_round(now);
            }
            if self.round.is_empty() {
                if self.term.is_none() || self.is_caught_up || now.monotonic_ms < self.catch_up_ms {
                    return None;
                }
                self.catch_up_ms = now.monotonic_ms + RETRY_MS;
                return Some(Request::CatchUp);
            }
            if let Some(request) = self.plan_round(now, out) {
                return Some(request);
            }
        }
    }

    fn on_status(&mut self, status: Status) {
        let old = std::mem::replace(&mut self.status, status);
        if old.is_serving != self.status.is_serving {
            self.dirty.extend([Subject::Tree, Subject::Peers, Subject::Node]);
        }
        if !Arc::ptr_eq(&old.image, &self.status.image) {
            if old.image.brokers().ne(self.status.image.brokers()) {
                self.dirty.extend([Subject::Node, Subject::Brokers]);
            }
            if self.term.is_some() {
                self.dirty.extend(differences(&old.image, &self.status.image));
                self.dirty.extend(differences(&self.status.image, &old.image));
                self.dirty.insert(Subject::Reassignment);
            }
        }
    }

    /// The subject of the last command, if the znodes may not show its outcome yet.
    fn unsettled(&self) -> Option<Subject> {
        let mark = Mark::of(&self.status.image);
        let is_open = Some(mark.tree) == self.tree && self.settled.as_ref() != Some(&mark);
        Subject::named(&mark.subject).filter(|_| is_open)
    }

    /// Takes the next subjects. Each of the first three decides whether the later ones apply.
    fn start_round(&mut self, now: Tick) {
        self.view = View::default();
        if !self.deferred.is_empty() && now.monotonic_ms >= self.retry_at_ms {
            self.retry_at_ms = now.monotonic_ms + RETRY_MS;
            self.dirty.append(&mut self.deferred);
        }
        if self.tree.is_none() {
            self.dirty.retain(|it| *it == Subject::Tree);
        } else if self.term.is_none() {
            self.dirty.retain(|it| *it <= Subject::Node);
        }
        if self.dirty.first().is_some_and(|it| *it <= Subject::Node) {
            return self.round.extend(self.dirty.pop_first());
        }
        if !self.is_caught_up || self.dirty.is_empty() {
            return;
        }
        self.round.extend(std::iter::from_fn(|| self.dirty.pop_first()).take(ROUND));
        if let Some(subject) = self.unsettled().filter(|it| !self.round.contains(it)) {
            self.dirty.remove(&subject);
            self.round.push(subject);
        }
    }

    fn plan(&self, subject: &Subject, mark: &Mark, now: Tick) -> Result<Plan, Blocked> {
        let is_marked = mark.subject == subject.name()
            && !(Bug::BridgeRepeatsCommand.is_planted() && self.settled.is_none());
        let inputs = Inputs {
            view: &self.view,
            identity: &self.identity,
            status: &self.status,
            image: &self.status.image,
            now,
            executed: plan::executed(mark, self.tree.filter(|_| is_marked)),
            executed_on: mark.topic,
            caught_up_zxid: self.catch_up_zxid,
            controller_epoch: self.term.map_or(0, |term| term.epoch),
            was_owner: self.was_owner,
        };
        match subject {
            Subject::Tree => tree::plan(&inputs),
            Subject::Peers => nodes::plan_peers(&inputs),
            Subject::Node => nodes::plan_own(&inputs),
            Subject::Brokers => nodes::plan_others(&inputs),
            Subject::Listings => topic::plan_listings(&inputs),
            Subject::Changes => settings::plan_changes(&inputs),
            Subject::AclChanges => acls::plan(&inputs),
            Subject::Topic(name) => topic::plan(&inputs, name),
            Subject::BrokerConfig(name) => settings::plan_broker(&inputs, name),
            Subject::Reassignment => admin::plan_reassignment(&inputs),
            Subject::Election => admin::plan_election(&inputs),
        }
    }

    /// Plans the round, or asks for the znodes that it still needs.
    fn plan_round(&mut self, now: Tick, out: &mut Vec<Output>) -> Option<Request> {
        let mark = Mark::of(&self.status.image);
        let (mut plans, mut reads, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
        for subject in &self.round {
            plans.push(self.plan(subject, &mark, now));
            for read in self.view.take_asked() {
                // An event may arrive before the round ends, so a subject watches from the start.
                if !self.view.has(&read) {
                    self.watchers.entry(read.clone()).or_default().insert(subject.clone());
                    reads.extend(seen.insert(read.clone()).then_some(read));
                }
            }
        }
        if !reads.is_empty() {
            return Some(Request::Read(reads));
        }
        let mut ready = Vec::new();
        for (subject, plan) in std::mem::take(&mut self.round).into_iter().zip(plans) {
            match plan {
                Ok(mut plan) => {
                    if let Some(request) = self.on_plan(&subject, &mut plan, out) {
                        return Some(request);
                    }
                    if plan.is_settled() && subject.name() == mark.subject {
                        self.settled = Some(mark.clone());
                    }
                    ready.push((subject, plan));
                }
                Err(blocked) => {
                    if let Blocked::Failed(ZkError::Rejected(reason)) = blocked {
                        let text = format!("ZooKeeper rejects a read: {reason}");
                        self.warn(subject.clone(), text, out);
                    }
                    self.deferred.insert(subject);
                }
            }
        }
        self.act(ready, mark)
    }

    /// Takes note of what a plan has found.
    fn on_plan(
        &mut self,
        subject: &Subject,
        plan: &mut Plan,
        out: &mut Vec<Output>,
    ) -> Option<Request> {
        self.dirty.extend(plan.wake.drain(..));
        self.deferred.extend(plan.is_waiting.then(|| subject.clone()));
        if let Some(zxid) = plan.catch_up_with {
            (self.is_caught_up, self.catch_up_ms) = (false, 0);
            self.catch_up_zxid = self.catch_up_zxid.max(zxid);
            self.dirty.insert(subject.clone());
        }
        match plan.warning.take() {
            Some(text) => self.warn(subject.clone(), text, out),
            None if plan.writes.is_empty() => drop(self.warned.remove(subject)),
            None => {}
        }
        let finding = plan.finding.take();
        if *subject == Subject::Tree && !matches!(finding, Some(Finding::Owned(_))) {
            (self.tree, self.term) = (None, None);
            // A missing znode has no watch.
            self.deferred.extend(plan.writes.is_empty().then_some(Subject::Tree));
        }
        match finding {
            Some(Finding::Owned(tree)) if self.tree.replace(tree) != Some(tree) => {
                (self.was_owner, self.term) = (true, None);
                self.dirty.extend([Subject::Peers, Subject::Node]);
            }
            Some(Finding::Foreign) => out.push(Output::Excluded),
            Some(Finding::Unclaimed(ops)) => {
                self.pending.push(Subject::Tree);
                return Some(Request::Claim(ops));
            }
            Some(Finding::Peers(peers)) => out.push(Output::Peers(peers)),
            Some(Finding::Registered { holder, term }) => {
                out.push(Output::Controller(holder));
                self.on_registered(term, out);
            }
            None if *subject == Subject::Node => self.term = None,
            Some(Finding::Owned(_)) | None => {}
        }
        None
    }

    /// Whether the tree is known to belong to this node's cluster.
    pub(crate) fn owns_tree(&self) -> bool {
        self.tree.is_some()
    }

    fn on_registered(&mut self, term: Option<Term>, out: &mut Vec<Output>) {
        if !std::mem::replace(&mut self.is_registered, true) {
            out.push(Output::Registered);
        }
        let before = std::mem::replace(&mut self.term, term);
        if let Some(term) = term.filter(|_| before != term) {
            out.push(Output::Elected { epoch: term.epoch });
            (self.is_caught_up, self.settled, self.catch_up_ms) = (false, None, 0);
            self.catch_up_zxid = 0;
            self.dirty.extend(differences(&self.status.image, &MetadataImage::default()));
            self.dirty.extend([Subject::Brokers, Subject::Listings, Subject::Changes]);
            self.dirty.extend([Subject::AclChanges, Subject::Reassignment, Subject::Election]);
        }
    }

    /// Returns the writes that the plans ask for, and chooses one of their commands to go next.
    fn act(&mut self, plans: Vec<(Subject, Plan)>, after: Mark) -> Option<Request> {
        let fence =
            self.term.map(|it| Op::Check { path: CONTROLLER_EPOCH.into(), version: it.version });
        let (unsettled, mut multis, mut commands) = (self.unsettled(), Vec::new(), Vec::new());
        for (subject, plan) in plans {
            for ops in plan.writes {
                let fence = fence.clone().filter(|_| subject > Subject::Node);
                multis.push(fence.into_iter().chain(ops).collect());
                self.pending.push(subject.clone());
            }
            commands.extend(plan.command.map(|command| (subject, command)));
        }
        let mut next = None;
        for (subject, command) in commands {
            let may_go = unsettled.as_ref().is_none_or(|it| *it == subject);
            if may_go && next.is_none() {
                next = Some((subject, command));
            } else if may_go || unsettled.as_ref().is_none_or(|it| !self.deferred.contains(it)) {
                self.dirty.insert(subject);
            } else {
                self.deferred.insert(subject);
            }
        }
        self.next_command = next.and_then(|(subject, (change, zxids))| {
            let mark = Mark { tree: self.tree?, zxids, subject: subject.name(), topic: None };
            let command = Box::new(Command { change, after, mark });
            Some((subject, Request::Execute { fence: fence?, command }))
        });
        (!multis.is_empty()).then_some(Request::Write(multis))
    }

    fn warn(&mut self, subject: Subject, text: String, out: &mut Vec<Output>) {
        if self.warned.len() >= MAX_WARNINGS {
            self.warned.clear();
        }
        if self.warned.insert(subject, text.clone()).as_ref() != Some(&text) {
            out.push(Output::Warning(text));
        }
    }
}

/// The subjects of the topics and settings that `image` has, and `other` lacks or has otherwise.
fn differences(image: &MetadataImage, other: &MetadataImage) -> Vec<Subject> {
    let topics = image.topics();
    let topics = topics.filter(|it| other.topic(&it.name).is_none_or(|old| !Arc::ptr_eq(old, it)));
    let configs = image.configs().filter(|(of, it)| other.config(of) != Some(it));
    let configs = configs.filter_map(|(of, _)| match of.kind {
        ResourceType::Topic => Some(Subject::Topic(of.name.clone())),
        ResourceType::Broker if of.name.is_empty() => {
            Some(Subject::BrokerConfig(DEFAULT_ENTITY.to_owned()))
        }
        ResourceType::Broker => {
            of.name.parse::<i32>().ok().map(|id| Subject::BrokerConfig(id.to_string()))
        }
        _ => None,
    });
    topics.map(|it| Subject::Topic(it.name.to_string())).chain(configs).collect()
}
