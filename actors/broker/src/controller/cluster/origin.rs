//! Which restore a cluster comes from, and which nodes have yet to take part in it.
//!
//! A node with empty directories asks this before it starts. The bucket cannot tell it, because a
//! restored cluster saves no point while a partition waits for that node.

use futures_util::future::join_all;
use kafka_protocol::messages::EnvelopeRequest;
use ottla_client::Transport;
use ottla_config::Voter;
use ottla_metadata::MetadataImage;
use ottla_wire::base::BrokerId;
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use uuid::Uuid;

use super::connection::PeerConnection;
use super::wire::{Address, ORIGIN_TAG, wrong_node};

/// What all nodes of one restore have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreSource {
    /// The sequence number of the restore point.
    pub(crate) point: u64,
    /// The timeline that the restored cluster replaces.
    pub(crate) supersedes: Uuid,
}

/// Where a running cluster comes from. The default is a cluster that was never restored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) source: Option<RestoreSource>,
    /// The nodes that have not registered since the restore.
    pub(crate) awaited: Vec<BrokerId>,
}

impl Origin {
    /// Combines a node's images. After a start, the applied one may be behind that on its disk.
    pub(super) fn of<'a>(images: impl Iterator<Item = &'a MetadataImage>) -> Self {
        let restored = Vec::from_iter(images.filter(|it| !it.timeline().restore_id().is_nil()));
        let Some(first) = restored.first() else { return Self::default() };
        let timeline = first.timeline();
        let source =
            RestoreSource { point: timeline.restored_point, supersedes: timeline.supersedes };
        let is_awaited = |id: &BrokerId| restored.iter().all(|it| it.awaits_restore_of(*id));
        let awaited = first.brokers().map(|node| node.id).filter(is_awaited).collect();
        Self { source: Some(source), awaited }
    }

    /// The tagged field of an introduction, which only a restored cluster sends.
    pub(super) fn tagged_field(&self) -> Option<(u32, Writer)> {
        let source = self.source?;
        let mut field = Writer::default();
        field.i64(source.point.cast_signed());
        field.uuid(source.supersedes);
        field.list(&self.awaited, |out, id| out.i32(id.0));
        Some((ORIGIN_TAG, field))
    }

    /// Reads an introduction; `None` if its sender has no cluster.
    fn decode(introduction: &[u8]) -> Result<Option<Self>, FieldError> {
        let mut fields: Reader<'_> = Reader::new(introduction);
        let _cluster_id = fields.string()?;
        let is_formed = fields.bool()?;
        let mut origin = is_formed.then(Self::default);
        fields.tagged(|tag, field| {
            if tag == ORIGIN_TAG {
                let point = field.i64()?.cast_unsigned();
                let source = Some(RestoreSource { point, supersedes: field.uuid()? });
                let awaited = field.list(|item| item.i32().map(BrokerId))?;
                origin = Some(Self { source, awaited });
            }
            Ok(())
        })?;
        Ok(origin)
    }
}

/// Asks each voter once. An error says why that voter has named no cluster.
pub(crate) async fn ask_origins(
    transport: &dyn Transport,
    voters: &[Voter],
) -> Vec<Result<Origin, String>> {
    let named = async |voter: &Voter| {
        ask(transport, voter).await.map_err(|reason| format!("node {}: {reason}", voter.id))
    };
    join_all(voters.iter().map(named)).await
}

async fn ask(transport: &dyn Transport, voter: &Voter) -> Result<Origin, String> {
    let connection = PeerConnection::open(transport, &Address::from(voter)).await;
    let connection = connection.map_err(|error| error.to_string())?;
    if let Some(peer) = connection.peer.as_ref().filter(|peer| peer.node_id.0 != voter.id) {
        return Err(wrong_node(&format!("node {}", peer.node_id)));
    }
    let response = connection.call(&EnvelopeRequest::default()).await;
    let introduction = response.map_err(|error| error.to_string())?.response_data;
    let origin = introduction.and_then(|bytes| Origin::decode(&bytes).ok()?);
    origin.ok_or_else(|| "it has loaded no metadata".to_owned())
}
