//! The share sessions of one broker: each member's partitions, and the order of its requests.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{HashMap, TopicId};

use super::{Holder, Host, Member};

/// The epoch of a request that opens a session.
pub const OPEN_EPOCH: i32 = 0;
/// The epoch of a request that closes its session.
pub const CLOSE_EPOCH: i32 = -1;
/// The epoch of a ShareAcknowledge by which another broker says that it has a backlog for the
/// member. Earlier releases refuse it without any effect.
pub const BACKLOG_EPOCH: i32 = -932;
/// The same for an exclusive delivery to the host whose address is in the place of the member id.
pub const EXCLUSIVE_EPOCH: i32 = -933;

/// The most partitions in all sessions together.
const MAX_PARTITIONS: usize = 2_000_000;

/// A topic id and a partition index.
pub type PartitionId = (TopicId, i32);

/// Whose session it is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SessionKey {
    /// The group id.
    pub group: Arc<str>,
    /// The member id.
    pub member: Box<str>,
}

#[derive(Debug)]
struct Session<F> {
    member: Arc<Member>,
    connection: u64,
    next_epoch: i32,
    fetches: usize,
    last_fetch: u64,
    partitions: BTreeSet<PartitionId>,
    paused: Option<F>,
}

/// The partitions of a session after a fetch has changed them.
#[derive(Debug)]
pub struct SessionUpdate<F> {
    /// All of them. Each fetch starts with another, so that none is starved.
    pub partitions: Vec<PartitionId>,
    /// Those that are new.
    pub added: Vec<PartitionId>,
    /// Identifies the fetch among those of all sessions.
    pub fetch_id: u64,
    /// What the previous fetch has left for this one, unless the partitions have changed.
    pub paused: Option<F>,
}

/// The open sessions. `F` is what an empty fetch leaves for the next one of its session.
#[derive(Debug)]
pub struct Sessions<F> {
    open: HashMap<SessionKey, Session<F>>,
    partitions: usize,
    last_holder: u64,
    last_fetch: u64,
}

impl<F> Default for Sessions<F> {
    fn default() -> Self {
        Self { open: HashMap::default(), partitions: 0, last_holder: 0, last_fetch: 0 }
    }
}

impl<F> Sessions<F> {
    /// Opens an empty session that expects [`OPEN_EPOCH`]. It inherits the locks of the member's
    /// session on the same connection. One on another connection ends, and its holder is returned.
    ///
    /// # Errors
    /// There are `limit` sessions already.
    pub fn open(
        &mut self,
        key: &SessionKey,
        connection: u64,
        address: IpAddr,
        limit: usize,
    ) -> Result<Option<Holder>, ResponseError> {
        let old = self.remove(key);
        if old.is_none() && self.open.len() >= limit {
            return Err(ResponseError::ShareSessionLimitReached);
        }
        self.last_holder += 1;
        let inherited = old.as_ref().filter(|it| it.connection == connection);
        let member = match inherited {
            Some(session) => Arc::clone(&session.member),
            None => {
                let host = self.host(&key.group, address).unwrap_or_else(|| Host::new(address));
                Member::new(Holder(self.last_holder), host)
            }
        };
        let holder = member.holder;
        let partitions = BTreeSet::new();
        let session = Session {
            member,
            connection,
            next_epoch: OPEN_EPOCH,
            fetches: 0,
            last_fetch: 0,
            partitions,
            paused: None,
        };
        self.open.insert(key.clone(), session);
        Ok(old.map(|it| it.member.holder).filter(|it| *it != holder))
    }

    fn remove(&mut self, key: &SessionKey) -> Option<Session<F>> {
        self.open.remove(key).inspect(|it| self.partitions -= it.partitions.len())
    }

    /// The member of a session that is open.
    #[must_use]
    pub fn member(&self, key: &SessionKey) -> Option<&Arc<Member>> {
        self.open.get(key).map(|it| &it.member)
    }

    /// The host of the group's open sessions from `address`.
    #[must_use]
    pub fn host(&self, group: &str, address: IpAddr) -> Option<Arc<Host>> {
        let sessions = self.open.iter().filter(|(key, _)| *key.group == *group);
        sessions.map(|(_, it)| &it.member.host).find(|host| host.address == address).cloned()
    }

    /// Admits a request. [`CLOSE_EPOCH`] removes the session, whose locks the caller releases.
    ///
    /// # Errors
    /// There is no such session, or it expects another epoch.
    pub fn advance(&mut self, key: &SessionKey, epoch: i32) -> Result<Arc<Member>, ResponseError> {
        let session = self.open.get_mut(key).ok_or(ResponseError::ShareSessionNotFound)?;
        let member = Arc::clone(&session.member);
        match epoch {
            CLOSE_EPOCH => drop(self.remove(key)),
            _ if epoch != session.next_epoch => {
                return Err(ResponseError::InvalidShareSessionEpoch);
            }
            _ => session.next_epoch = epoch.checked_add(1).unwrap_or(1),
        }
        Ok(member)
    }

    /// Adds and then removes partitions. A closed session has none.
    ///
    /// # Errors
    /// The sessions would have too many partitions.
    pub fn update(
        &mut self,
        key: &SessionKey,
        mut added: Vec<PartitionId>,
        forgotten: &BTreeSet<PartitionId>,
    ) -> Result<SessionUpdate<F>, ResponseError> {
        self.last_fetch += 1;
        let fetch_id = self.last_fetch;
        let Some(session) = self.open.get_mut(key) else {
            return Ok(SessionUpdate {
                partitions: Vec::new(),
                added: Vec::new(),
                fetch_id,
                paused: None,
            });
        };
        added.retain(|it| !session.partitions.contains(it) && !forgotten.contains(it));
        if self.partitions + added.len() > MAX_PARTITIONS {
            return Err(ResponseError::ShareSessionLimitReached);
        }
        self.partitions -= session.partitions.len();
        session.partitions.extend(&added);
        session.partitions.retain(|it| !forgotten.contains(it));
        self.partitions += session.partitions.len();
        let mut partitions: Vec<_> = session.partitions.iter().copied().collect();
        partitions.rotate_left(session.fetches % session.partitions.len().max(1));
        session.fetches = session.fetches.wrapping_add(1);
        session.last_fetch = fetch_id;
        let paused = session.paused.take().filter(|_| added.is_empty() && forgotten.is_empty());
        Ok(SessionUpdate { partitions, added, fetch_id, paused })
    }

    /// Keeps `paused` for the session's next fetch, unless that has already begun.
    pub fn pause(&mut self, key: &SessionKey, fetch_id: u64, paused: F) {
        if let Some(session) = self.open.get_mut(key).filter(|it| it.last_fetch == fetch_id) {
            session.paused = Some(paused);
        }
    }

    /// Ends the sessions that a connection opened, and returns their groups and holders.
    pub fn disconnect(&mut self, connection: u64) -> Vec<(Arc<str>, Holder)> {
        let ended = self.open.extract_if(|_, it| it.connection == connection);
        let ended = ended.inspect(|(_, it)| self.partitions -= it.partitions.len());
        ended.map(|(key, it)| (key.group, it.member.holder)).collect()
    }
}
