//! Tells a client where this broker serves HTTP.

use ottla_metadata::SCHEMAS;
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::reports::HttpReport;

use super::{Request, advertise};

pub(super) fn of(request: &Request) -> HttpReport {
    let allows = |operation| request.may(operation, Resource::topic(SCHEMAS));
    HttpReport {
        url: url(request),
        may_read_schemas: allows(Operation::Read),
        may_write_schemas: allows(Operation::Write),
    }
}

fn url(request: &Request) -> Option<String> {
    let node = &request.node;
    let advertised = node.settings.ottla_http_advertised_url.as_ref();
    if let Some(url) = advertised.filter(|it| !it.is_empty()) {
        return Some(url.clone());
    }
    let bound = node.http_address.get()?;
    if bound.ip().is_loopback() && !request.peer.ip().to_canonical().is_loopback() {
        return None;
    }
    let listener = node.settings.http_listener.as_ref()?;
    let image = node.image.load();
    let mut host = listener.host.as_str();
    if bound.ip().is_unspecified() {
        let endpoint = image.broker(node.broker_id)?.endpoint(&request.session.listener.name)?;
        host = advertise::host(node, request.peer, node.broker_id, endpoint);
    }
    let scheme = if listener.protocol.uses_tls() { "https" } else { "http" };
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    Some(format!("{scheme}://{host}:{}", bound.port()))
}
