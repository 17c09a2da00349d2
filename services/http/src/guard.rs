//! The middleware around every route: it admits a request by the route's rules, logs changes, and
//! adds the headers that protect a browser.

use std::sync::Arc;

use actix_web::body::BoxBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{self, HeaderName, HeaderValue};
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::Next;
use actix_web::{HttpMessage, HttpRequest, ResponseError};
use ottla_wire::base::Principal;
use percent_encoding::percent_decode_str;

use crate::body::allow_large_body;
use crate::in_flight::InFlight;
use crate::login::peer;
use crate::origin::{check_host, check_origin};
use crate::route::Rules;
use crate::state::State;
use crate::{Access, ApiError, ApiResult, Caller, Resource, User};

/// A name that no Kafka request can hold would be retried until the timeout.
const MAX_PATH_BYTES: usize = 8192;
pub(crate) const READ_ONLY: &str = "this server is read-only (ottla.http.read.only)";
const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; \
    img-src 'self' data:; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

pub(crate) async fn guard(
    state: Arc<State>,
    rules: Rules,
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    let admitted = admit(Arc::clone(&state), &rules, request.request()).await;
    let mut response = match admitted {
        Err(error) => request.into_response(error.error_response()),
        // Strangers must not use up the connections or the memory for responses.
        Ok(()) if rules.access == Access::Public => next.call(request).await?,
        Ok(()) => {
            let head = request.request().clone();
            let mut in_flight = InFlight::begin(Arc::clone(&state), head.clone());
            let outcome = in_flight.run(next.call(request)).await;
            match outcome {
                Ok(response) => {
                    response?.map_body(|head, body| in_flight.send(head, state.unsent.count(body)))
                }
                Err(error) => ServiceResponse::new(head, error.error_response()),
            }
        }
    };
    if rules.is_audited && response.status().is_success() {
        audit(response.request());
    }
    add_headers(&mut response, &rules);
    Ok(response)
}

async fn admit(state: Arc<State>, rules: &Rules, request: &HttpRequest) -> ApiResult<()> {
    if request.path().len() > MAX_PATH_BYTES {
        return Err(ApiError::new(414, format!("the path exceeds {MAX_PATH_BYTES} bytes")));
    }
    // A page that rebinds a name has no login, but a host application might vouch for it.
    if !state.node.requires_login() || request.extensions().contains::<User>() {
        check_host(request, &state.options.allowed_hosts)?;
    }
    if rules.access == Access::Public {
        // A link on another site may open the console.
        return if request.method() == Method::GET { Ok(()) } else { check_origin(request) };
    }
    check_origin(request)?;
    let identity = state.logins.identify(&state.node, request).await?;
    if state.options.read_only && !rules.is_safe {
        return Err(ApiError::forbidden(READ_ONLY));
    }
    state.unsent.check()?;
    let caller = Caller { state, identity };
    // This decodes as `web::Path` does, so the handler gets the name that was checked.
    let named = |name| {
        let text = request.match_info().get(name);
        let text = text.ok_or_else(|| ApiError::internal(format!("the route has no {name}")))?;
        ApiResult::Ok(percent_decode_str(text).decode_utf8_lossy())
    };
    match rules.access {
        Access::Cluster(operation) => caller.require(operation, Resource::CLUSTER)?,
        Access::Topic(operation) => caller.require(operation, Resource::topic(&named("topic")?))?,
        Access::Group(operation) => caller.require(operation, Resource::group(&named("group")?))?,
        Access::Public | Access::Checked(_) | Access::Filtered(_) => {}
    }
    if matches!(rules.access, Access::Cluster(_) | Access::Topic(_) | Access::Group(_)) {
        allow_large_body(request, &caller);
    }
    request.extensions_mut().insert(caller);
    for pair in request.query_string().split('&') {
        rules.value_checks.iter().try_for_each(|check| check(pair))?;
    }
    rules.parameters.as_ref().map_or(Ok(()), |known| check_query(request, known))
}

fn check_query(request: &HttpRequest, known: &[String]) -> ApiResult<()> {
    let mut names = request.query_string().split('&').filter_map(|pair| pair.split('=').next());
    let unknown = names.find(|name| !name.is_empty() && known.iter().all(|it| it != name));
    unknown.map_or(Ok(()), |name| {
        let known = known.join(", ");
        Err(ApiError::bad_request(format!("unknown query parameter {name}; known: [{known}]")))
    })
}

/// Logs who has made a request.
pub(crate) fn audit(request: &HttpRequest) {
    if let Some(caller) = request.extensions().get::<Caller>() {
        let (principal, host) = (caller.principal().as_str(), caller.address());
        tracing::info!(principal, %host, "HTTP {} {}", request.method(), request.path());
    }
}

/// Logs a successful single sign-on.
pub(crate) fn audit_sign_in(principal: &Principal, request: &HttpRequest) {
    let host = peer(request).ip().to_canonical();
    let groups = Some(principal.groups().len()).filter(|count| *count > 0);
    tracing::info!(principal = principal.as_str(), groups, %host, "signed in by single sign-on");
}

fn add_headers(response: &mut ServiceResponse, rules: &Rules) {
    // A challenge would make a browser show its own login dialog over the console's.
    let sent = response.request().headers();
    let is_script = sent.contains_key("x-requested-with")
        || sent.get(header::ACCEPT).is_some_and(|it| it == "text/event-stream");
    let challenges = response.status() == StatusCode::UNAUTHORIZED && !is_script;
    let headers = response.headers_mut();
    let is_json = headers.get(header::CONTENT_TYPE).is_some_and(|it| it == "application/json");
    let is_cached = headers.contains_key(header::CACHE_CONTROL);
    let mut set = |name: HeaderName, value| headers.insert(name, HeaderValue::from_static(value));
    set(header::CONTENT_SECURITY_POLICY, POLICY);
    set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    if !is_cached {
        set(header::CACHE_CONTROL, "no-store");
    }
    if challenges {
        set(header::WWW_AUTHENTICATE, r#"Basic realm="Ottla", charset="UTF-8""#);
    }
    if let Some(media_type) = rules.media_type.filter(|_| is_json) {
        set(header::CONTENT_TYPE, media_type);
    }
}
