//! What ShareFetch and ShareAcknowledge have in common: the session, acknowledgements, redirects.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::share_fetch_request::AcknowledgementBatch;
use kafka_protocol::messages::share_fetch_response::{LeaderIdAndEpoch, NodeEndpoint};
use kafka_protocol::protocol::StrBytes;
use ottla_config::group_number;
use ottla_coordinator::share_partition::{
    Acknowledgement, CLOSE_EPOCH, FetchStyle, Member, OPEN_EPOCH, PartitionId, SessionEnd,
    SessionKey, parse_acknowledgements,
};
use ottla_coordinator::share_state::ShareKey;
use ottla_metadata::MetadataImage;
use ottla_runtime::{ReplyFuture, ReplyPort};
use ottla_wire::base::{BrokerId, TopicPartition};

use super::{Request, advertise, share_call, targets};
use crate::share::Acknowledge;

/// The longest member id.
const MAX_MEMBER_BYTES: usize = 255;
/// The default of `group.share.record.lock.duration.ms`.
const DEFAULT_LOCK_MS: i32 = 30_000;

/// The partitions that a request names, with their acknowledgements.
pub(super) type Named = BTreeMap<PartitionId, Vec<AcknowledgementBatch>>;

/// The outcomes of a request's acknowledgements.
pub(super) type Confirmations = Vec<(PartitionId, ReplyFuture<Result<(), ResponseError>>)>;

/// Checks the ids of a request, and the client's right to the group.
pub(super) fn identify(
    request: &Request,
    group: Option<&GroupId>,
    member: Option<&StrBytes>,
) -> Result<SessionKey, ResponseError> {
    let group = group.filter(|it| (1..=i16::MAX as usize).contains(&it.len()));
    let group = group.ok_or(ResponseError::InvalidRequest)?;
    share_call::admit(request, group)?;
    let member = member.filter(|it| (1..=MAX_MEMBER_BYTES).contains(&it.len()));
    let member = member.ok_or(ResponseError::InvalidRequest)?;
    Ok(SessionKey { group: group.as_str().into(), member: member.as_str().into() })
}

/// A request that its session has admitted.
pub(super) struct Turn {
    pub(super) key: SessionKey,
    pub(super) member: Arc<Member>,
    /// The group's lock duration.
    pub(super) lock_ms: i32,
    closes: bool,
}

impl Turn {
    pub(super) fn begin(
        request: &Request,
        key: SessionKey,
        epoch: i32,
    ) -> Result<Self, ResponseError> {
        let node = &request.node;
        if epoch == OPEN_EPOCH {
            open(request, &key)?;
        }
        let member = node.shares.sessions().advance(&key, epoch)?;
        let overrides = node.image.load().group_config(&key.group);
        let lock_ms =
            group_number(&node.dynamic.load(), &overrides, "share.record.lock.duration.ms");
        let lock_ms = lock_ms.map_or(DEFAULT_LOCK_MS, |ms| ms as i32);
        // A worker may be silent for as long as its locks last, and a disconnect would end them.
        request.session.extend_idle_timeout(lock_ms.unsigned_abs().into());
        Ok(Self { key, member, lock_ms, closes: epoch == CLOSE_EPOCH })
    }

    pub(super) fn share_key(&self, (topic_id, partition): PartitionId) -> ShareKey {
        ShareKey { group: Arc::clone(&self.key.group), topic_id, partition }
    }

    /// Sends the acknowledgements to their partitions. A closing session then releases the rest.
    pub(super) fn acknowledge(
        &self,
        request: &Request,
        named: &Named,
        may_renew: bool,
    ) -> Confirmations {
        let (shares, image) = (&request.node.shares, request.node.image.load());
        let mut confirmations = Vec::new();
        for (id, batches) in named {
            let (reply, confirmation) = ReplyPort::oneshot();
            confirmations.push((*id, confirmation));
            match (resolve(request, &image, *id), parse_acknowledgements(batches, may_renew)) {
                (Err(error), _) | (_, Err(error)) => reply.send(Err(error)),
                _ if batches.is_empty() => reply.send(Ok(())),
                (Ok(partition), Ok(mut acknowledgements)) => {
                    if self.closes && self.member.style() == FetchStyle::Prefetching {
                        acknowledgements.iter_mut().for_each(Acknowledgement::attribute_to_close);
                    }
                    let message =
                        Acknowledge { holder: self.member.holder, acknowledgements, reply };
                    shares.acknowledge(&self.share_key(*id), &partition, message);
                }
            }
        }
        if self.closes {
            shares.release(&self.key.group, self.member.holder, SessionEnd::Closed);
        }
        confirmations
    }
}

fn open(request: &Request, key: &SessionKey) -> Result<(), ResponseError> {
    let (shares, connection) = (request.node.shares.clone(), request.session.id.0);
    let limit = request.node.dynamic.load().group_share_max_share_sessions;
    let address = request.peer.ip().to_canonical();
    let opened = shares.sessions().open(key, connection, address, limit.try_into().unwrap_or(0));
    if opened.is_err() {
        request.warn_once(format_args!("group.share.max.share.sessions ({limit}) is reached"));
    }
    if let Some(replaced) = opened? {
        shares.release(&key.group, replaced, SessionEnd::Closed);
    }
    let on_close = move |by_broker: Option<()>| {
        let end = by_broker.map_or(SessionEnd::Disconnected, |()| SessionEnd::Interrupted);
        shares.disconnect(connection, end);
    };
    request.session.on_close.lock().get_or_insert_with(|| ReplyPort::new(on_close));
    Ok(())
}

/// Looks up a partition that the client may read.
pub(super) fn resolve(
    request: &Request,
    image: &MetadataImage,
    (topic, index): PartitionId,
) -> Result<TopicPartition, ResponseError> {
    request.target_by_id(image, topic, index).map(|it| it.partition).map_err(|it| it.code())
}

/// The brokers to which a response sends the client.
#[derive(Default)]
pub(super) struct Redirects(pub(super) BTreeMap<BrokerId, NodeEndpoint>);

impl Redirects {
    /// The current leader for a partition with these error codes. franz-go takes any leader for a
    /// move and hides the error, so there is none unless the partition has moved.
    pub(super) fn leader(
        &mut self,
        request: &Request,
        id: PartitionId,
        codes: &[i16],
    ) -> LeaderIdAndEpoch {
        let has_moved = codes.contains(&ResponseError::NotLeaderOrFollower.code());
        let found = if has_moved { self.add(request, id) } else { None };
        found
            .unwrap_or_else(|| LeaderIdAndEpoch::default().with_leader_id(-1).with_leader_epoch(-1))
    }

    fn add(&mut self, request: &Request, (topic, index): PartitionId) -> Option<LeaderIdAndEpoch> {
        let image = request.node.image.load();
        let state = image.partition(&image.topic_by_id(topic)?.name, index)?;
        let leader = Some(state.leader).filter(|it| *it != request.node.broker_id)?;
        let (endpoint, rack) = targets::leader_endpoint(&image, request, leader)?;
        self.0.entry(leader).or_insert_with(|| {
            let host = advertise::host(&request.node, request.peer, leader, endpoint);
            NodeEndpoint::default()
                .with_node_id(leader.0.into())
                .with_host(host.to_owned().into())
                .with_port(endpoint.port.into())
                .with_rack(rack.map(|rack| rack.to_owned().into()))
        });
        let found = LeaderIdAndEpoch::default().with_leader_id(leader.0);
        Some(found.with_leader_epoch(state.leader_epoch.0))
    }
}
