//! Ottla's own admin requests, which travel as JSON in a tagged field of DescribeCluster.
//!
//! The response has a field with the same tag, or else an error code and a message.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeClusterResponse;
use ottla_metadata::ApiError;
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::mirror::MirrorRequest;
use ottla_metadata::reports::{
    BackupRequest, BalancerReport, HealthRequest, RecoveryRequest, SettingsReport,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Request;
use super::admin::message;
use crate::backup::PeerRequest;
use crate::balancer::BalancerRequest;

/// The size limit for a request. It leaves room for a system's bundle of CAs.
const MAX_REQUEST_BYTES: usize = 1 << 20;

/// Serves a request, given the contents of its tagged field.
type Handler = fn(Request, &[u8]);

/// The handler for each tag.
pub(super) const OPERATIONS: &[(i32, Handler)] = &[
    (MirrorRequest::TAG, super::mirrors::handle),
    (BackupRequest::TAG, super::backup::handle),
    (PeerRequest::TAG, super::backup::handle_peer),
    (BalancerReport::TAG, super::balancer::handle),
    (BalancerRequest::TAG, super::balancer::handle_peer),
    (SettingsReport::TAG, super::settings_changes::report),
    (HealthRequest::TAG, super::health::handle),
    (RecoveryRequest::TAG, super::topic_recovery::handle),
];

/// Decodes `json`, checks that the client has its `right` on the cluster, and responds with the
/// result of `execute`.
pub(super) fn serve<Q: DeserializeOwned + 'static, R: Serialize + 'static>(
    request: Request,
    tag: i32,
    json: &[u8],
    right: fn(&Q) -> Operation,
    execute: impl AsyncFnOnce(&Request, Q) -> Result<R, ApiError> + 'static,
) {
    if json.len() > MAX_REQUEST_BYTES {
        let text = format!("the request is larger than {MAX_REQUEST_BYTES} bytes");
        return reject(request, ApiError::new(ResponseError::InvalidRequest, text));
    }
    // The parser's message is withheld, because it may quote a secret.
    let Ok(body) = serde_json::from_slice::<Q>(json) else {
        let text = "the request is malformed, or from a newer version of Ottla";
        return reject(request, ApiError::new(ResponseError::InvalidRequest, text));
    };
    let operation = right(&body);
    if let Err(denied) = request.check(operation, Resource::CLUSTER) {
        let text = format!("not authorized: this needs {operation} on the cluster");
        return reject(request, ApiError::new(denied, text));
    }
    ottla_runtime::spawn(async move {
        let result = execute(&request, body).await;
        match result {
            Ok(response) => {
                let json = serde_json::to_vec(&response).expect("responses are plain data");
                let response = DescribeClusterResponse::default();
                request.respond(&response.with_unknown_tagged_field(tag, json.into()));
            }
            Err(error) => reject(request, error),
        }
    });
}

fn reject(request: Request, error: ApiError) {
    let response = DescribeClusterResponse::default().with_error_code(error.code.code());
    request.respond(&response.with_error_message(message(Some(error))));
}
