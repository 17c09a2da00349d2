//! Broker liveness: when each node was last heard, and which ones the active controller fences.
//!
//! A session belongs to one registration, and only the process that has registered renews it, by
//! taking part in the replication of the metadata. A process that cannot serve stops doing so. The
//! rule is the same for voters, observers and the active controller's own node.
//!
//! While a session lasts, the node's id belongs to that process, whichever controller is active.
//!
//! A refused connection fences a broker at once, and silence after the session timeout. Neither the
//! time that a large message needs to reach a broker nor a pause of this node counts as silence.

use std::collections::BTreeMap;

use ottla_metadata::{BrokerImage, MetadataImage};
use ottla_wire::base::{BrokerId, Bug};
use uuid::Uuid;

use crate::timing::{MIN_SESSION_MS, registered_session_ms, transfer_ms};

/// A longer gap between ticks means that this node was paused and could not have heard anybody.
const PAUSE_MS: u64 = 500;

/// A broker counts as running if its registered process was heard this recently. Missing one only
/// costs a comparison of logs.
const RUNNING_WITHIN_MS: u64 = 500;

/// How long a failover may take after a connection to a broker is lost.
const FAILOVER_MS: u64 = 1_500;

/// How long it takes running replicas to compare their logs. A longer recovery waits for a broker.
const RECOVERY_MS: u64 = 500;

/// For how long clients may still take a fenced broker for a leader.
const RECENTLY_FENCED_MS: u64 = 5_000;

/// A broker to fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fence {
    /// Its id.
    pub broker: BrokerId,
    /// The reason, for the log.
    pub reason: &'static str,
}

impl Fence {
    /// The reason for fencing a broker before its session has ended.
    pub const REFUSED: &str = "connection refused";
}

/// A process that asks to replicate the metadata under a node's id.
#[derive(Clone, Copy, Debug)]
pub struct Applicant {
    /// Its incarnation id.
    pub incarnation: Uuid,
    /// The registered process whose log directories it has locked, which therefore has ended.
    pub predecessor: Option<Uuid>,
}

/// Why an [`Applicant`] cannot have the id of a registered process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// That process is running.
    Running,
    /// It has not been heard lately, but its session lasts.
    InSession,
}

/// The liveness state machine. Every node keeps one, because any voter may be elected.
#[derive(Debug)]
pub struct Liveness {
    node: BrokerId,
    incarnation: Uuid,
    session_ms: u64,
    /// Until when a broker may rely on a longer session timeout that this node had before.
    earlier_leases_end_ms: u64,
    contacts: BTreeMap<BrokerId, Contact>,
    /// The epoch in which this node is the active controller.
    epoch: Option<u64>,
    ticked_ms: u64,
    /// When the replicas of leaderless partitions began to compare their logs, if they still do.
    recovering_since_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Contact {
    /// When any process with the node's id was last heard.
    heard_ms: u64,
    /// Kept while this node is the active controller.
    session: Option<Session>,
    refused_ms: u64,
    /// When a connection to the node was lost, unless there is a new one.
    lost_ms: Option<u64>,
    /// When the node was fenced, unless it has registered since.
    fenced_ms: Option<u64>,
    /// The extension of the session for the largest message in flight.
    allowance_ms: u64,
    /// When that message must have arrived.
    arrival_ms: u64,
    holder: Option<Holder>,
    /// The process that last took part in the replication. A handshake does not count.
    replicating: Option<Holder>,
}

/// The session of one registration.
#[derive(Clone, Copy, Debug)]
struct Session {
    broker_epoch: i64,
    incarnation: Uuid,
    renewed_ms: u64,
}

/// The process that replicates the metadata under a node's id. It may not have registered yet.
#[derive(Clone, Copy, Debug)]
struct Holder {
    incarnation: Uuid,
    heard_ms: u64,
}

impl Holder {
    fn is_live(self, now_ms: u64) -> bool {
        now_ms < self.heard_ms + MIN_SESSION_MS
    }
}

impl Contact {
    fn hear(&mut self, now_ms: u64, incarnation: Uuid) {
        (self.heard_ms, self.lost_ms) = (self.heard_ms.max(now_ms), None);
        self.replicating = Some(Holder { incarnation, heard_ms: now_ms });
        if let Some(session) = &mut self.session
            && (incarnation == session.incarnation || Bug::SuccessorRenewsSession.is_planted())
        {
            session.renewed_ms = session.renewed_ms.max(now_ms);
        }
        if now_ms >= self.arrival_ms {
            self.allowance_ms = 0;
        }
    }

    /// When the session of `broker` was last renewed. A new registration begins a new one.
    fn renewed_ms(&mut self, now_ms: u64, broker: &BrokerImage) -> u64 {
        self.session.take_if(|session| session.broker_epoch != broker.epoch);
        let (broker_epoch, incarnation) = (broker.epoch, broker.incarnation_id);
        self.session
            .get_or_insert(Session { broker_epoch, incarnation, renewed_ms: now_ms })
            .renewed_ms
    }

    /// Gives the node's id to `incarnation`, unless another live one has it.
    fn claim(&mut self, now_ms: u64, incarnation: Uuid) -> bool {
        let is_taken =
            self.holder.is_some_and(|it| it.incarnation != incarnation && it.is_live(now_ms));
        if !is_taken {
            self.holder = Some(Holder { incarnation, heard_ms: now_ms });
        }
        !is_taken
    }
}

impl Liveness {
    /// The machine of the process `incarnation` of `node`. The session timeout is raised to
    /// [`MIN_SESSION_MS`].
    #[must_use]
    pub fn new(node: BrokerId, incarnation: Uuid, session_timeout_ms: u64) -> Self {
        let session_ms = session_timeout_ms.max(MIN_SESSION_MS);
        Self {
            node,
            incarnation,
            session_ms,
            earlier_leases_end_ms: 0,
            contacts: BTreeMap::new(),
            epoch: None,
            ticked_ms: 0,
            recovering_since_ms: None,
        }
    }

    /// The effective session timeout.
    #[must_use]
    pub fn session_ms(&self) -> u64 {
        self.session_ms
    }

    fn note_earlier_leases(&mut self, now_ms: u64, image: &MetadataImage) {
        let registered_ms = registered_session_ms(image, self.node);
        if registered_ms > self.session_ms {
            self.earlier_leases_end_ms = now_ms.saturating_add(registered_ms);
        }
    }

    fn contact(&mut self, node: BrokerId) -> &mut Contact {
        self.contacts.entry(node).or_default()
    }

    /// A voter has accepted a connection. That renews no session, because it takes no disk.
    pub fn on_handshake(&mut self, now_ms: u64, node: BrokerId, incarnation: Uuid) {
        let contact = self.contact(node);
        (contact.heard_ms, contact.refused_ms, contact.lost_ms) = (now_ms, 0, None);
        contact.claim(now_ms, incarnation);
    }

    /// A voter has responded to a request of the quorum.
    pub fn on_response(&mut self, now_ms: u64, node: BrokerId, incarnation: Uuid) {
        let contact = self.contact(node);
        contact.hear(now_ms, incarnation);
        contact.claim(now_ms, incarnation);
    }

    /// Decides, before [`Self::on_poll`], whether the id of `registered` is free for `applicant`.
    /// A leader that `has_majority` ends a session by fencing. Any other goes by the time, because
    /// it may need the applicant to regain a majority.
    ///
    /// # Errors
    /// The id belongs to the registered process.
    pub fn admit(
        &mut self,
        now_ms: u64,
        registered: &BrokerImage,
        applicant: Applicant,
        has_majority: bool,
    ) -> Result<(), Refusal> {
        let (owner, session_ms) = (registered.incarnation_id, self.session_ms);
        if registered.fenced || Bug::DuplicateReplacesBroker.is_planted() {
            return Ok(());
        }
        let contact = self.contact(registered.id);
        if applicant.incarnation == owner {
            // A clone of its disk may have polled first.
            contact.holder.take_if(|holder| holder.incarnation != owner);
            return Ok(());
        }
        let has_ended = applicant.predecessor == Some(owner)
            || !has_majority && now_ms >= contact.heard_ms + session_ms;
        match contact.holder {
            _ if has_ended => Ok(()),
            Some(it) if it.incarnation == owner && it.is_live(now_ms) => Err(Refusal::Running),
            _ => Err(Refusal::InSession),
        }
    }

    /// An observer has polled. Returns false, and ignores it, if another live process has its id.
    #[must_use]
    pub fn on_poll(&mut self, now_ms: u64, node: BrokerId, incarnation: Uuid) -> bool {
        let contact = self.contact(node);
        let is_accepted = contact.claim(now_ms, incarnation);
        if is_accepted {
            contact.hear(now_ms, incarnation);
        }
        is_accepted
    }

    /// The connection of a process has closed, so its successor need not wait for a timeout.
    pub fn on_session_closed(&mut self, node: BrokerId, incarnation: Uuid) {
        self.contact(node).holder.take_if(|holder| holder.incarnation == incarnation);
    }

    /// A message of `bytes` is being sent to `node`. Retries do not add up.
    pub fn on_send(&mut self, now_ms: u64, node: BrokerId, bytes: usize) {
        let (contact, needed_ms) = (self.contact(node), transfer_ms(bytes));
        contact.allowance_ms = contact.allowance_ms.max(needed_ms);
        contact.arrival_ms = contact.arrival_ms.max(now_ms + needed_ms);
    }

    /// The host of `node` has refused a connection.
    pub fn on_refused(&mut self, now_ms: u64, node: BrokerId) {
        self.contact(node).refused_ms = now_ms;
    }

    /// A connection to `node` was made, or lost.
    pub fn on_connection(&mut self, now_ms: u64, node: BrokerId, is_open: bool) {
        self.contact(node).lost_ms = (!is_open).then_some(now_ms);
    }

    /// The metadata has changed. Fencing or registering a broker completes its failover.
    pub fn on_image(&mut self, now_ms: u64, before: &MetadataImage, after: &MetadataImage) {
        self.note_earlier_leases(now_ms, before);
        let since_ms = self.recovering_since_ms.unwrap_or(now_ms);
        self.recovering_since_ms = after.has_recovery().then_some(since_ms);
        for broker in after.brokers() {
            let Some(was) = before.broker(broker.id) else { continue };
            if (was.epoch, was.fenced) != (broker.epoch, broker.fenced) {
                let contact = self.contact(broker.id);
                // A node without the broker role is always fenced, also while it runs.
                let is_down = broker.fenced && broker.has_broker_role();
                (contact.lost_ms, contact.fenced_ms) = (None, is_down.then_some(now_ms));
            }
        }
    }

    /// Time has passed. `epoch` is that in which this node leads the quorum, if it does.
    pub fn on_tick(
        &mut self,
        now_ms: u64,
        epoch: Option<u64>,
        image: &MetadataImage,
        out: &mut Vec<Fence>,
    ) {
        self.note_earlier_leases(now_ms, image);
        let gap_ms = now_ms.saturating_sub(std::mem::replace(&mut self.ticked_ms, now_ms));
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            self.contacts.values_mut().for_each(|contact| contact.session = None);
        } else if gap_ms > PAUSE_MS {
            for session in self.contacts.values_mut().filter_map(|it| it.session.as_mut()) {
                session.renewed_ms = now_ms.min(session.renewed_ms + gap_ms);
            }
        }
        if epoch.is_none() {
            return;
        }
        let own = (self.node, self.incarnation);
        for registered in
            image.brokers().filter(|it| !it.fenced && (it.id, it.incarnation_id) != own)
        {
            let broker = registered.id;
            let contact = self.contacts.entry(broker).or_default();
            let last_ms = contact.renewed_ms(now_ms, registered);
            if contact.refused_ms > last_ms {
                out.push(Fence { broker, reason: Fence::REFUSED });
            } else if now_ms >= last_ms + self.session_ms + contact.allowance_ms
                && now_ms >= self.earlier_leases_end_ms
            {
                out.push(Fence { broker, reason: "session timed out" });
            }
        }
    }

    /// Whether `node` was heard within [`MIN_SESSION_MS`], not counting transfers.
    #[must_use]
    pub fn was_heard_recently(&self, now_ms: u64, node: BrokerId) -> bool {
        let contact = self.contacts.get(&node).filter(|_| self.was_heard(node));
        contact.is_some_and(|it| now_ms < it.heard_ms + MIN_SESSION_MS + it.allowance_ms)
    }

    /// Whether `node` was heard recently, and has not refused a connection since.
    #[must_use]
    pub fn is_responsive(&self, now_ms: u64, node: BrokerId) -> bool {
        self.was_heard_recently(now_ms, node)
            && self.contacts.get(&node).is_some_and(|it| it.heard_ms > it.refused_ms)
    }

    /// The brokers that can be relied on to serve: those whose registered process has just renewed
    /// its session. A successor replicates the metadata too, long before it has loaded its logs.
    #[must_use]
    pub fn running(&self, now_ms: u64, image: &MetadataImage) -> Vec<BrokerId> {
        let heard = |id: BrokerId| {
            if id == self.node {
                return Some(self.incarnation);
            }
            let last = self.contacts.get(&id)?.replicating?;
            (now_ms < last.heard_ms + RUNNING_WITHIN_MS).then_some(last.incarnation)
        };
        let running = image.brokers().filter(|it| heard(it.id) == Some(it.incarnation_id));
        running.filter(|it| !it.fenced).map(|it| it.id).collect()
    }

    /// Whether so many of `voters` refuse connections that the others cannot form a majority.
    #[must_use]
    pub fn is_majority_down(&self, voters: &[BrokerId]) -> bool {
        let is_down =
            |id: &&BrokerId| self.contacts.get(id).is_some_and(|it| it.refused_ms > it.heard_ms);
        2 * voters.iter().filter(is_down).count() >= voters.len()
    }

    /// Whether this process has ever heard `node`.
    #[must_use]
    pub fn was_heard(&self, node: BrokerId) -> bool {
        self.contacts.get(&node).is_some_and(|contact| contact.heard_ms > 0)
    }

    /// Whether `broker` was fenced so recently that clients may still take it for a leader.
    #[must_use]
    pub fn was_recently_fenced(&self, now_ms: u64, broker: BrokerId) -> bool {
        let fenced_ms = self.contacts.get(&broker).and_then(|contact| contact.fenced_ms);
        fenced_ms.is_some_and(|at_ms| now_ms < at_ms + RECENTLY_FENCED_MS)
    }

    /// Whether new leaders are imminent: a broker seems to have just died and `image` does not show
    /// that yet, or a replica recovery has just begun.
    #[must_use]
    pub fn is_failover_pending(&self, now_ms: u64, image: &MetadataImage) -> bool {
        let has_died = |(id, contact): (&BrokerId, &Contact)| {
            contact.lost_ms.is_some_and(|at_ms| now_ms < at_ms + FAILOVER_MS) && image.is_alive(*id)
        };
        self.recovering_since_ms.is_some_and(|at_ms| now_ms < at_ms + RECOVERY_MS)
            || self.contacts.iter().any(has_died)
    }
}

#[cfg(test)]
#[path = "liveness_tests.rs"]
mod tests;
