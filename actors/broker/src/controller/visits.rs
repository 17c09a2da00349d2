//! Brokers that do not vote: they come to the leader of the quorum and ask what there is for them.
//!
//! ```text
//! broker ──► visit: what it answers to the message before, whether it wants to vote
//!        ◄── the next message for it, or nothing after a moment; or who leads now
//! ```
//!
//! So only controllers need a listener that others reach, as with Kafka. What the leader hears is
//! that the broker lives; where visits stop, it looks whether anybody listens for clients there.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::EnvelopeResponse;
use ottla_client::Connection;
use ottla_metadata::MetadataImage;
use ottla_quorum::{BoxFuture, Consensus, RaftConsensus};
use ottla_runtime::{monotonic_ms, sleep, timeout};
use ottla_wire::base::BrokerId;
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::cluster::{Cluster, ITSELF, QUEUE};
use super::way::{ANSWER, Asked, CONNECT, mistake};

/// What a visit begins with; messages between voters begin with less.
const VISIT: u8 = 0x40;

/// How long a visitor waits for a message. As the leader has something to say ten times a second,
/// it hears soon who does not come any more.
const WAIT: Duration = Duration::from_millis(100);

/// Who did not come for so long may have died.
const LATE_MS: u64 = 250;

/// Who did not come for so long has no way to it.
const AWAY_MS: u64 = 1_000;

/// How soon another controller is tried.
const TRY_AGAIN: Duration = Duration::from_millis(100);

/// How often a node asks whether another one has its id.
const TRIES: usize = 5;

/// How often a voter looks whether it still is one.
const LOOK: Duration = Duration::from_secs(1);

/// What a visitor wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Wants {
    /// The metadata.
    #[default]
    Metadata,
    /// To vote, too.
    Vote,
    /// Nothing more: it is found where it says that it listens.
    Nothing,
}

/// What a visitor says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Visit {
    wants: Wants,
    /// What it answers to the message that it was given last.
    answer: Option<Bytes>,
}

impl Visit {
    fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.i8(VISIT.cast_signed());
        out.i8(match self.wants {
            Wants::Metadata => 0,
            Wants::Vote => 1,
            Wants::Nothing => 2,
        });
        out.bool(self.answer.is_some());
        out.bytes(self.answer.as_deref().unwrap_or_default());
        out.no_tagged();
        out.into()
    }

    /// None if it is another message.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, body) = bytes.split_first()?;
        let read = |fields: &mut Reader<'_>| -> Result<Self, FieldError> {
            let wants = match fields.i8()? {
                1 => Wants::Vote,
                2 => Wants::Nothing,
                _ => Wants::Metadata,
            };
            let (answers, length) = (fields.bool()?, fields.count()?);
            let answer = Bytes::copy_from_slice(fields.take(length)?);
            fields.no_tagged()?;
            Ok(Self { wants, answer: answers.then_some(answer) })
        };
        (*kind == VISIT).then(|| read(&mut Reader::new(body)).ok())?
    }
}

/// The address of a controller listener.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Address {
    host: String,
    port: u16,
}

/// Where a visitor that came to the wrong one goes next.
fn encode_address(address: Option<Address>) -> Option<Bytes> {
    let Address { host, port } = address?;
    let mut out = Writer::default();
    out.string(&host);
    out.u16(port);
    out.no_tagged();
    Some(out.into())
}

fn decode_address(bytes: &[u8]) -> Result<Address, FieldError> {
    let mut fields = Reader::new(bytes);
    Ok(Address { host: fields.string()?, port: fields.u16()? })
}

/// Who comes here, by id.
#[derive(Default)]
pub(super) struct Visitors(Mutex<BTreeMap<BrokerId, Visitor>>);

struct Visitor {
    /// The process that comes, as it signs.
    name: Vec<u8>,
    came_ms: u64,
    probed_ms: u64,
    messages: mpsc::Sender<Asked>,
    door: Arc<Door>,
}

/// Where a visitor is given its messages.
struct Door {
    messages: tokio::sync::Mutex<mpsc::Receiver<Asked>>,
    /// Who waits for the answer to the last one.
    asked: Mutex<Option<oneshot::Sender<io::Result<Bytes>>>>,
}

impl Door {
    /// The next message, if there is one soon.
    async fn next(&self) -> Option<Bytes> {
        let mut messages = self.messages.lock().await;
        loop {
            let Asked { request, answer } = messages.recv().await?;
            // who asked may have given up
            if !answer.is_closed() {
                *self.asked.lock() = Some(answer);
                return Some(request);
            }
        }
    }
}

impl Visitors {
    /// The way to one that comes regularly.
    pub(super) fn way_to(&self, id: BrokerId) -> Option<mpsc::Sender<Asked>> {
        let visitors = self.0.lock();
        let visitor = visitors.get(&id)?;
        let is_here = monotonic_ms().saturating_sub(visitor.came_ms) < AWAY_MS;
        is_here.then(|| visitor.messages.clone())
    }

    /// One comes in; none if another process with its id does.
    fn enter(&self, id: BrokerId, name: &[u8], answer: Option<Bytes>) -> Option<Arc<Door>> {
        let (now_ms, mut visitors) = (monotonic_ms(), self.0.lock());
        let is_other = |visitor: &Visitor| visitor.name != name;
        if let Some(other) = visitors.get(&id).filter(|visitor| is_other(visitor)) {
            if now_ms.saturating_sub(other.came_ms) < LATE_MS {
                return None;
            }
            visitors.remove(&id);
        }
        let visitor = visitors.entry(id).or_insert_with(|| {
            let (messages, receiver) = mpsc::channel(QUEUE);
            let door = Door { messages: receiver.into(), asked: Mutex::default() };
            let (name, door) = (name.to_owned(), Arc::new(door));
            Visitor { name, came_ms: 0, probed_ms: 0, messages, door }
        });
        visitor.came_ms = now_ms;
        if let (Some(asked), Some(answer)) = (visitor.door.asked.lock().take(), answer) {
            // who asked may have given up
            drop(asked.send(Ok(answer)));
        }
        Some(Arc::clone(&visitor.door))
    }

    /// One comes no more.
    fn leave(&self, id: BrokerId) {
        self.0.lock().remove(&id);
    }

    /// Those that did not come when they should have, each now and then.
    fn late(&self) -> Vec<BrokerId> {
        let (now_ms, mut visitors) = (monotonic_ms(), self.0.lock());
        let mut late = Vec::new();
        for (id, visitor) in visitors.iter_mut() {
            if now_ms.saturating_sub(visitor.came_ms.max(visitor.probed_ms)) >= LATE_MS {
                visitor.probed_ms = now_ms;
                late.push(*id);
            }
        }
        late
    }
}

impl Cluster {
    /// Gives a visitor what there is for it.
    pub(super) fn receive(
        &self,
        voter: &RaftConsensus,
        name: &[u8],
        Visit { wants, answer }: Visit,
    ) -> BoxFuture<EnvelopeResponse> {
        let response = EnvelopeResponse::default();
        let id = name.first_chunk().map(|id| BrokerId(i32::from_be_bytes(*id)));
        let leader = voter.leader();
        let Some(id) = id.filter(|_| leader == Some(self.speaker.me)) else {
            let leader = leader.and_then(|leader| self.address_of(leader));
            let hint =
                encode_address(leader.map(|voter| Address { host: voter.host, port: voter.port }));
            let code = ResponseError::NotController.code();
            return Box::pin(
                async move { response.with_error_code(code).with_response_data(hint) },
            );
        };
        let Some(door) = self.visitors.enter(id, name, answer) else {
            let code = ResponseError::DuplicateBrokerRegistration.code();
            return Box::pin(async move { response.with_error_code(code) });
        };
        self.contacts.heard(id);
        if wants == Wants::Nothing {
            self.visitors.leave(id);
            return Box::pin(async move { response });
        }
        // who votes must be found by the others
        voter.members().admit(id, wants == Wants::Vote && self.address_of(id).is_some());
        Box::pin(async move {
            let next = timeout(WAIT, door.next()).await.flatten();
            response.with_response_data(Some(next.unwrap_or_default()))
        })
    }

    /// Looks whether brokers that did not come still listen: if not, they have died.
    pub(super) fn look_for_late_visitors(self: &Arc<Self>, image: &MetadataImage) {
        for id in self.visitors.late() {
            let broker = image.broker(id).filter(|_| image.is_alive(id));
            let Some(endpoint) = broker.and_then(|broker| broker.endpoints.first()) else {
                continue;
            };
            let (host, port) = (endpoint.host.clone(), endpoint.port);
            let cluster = Arc::clone(self);
            actix_rt::spawn(async move {
                let connecting = cluster.transport().connect(&host, port);
                if let Some(Err(error)) = timeout(CONNECT, connecting).await {
                    cluster.contacts.failed(id, &error);
                }
            });
        }
    }

    /// Whether the others find this node where it listens.
    fn is_found(&self, voter: &RaftConsensus) -> bool {
        let me = self.speaker.me;
        let image = voter.newest();
        let told = image.broker(me).and_then(|broker| broker.endpoint(&self.settings.name));
        let own = self.listener().map(|own| (&own.advertised_host, own.advertised_port));
        self.settings.voters.iter().any(|listed| listed.id == me.0)
            || told.is_some_and(|told| own == Some((&told.host, told.port)))
    }

    /// Whether this node has to fetch what there is for it: it does not vote, or has moved.
    fn has_to_visit(&self, voter: &RaftConsensus) -> bool {
        let is_served = voter.members().is_voter() && self.is_found(voter);
        !is_served && voter.leader() != Some(self.speaker.me)
    }

    /// Visits the leader of the quorum while this node has to, as long as it lives.
    pub(crate) async fn attend(cluster: Weak<Self>) {
        let (mut next, mut turn, mut has_voted, mut refusals) = (None, 0, false, 0);
        while let Some(cluster) = cluster.upgrade() {
            let voter = cluster.voter.load_full();
            let Some(voter) = voter.filter(|voter| cluster.has_to_visit(voter)) else {
                has_voted |= cluster.voter.load().is_some();
                drop(cluster);
                sleep(if has_voted { LOOK } else { TRY_AGAIN }).await;
                continue;
            };
            let known = cluster.controllers();
            turn += 1;
            let place = next.take().or_else(|| known.get(turn % known.len().max(1)).cloned());
            // Until the voters have found each other, there is nothing to fetch.
            if let Some(place) = place.filter(|_| !voter.may_begin()) {
                // one that was told to vote no more does not ask for it
                let votes = cluster.settings.votes() && !has_voted;
                let wants = if votes { Wants::Vote } else { Wants::Metadata };
                next = cluster.visit(&voter, &place, wants, &mut refusals).await;
            }
            drop((cluster, voter));
            sleep(TRY_AGAIN / if next.is_some() { 10 } else { 1 }).await;
        }
    }

    /// Whether another process visits the controllers with this node's id.
    pub(super) async fn has_double(&self) -> bool {
        let (mut place, mut is_taken) = (None, false);
        let mut known = self.controllers();
        for _ in 0..TRIES {
            let Some(at) = place.take().or_else(|| known.first().cloned()) else { break };
            let Some(connection) = self.reach(&at).await else { return false };
            let visit = self.speaker.envelope(Visit::default().encode());
            let Ok(response) = connection.call(0, &visit, ANSWER).await else { return false };
            match ResponseError::try_from_code(response.error_code) {
                Some(ITSELF) => {
                    known.retain(|other| *other != at);
                    continue;
                }
                // one that was killed just now is forgotten soon
                Some(ResponseError::DuplicateBrokerRegistration) => {
                    (place, is_taken) = (Some(at), true);
                }
                // they may be about to elect a leader
                Some(ResponseError::NotController) => {
                    place = decode_address(&response.response_data.unwrap_or_default()).ok();
                    is_taken = false;
                }
                _ => return false,
            }
            sleep(Duration::from_millis(LATE_MS)).await;
        }
        is_taken
    }

    async fn reach(&self, address: &Address) -> Option<Connection> {
        let Address { host, port } = address;
        let made = Connection::connect(self.transport(), host, *port, "ottla-broker", CONNECT);
        timeout(CONNECT, made).await?.ok()
    }

    /// Where controllers are said to listen.
    fn controllers(&self) -> Vec<Address> {
        let me = self.speaker.me.0;
        let listed = self.settings.voters.iter().filter(|voter| voter.id != me);
        let listed = listed.map(|voter| Address { host: voter.host.clone(), port: voter.port });
        let bootstrap = self.settings.bootstrap.iter().cloned();
        let mut all: Vec<_> =
            listed.chain(bootstrap.map(|(host, port)| Address { host, port })).collect();
        if let Some(voter) = &*self.voter.load() {
            let known = voter.members().voters().into_iter().filter_map(|id| self.address_of(id));
            all.extend(
                known
                    .filter(|voter| voter.id != me)
                    .map(|voter| Address { host: voter.host, port: voter.port }),
            );
        }
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Visits one controller again and again; where to go instead, if it says so. `refusals`
    /// counts how often another process had come with this node's id, since this one got in last.
    async fn visit(
        &self,
        voter: &Arc<RaftConsensus>,
        place: &Address,
        mut wants: Wants,
        refusals: &mut usize,
    ) -> Option<Address> {
        let connection = self.reach(place).await?;
        let mut answer = None;
        loop {
            let visit = self.speaker.envelope(Visit { wants, answer }.encode());
            let response = connection.call(0, &visit, ANSWER).await.ok()?;
            let data = response.response_data.unwrap_or_default();
            if response.error_code == ResponseError::DuplicateBrokerRegistration.code() {
                *refusals += 1;
                // It gets no metadata any more that would tell it so.
                if *refusals >= TRIES && self.takes_part() {
                    self.give_way();
                }
            }
            if response.error_code != 0 {
                if let Some(trouble) = mistake(response.error_code) {
                    let Address { host, port } = place;
                    tracing::warn!(host, port, trouble, "a controller rejected this node");
                    sleep(LOOK).await;
                }
                return decode_address(&data).ok();
            }
            *refusals = 0;
            let is_current = self.voter.load().as_ref().is_some_and(|it| Arc::ptr_eq(it, voter));
            if !is_current || wants == Wants::Nothing {
                return None;
            }
            answer = if data.is_empty() { None } else { voter.answer(&data).await.ok() };
            if answer.is_none() && !self.has_to_visit(voter) {
                wants = Wants::Nothing;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_visit_comes_back_as_it_was_written() {
        for answer in [None, Some(Bytes::new()), Some(Bytes::from_static(b"an answer"))] {
            for wants in [Wants::Metadata, Wants::Vote, Wants::Nothing] {
                let visit = Visit { wants, answer: answer.clone() };
                assert_eq!(Visit::decode(&visit.encode()), Some(visit));
            }
        }
        assert_eq!(Visit::decode(&[1, 2, 3]), None);
        let hint = encode_address(Some(Address { host: "host".to_owned(), port: 9093 }))
            .expect("an address");
        assert_eq!(decode_address(&hint), Ok(Address { host: "host".to_owned(), port: 9093 }));
    }
}
