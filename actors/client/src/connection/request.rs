//! A request as a trait object, so that sending and retrying are not compiled for each type.

use kafka_protocol::protocol::{HeaderVersion, Request};
use ottla_wire::codec::AnyMessage;

pub(crate) trait AnyRequest: AnyMessage {
    fn layout(&self, version: i16) -> Layout;
}

/// How one version of a request and of its response is encoded.
pub(crate) struct Layout {
    pub(super) key: i16,
    /// The version of both bodies. One that is newer than the codec knows uses the codec's latest.
    pub(super) schema_version: i16,
    pub(super) request_header_version: i16,
    pub(super) response_header_version: i16,
}

impl<R: Request> AnyRequest for R {
    fn layout(&self, version: i16) -> Layout {
        let schema_version = version.min(R::VERSIONS.max);
        Layout {
            key: R::KEY,
            schema_version,
            request_header_version: R::header_version(schema_version),
            response_header_version: R::Response::header_version(schema_version),
        }
    }
}
