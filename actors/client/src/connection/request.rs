//! A request as a trait object, so that sending and retrying are not compiled for each type.

use kafka_protocol::protocol::{HeaderVersion, Request};
use ottla_wire::codec::AnyMessage;

pub(crate) trait AnyRequest: AnyMessage {
    fn layout(&self, version: i16) -> Layout;
}

/// How one version of a request and of its response is encoded.
pub(crate) struct Layout {
    pub(super) key: i16,
    pub(super) request_header_version: i16,
    pub(super) response_header_version: i16,
}

impl<R: Request> AnyRequest for R {
    fn layout(&self, version: i16) -> Layout {
        Layout {
            key: R::KEY,
            request_header_version: R::header_version(version),
            response_header_version: R::Response::header_version(version),
        }
    }
}
