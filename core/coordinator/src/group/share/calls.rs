//! The requests that only share groups have.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_wire::base::{Offset, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::group::coordinator::wire_string;
use crate::share_state::Progress;

/// A request about one share group.
#[derive(Clone, Debug)]
pub enum ShareRequest {
    /// ShareGroupHeartbeat.
    Heartbeat(Box<ShareGroupHeartbeatRequest>),
    /// ShareGroupDescribe.
    Describe,
    /// Lists the topics in which the group has state.
    ListTopics,
    /// AlterShareGroupOffsets, for existing partitions only.
    Reset(BTreeMap<(TopicId, i32), Offset>),
    /// A reset by a mirror.
    Import {
        /// The new state of each partition.
        states: BTreeMap<(TopicId, i32), Arc<Progress>>,
        /// Whether to mark the states as copies, because they include no work that was done here.
        is_copy: bool,
    },
    /// Lists the partitions whose start offsets are copies.
    ListCopied,
    /// DeleteShareGroupOffsets.
    DeleteTopics(BTreeSet<TopicId>),
}

/// The response to a [`ShareRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum ShareResponse {
    /// The ShareGroupHeartbeat response.
    Heartbeat(ShareGroupHeartbeatResponse),
    /// The ShareGroupDescribe response for one group.
    Describe(DescribedGroup),
    /// The topics whose state was listed, reset or deleted.
    Topics(Result<BTreeSet<TopicId>, ResponseError>),
    /// The partitions whose start offsets are copies.
    Copied(BTreeMap<TopicId, BTreeSet<i32>>),
}

impl ShareRequest {
    pub(crate) fn creates_group(&self) -> bool {
        match self {
            Self::Heartbeat(request) => request.member_epoch == 0,
            Self::Reset(_) | Self::Import { .. } => true,
            Self::Describe | Self::ListTopics | Self::ListCopied | Self::DeleteTopics(_) => false,
        }
    }

    pub(crate) fn error_response(
        &self,
        group: &str,
        error: ResponseError,
        message: Option<&str>,
    ) -> ShareResponse {
        let (code, message) = (error.code(), message.map(wire_string));
        match self {
            Self::Heartbeat(_) => ShareResponse::Heartbeat(
                ShareGroupHeartbeatResponse::default()
                    .with_error_code(code)
                    .with_error_message(message),
            ),
            Self::Describe => ShareResponse::Describe(
                DescribedGroup::default()
                    .with_group_id(wire_string(group).into())
                    .with_error_code(code)
                    .with_error_message(message),
            ),
            Self::ListTopics
            | Self::ListCopied
            | Self::Reset(_)
            | Self::Import { .. }
            | Self::DeleteTopics(_) => ShareResponse::Topics(Err(error)),
        }
    }
}
