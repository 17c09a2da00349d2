//! ConsumerGroupHeartbeat (key 68), versions 0–1: the group protocol of KIP-848, which is refused.
//!
//! Other clients fail at once if a broker does not offer it. librdkafka waits in silence for ever,
//! and the broker would never learn what it wants. So it alone is offered the request, and is
//! answered as by a Kafka on which that protocol is switched off.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ApiKey, ConsumerGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::codec::api::Api;

use super::Request;

/// What librdkafka is offered.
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
