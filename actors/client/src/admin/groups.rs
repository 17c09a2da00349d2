//! Admin calls for consumer groups, sent to their coordinators.

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    ListGroupsRequest, ListGroupsResponse,
};
use kafka_protocol::protocol::{Message, Request, StrBytes};
use ottla_wire::base::BrokerId;

use super::{Admin, text};
use crate::{ClientError, Route};

/// The error reported when a response lacks the requested item.
pub(super) const MISSING: ResponseError = ResponseError::UnknownServerError;

/// Selects the groups to list. The default selects all groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFilter {
    /// If not empty, lists only groups in these states (`Stable`, `Empty`, …; KIP-518).
    pub states: Vec<String>,
    /// If not empty, lists only groups of these types (`Classic`, `Consumer`; KIP-848).
    pub types: Vec<String>,
}

impl GroupFilter {
    /// The lowest request version that supports this filter.
    fn min_version(&self) -> i16 {
        match (self.states.is_empty(), self.types.is_empty()) {
            (true, true) => 0,
            (false, true) => 4,
            (_, false) => 5,
        }
    }

    fn request(&self) -> ListGroupsRequest {
        let texts = |all: &[String]| -> Vec<StrBytes> { all.iter().map(|one| text(one)).collect() };
        ListGroupsRequest::default()
            .with_states_filter(texts(&self.states))
            .with_types_filter(texts(&self.types))
    }
}

impl Admin {
    /// Lists all groups in the cluster. Each broker reports the groups that it coordinates.
    ///
    /// # Errors
    /// A broker did not respond, or responded with a non-retriable error.
    pub async fn list_groups(&self) -> Result<Vec<ListedGroup>, ClientError> {
        self.list_groups_with(&GroupFilter::default()).await
    }

    /// Lists the groups that match a filter, broker by broker.
    ///
    /// # Errors
    /// A broker did not respond, responded with a non-retriable error, or is too old to support the
    /// filter.
    pub async fn list_groups_with(
        &self,
        filter: &GroupFilter,
    ) -> Result<Vec<ListedGroup>, ClientError> {
        let brokers = self.describe_cluster().await?.brokers;
        let requests = brokers.iter().map(|broker| {
            let code = |response: &ListGroupsResponse| response.error_code;
            let (request, since) = (filter.request(), filter.min_version());
            let build = move |version: i16| {
                if version < since { ListGroupsRequest::default() } else { request.clone() }
            };
            let route = Route::Broker(BrokerId(broker.broker_id.0));
            self.request_with(route, i16::MAX, build, code)
        });
        let mut groups = Vec::new();
        for response in join_all(requests).await {
            let response = response?;
            ClientError::check(response.error_code)?;
            groups.extend(response.groups);
        }
        // A broker too old for the filter lists every group, and may omit the filtered fields. So
        // if a listed group does not match, report the filter as unsupported.
        if groups.iter().any(|group| !filter.matches(group)) {
            let since = filter.min_version();
            let (wanted, offered) = ((since, ListGroupsRequest::VERSIONS.max), (0, since - 1));
            let key = ListGroupsRequest::KEY;
            return Err(ClientError::Unsupported { key, wanted, offered: Some(offered) });
        }
        Ok(groups)
    }

    /// Returns the state and members of a classic group.
    /// [`describe_consumer_groups`](Self::describe_consumer_groups) supports both protocols.
    ///
    /// # Errors
    /// The coordinator did not respond, or responded with a non-retriable error.
    pub async fn describe_group(&self, group: &str) -> Result<DescribedGroup, ClientError> {
        let request = DescribeGroupsRequest::default().with_groups(vec![text(group).into()]);
        let code = |response: &DescribeGroupsResponse| {
            response.groups.first().map_or(MISSING.code(), |group| group.error_code)
        };
        let route = Route::Coordinator(group.to_owned());
        let response = self.request_with(route, i16::MAX, move |_| request.clone(), code).await?;
        ClientError::check(code(&response))?;
        response.groups.into_iter().next().ok_or(ClientError::Refused(MISSING))
    }

    /// Deletes an empty group.
    ///
    /// # Errors
    /// The coordinator did not respond, or responded with a non-retriable error.
    pub async fn delete_group(&self, group: &str) -> Result<(), ClientError> {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![text(group).into()]);
        let code = |response: &DeleteGroupsResponse| {
            response.results.first().map_or(MISSING.code(), |result| result.error_code)
        };
        let route = Route::Coordinator(group.to_owned());
        let response = self.request_with(route, i16::MAX, move |_| request.clone(), code).await?;
        ClientError::check(code(&response))
    }
}

impl GroupFilter {
    fn matches(&self, group: &ListedGroup) -> bool {
        let one_of = |all: &[String], found: &str| {
            all.is_empty() || all.iter().any(|one| one.eq_ignore_ascii_case(found))
        };
        one_of(&self.states, &group.group_state) && one_of(&self.types, &group.group_type)
    }
}
