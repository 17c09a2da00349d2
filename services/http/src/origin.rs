//! Keeps other web sites from reaching the API through a visitor's browser.

use std::net::IpAddr;

use actix_web::http::header::{AsHeaderName, CONTENT_TYPE, HOST, ORIGIN};
use actix_web::{HttpRequest, web};

use crate::error::{ApiError, ApiResult};
use crate::state::State;

/// A header's value. One that is not text is present, and equal to nothing that is expected.
pub(crate) fn header(request: &HttpRequest, name: impl AsHeaderName) -> Option<&str> {
    request.headers().get(name).map(|value| value.to_str().unwrap_or("?.?"))
}

/// The host and port that the client has addressed. Forwarding headers do not count, because a
/// page can set them.
fn authority(request: &HttpRequest) -> &str {
    let in_uri = || request.uri().authority().map(|it| it.as_str());
    header(request, HOST).or_else(in_uri).unwrap_or_default()
}

/// The URL at which the client reaches the request's path on this node. Forwarding headers count
/// here, because only their sender gets the result.
pub(crate) fn own_url(request: &HttpRequest) -> String {
    let state = request.app_data::<web::Data<State>>();
    let base = state.and_then(|it| it.options.advertised_url.clone()).unwrap_or_else(|| {
        let prefix = header(request, "x-forwarded-prefix").unwrap_or_default();
        let connection = request.connection_info();
        format!("{}://{}{}", connection.scheme(), connection.host(), prefix.trim_end_matches('/'))
    });
    base + request.path()
}

fn without_port(authority: &str) -> &str {
    let split = authority.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    split.map_or(authority, |(host, _)| host).trim_matches(['[', ']'])
}

/// Rejects a name that a stranger could have pointed at this machine (DNS rebinding).
pub(crate) fn check_host(request: &HttpRequest, allowed: &[String]) -> ApiResult<()> {
    let host = without_port(authority(request));
    let is_listed = |it: &String| it == "*" || without_port(it).eq_ignore_ascii_case(host);
    // Over TLS the browser has compared the name with the certificate.
    if request.app_config().secure()
        || !host.contains('.')
        || host.parse::<IpAddr>().is_ok()
        || host.ends_with(".localhost")
        || allowed.iter().any(is_listed)
    {
        return Ok(());
    }
    Err(ApiError::forbidden(format!("unknown host {host}: add it to ottla.http.allowed.hosts")))
}

/// Rejects a request that a page of another origin has caused.
pub(crate) fn check_origin(request: &HttpRequest) -> ApiResult<()> {
    // Browsers send the first header only over TLS and to loopback. Unlike the comparison with
    // `Host`, it survives a proxy.
    let is_own = match (header(request, "sec-fetch-site"), header(request, ORIGIN)) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => {
            origin.split_once("://").is_some_and(|it| is_own_origin(request, it.1))
        }
        (None, None) => true,
    };
    let why = "requests from other web sites are rejected; a proxy must pass on the Host header";
    if is_own { Ok(()) } else { Err(ApiError::forbidden(why)) }
}

/// Proxies often drop the port from `Host`. Then the name is enough for a request that a page on
/// another port could send only after a CORS preflight, which is never granted.
fn is_own_origin(request: &HttpRequest, origin: &str) -> bool {
    let host = authority(request);
    let needs_preflight = header(request, CONTENT_TYPE).is_some_and(|it| {
        it == "application/json" || it.starts_with("application/vnd.") && !it.contains(',')
    });
    let has_same_name = origin.rsplit_once(':').is_some_and(|it| it.0.eq_ignore_ascii_case(host));
    origin.eq_ignore_ascii_case(host) || needs_preflight && has_same_name
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    #[test]
    fn only_names_that_no_stranger_controls_are_allowed() {
        let allows = |host| {
            let request = TestRequest::get().insert_header((HOST, host)).to_http_request();
            check_host(&request, &["kafka.example".to_owned()]).is_ok()
        };
        for host in ["localhost:1", "127.0.0.1", "[::ffff:127.0.0.1]:1", "a", "KAFKA.example:1"] {
            assert!(allows(host), "{host}");
        }
        for host in ["a.example", "127.0.0.1.example:1", "localhost.example", "a.kafka.example"] {
            assert!(!allows(host), "{host}");
        }
    }

    #[test]
    fn another_port_is_another_origin() {
        let allows = |header: (&str, &str)| {
            let request = TestRequest::post().insert_header((HOST, "localhost:1"));
            check_origin(&request.insert_header(header).to_http_request()).is_ok()
        };
        assert!(allows(("origin", "http://localhost:1")) && allows(("sec-fetch-site", "none")));
        assert!(!allows(("origin", "http://localhost:2")) && !allows(("origin", "null")));
        assert!(!allows(("sec-fetch-site", "same-site")));
    }
}
