//! ConsumerGroupHeartbeat (key 68), versions 0–1: the KIP-848 group protocol, which is always
//! rejected.
//!
//! Most clients fail at once if a broker does not advertise this API, but librdkafka silently waits
//! forever, and the broker would have no request to log the reason for. So the API is advertised to
//! librdkafka only, which gets the response of a Kafka broker with the KIP-848 protocol disabled.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ApiKey, ConsumerGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::codec::api::Api;

use super::Request;

/// The versions advertised to librdkafka.
pub(super) static API: Api =
    Api { key: ApiKey::ConsumerGroupHeartbeat, name: "ConsumerGroupHeartbeat", min: 0, max: 1 };

const REASON: &str = "this broker does not support group.protocol=consumer: use classic";

pub(crate) fn handle(request: Request) {
    request.warn_once(format_args!("{REASON}"));
    let refusal = ConsumerGroupHeartbeatResponse::default()
        .with_error_code(ResponseError::UnsupportedVersion.code())
        .with_error_message(Some(StrBytes::from_static_str(REASON)));
    request.respond(&refusal);
}
