//! ApiVersions (key 18), versions 0–5: the APIs and versions that this broker supports.
//!
//! | version | added |
//! |---|---|
//! | 1 | throttle time |
//! | 3 | flexible; the client names its software (KIP-511); features (KIP-584) |
//! | 4 | features whose lowest version is 0 |
//! | 5 | the cluster and the node that the client means (KIP-1242) |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_client::{CONDITIONAL_APPEND_TAG, IDENTITY_TAG, LOGIN_TAG};
use ottla_metadata::{ABANDONED_TIMELINES_TAG, MetadataImage};
use ottla_wire::codec::ApiKey;
use ottla_wire::codec::api::Api;

use super::table::{advertised, is_controller_listener, served_at};
use super::{Request, Segment, encode};
use crate::access::{NodeToken, TokenDigest};
use crate::protocol::ClientSoftware;

/// Responds with the supported APIs, their versions, and the features.
pub(crate) fn handle(mut request: Request) {
    if !Api::find(ApiKey::ApiVersions).is_some_and(|api| api.serves(request.header.version)) {
        return reject_version(request);
    }
    let Ok(body) = request.decode::<ApiVersionsRequest>() else { return };
    if request.header.version >= 3 {
        let software = ClientSoftware {
            name: body.client_software_name.to_string(),
            version: body.client_software_version.to_string(),
        };
        if !is_valid_software_name(&software.name) || !is_valid_software_name(&software.version) {
            let code = ResponseError::InvalidRequest.code();
            return request.respond(&ApiVersionsResponse::default().with_error_code(code));
        }
        // A second ApiVersions request on the same connection changes nothing.
        drop(request.session.software.set(software));
    }
    if let Err(error) = check_destination(&request, &body) {
        return request.respond(&ApiVersionsResponse::default().with_error_code(error.code()));
    }
    let served = served_at(&request.node, &request.session.listener);
    let keys = advertised(served).map(row).collect();
    let image = request.node.image.load_full();
    let mut response = with_features(&image, request.header.version).with_api_keys(keys);
    if let Some(token) = body.unknown_tagged_fields.get(&NodeToken::TAG)
        && !request.session.awaits_login()
        && !request.session.node_token.get_or_init(|| TokenDigest::of(token)).is_registered(&image)
    {
        response.unknown_tagged_fields.insert(NodeToken::TAG, bytes::Bytes::new());
    }
    // Other nodes check that a name has led them to the node that they meant.
    if request.header.version >= 3 && body.client_software_name.as_str() == "ottla" {
        response.unknown_tagged_fields.insert(IDENTITY_TAG, request.node.identity().encode());
        response.unknown_tagged_fields.insert(CONDITIONAL_APPEND_TAG, bytes::Bytes::new());
        if image.abandoned_timelines() > 0 {
            let count = image.abandoned_timelines().to_be_bytes().to_vec();
            response.unknown_tagged_fields.insert(ABANDONED_TIMELINES_TAG, count.into());
        }
        if request.session.awaits_login() {
            response.unknown_tagged_fields.insert(LOGIN_TAG, bytes::Bytes::new());
        }
    }
    super::delegation::accept(&request, &body, &mut response);
    request.respond(&response);
}

/// Sends a client back to its bootstrap addresses if it has reached another node than it meant. As
/// in Kafka, controller listeners do not compare the ids, nor does any listener before the login.
fn check_destination(request: &Request, body: &ApiVersionsRequest) -> Result<(), ResponseError> {
    let node = &request.node;
    let is_meant = match (&body.cluster_id, body.node_id) {
        (None, -1) => true,
        (None, _) | (_, -1) => return Err(ResponseError::InvalidRequest),
        (Some(cluster), id) => **cluster == *node.cluster_id && id == node.broker_id.0,
    };
    let session = &request.session;
    if is_meant || session.awaits_login() || is_controller_listener(node, &session.listener) {
        return Ok(());
    }
    Err(ResponseError::RebootstrapRequired)
}

/// A response with the supported and finalized features, which versions below 3 omit.
fn with_features(image: &MetadataImage, version: i16) -> ApiVersionsResponse {
    let features = image.versioned_features();
    // Clients that send a version below 4 fail on a range that starts at 0 (KAFKA-17011).
    let supported =
        features.iter().filter(|feature| version >= 4 || feature.min > 0).map(|feature| {
            SupportedFeatureKey::default()
                .with_name(StrBytes::from_static_str(feature.name))
                .with_min_version(feature.min)
                .with_max_version(feature.max)
        });
    let finalized = features.iter().filter(|feature| feature.finalized > 0).map(|feature| {
        FinalizedFeatureKey::default()
            .with_name(StrBytes::from_static_str(feature.name))
            .with_min_version_level(feature.finalized)
            .with_max_version_level(feature.finalized)
    });
    ApiVersionsResponse::default()
        .with_supported_features(supported.collect())
        .with_finalized_features(finalized.collect())
        .with_finalized_features_epoch(image.offset().0)
}

/// Rejects an unsupported version with a version 0 response that lists the versions of ApiVersions
/// itself.
fn reject_version(request: Request) {
    let response = ApiVersionsResponse::default()
        .with_error_code(ResponseError::UnsupportedVersion.code())
        .with_api_keys(Api::find(ApiKey::ApiVersions).map(row).into_iter().collect());
    if let Ok(bytes) = encode(ApiKey::ApiVersions, 0, request.header.correlation_id, &response) {
        request.reply.send(vec![Segment::Bytes(bytes)]);
    }
}

fn row(api: &Api) -> ApiVersion {
    ApiVersion::default()
        .with_api_key(api.key as i16)
        .with_min_version(api.oldest())
        .with_max_version(api.max)
}

/// Kafka's rule for names and versions of client software: letters and digits, with `-` and `.`
/// inside.
fn is_valid_software_name(word: &str) -> bool {
    let edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    edge(word.chars().next())
        && edge(word.chars().next_back())
        && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '.')
}
