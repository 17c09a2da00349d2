//! The client of a registry that speaks Confluent's REST API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ottla_client::{HttpEndpoint, HttpResponse};
use ottla_sasl::Secret;
use ottla_schema::{Schema, SchemaId};
use parking_lot::RwLock;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value;

use crate::api::Call;
use crate::error::{BAD_REQUEST, Result, UNREACHABLE, error, fail};
use crate::worker::Worker;

pub(crate) const URL: &str = "schema.registry.url";
const MAX_RESPONSE_BYTES: usize = 256 << 20;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

pub(crate) struct Remote {
    pub(crate) worker: Worker,
    pub(crate) schemas: RwLock<BTreeMap<SchemaId, Arc<Schema>>>,
    pub(crate) servers: Vec<Arc<Server>>,
    /// The index of the server that answered last.
    preferred: AtomicUsize,
}

pub(crate) struct Server {
    /// The URL without its user and password.
    pub(crate) url: String,
    endpoint: HttpEndpoint,
    authorization: Option<Secret>,
}

/// Splits a registry's URL into the URL without a login, and the decoded `NAME:PASSWORD`.
#[must_use]
pub fn split_login(url: &str) -> Option<(String, Option<String>)> {
    // The login comes off before the URL is parsed, because an API secret may have a plain slash.
    let (scheme @ ("http" | "https"), rest) = url.trim().split_once("://")? else { return None };
    let (login, address) = rest.rsplit_once('@').map_or((None, rest), |it| (Some(it.0), it.1));
    let login = login.map(|it| percent_decode_str(it).decode_utf8_lossy().into_owned());
    Some((format!("{scheme}://{address}"), login))
}

impl Remote {
    pub(crate) fn new(properties: &BTreeMap<&str, &str>) -> Result<Self> {
        let get =
            |key: &str| properties.get(&*format!("schema.registry.{key}")).or(properties.get(key));
        let basic = |info: &[u8]| format!("Basic {}", BASE64_STANDARD.encode(info));
        let configured = get("bearer.auth.token").map(|token| format!("Bearer {token}"));
        let configured = configured.or(get("basic.auth.user.info").map(|it| basic(it.as_bytes())));
        let tls = properties.iter().filter_map(|(key, value)| {
            Some((
                format!("ssl.{}", key.strip_prefix("schema.registry.ssl.")?),
                Secret::new(*value),
            ))
        });
        let mut tls: Vec<_> = tls.collect();
        if tls.is_empty() {
            // A broker's own registry has the certificate that its Kafka clients trust.
            let shared = properties.iter().filter(|(key, _)| key.starts_with("ssl.truststore."));
            tls.extend(shared.map(|(key, value)| ((*key).to_owned(), Secret::new(*value))));
        }
        let servers = properties.get(URL).unwrap_or(&"").split(',').map(|url| {
            let Some((url, login)) = split_login(url) else {
                return fail(BAD_REQUEST, format!("{URL} must start with http:// or https://"));
            };
            let own = login.map(|login| basic(login.as_bytes()));
            let endpoint =
                HttpEndpoint::new(URL, &url, &tls).map_err(|it| error(BAD_REQUEST, it))?;
            let authorization = own.or(configured.clone()).map(Secret::new);
            Ok(Arc::new(Server { url, endpoint, authorization }))
        });
        let (servers, (schemas, preferred)) = (servers.collect::<Result<_>>()?, Default::default());
        Ok(Self { worker: Worker::without_cluster(), schemas, servers, preferred })
    }

    /// Tries each server once, until one gives an answer that the others would repeat.
    pub(crate) async fn call(&self, call: Call) -> Result<Value> {
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.servers.len());
        let mut result = Ok(Value::Null);
        for index in (first..count).chain(0..first) {
            let (server, call) = (Arc::clone(&self.servers[index]), call.clone());
            result = self.worker.run(move |_| async move { server.send(&call).await }).await;
            if !result.as_ref().is_err_and(|error| error.is_retriable()) {
                self.preferred.store(index, Ordering::Relaxed);
                break;
            }
        }
        result
    }
}

impl Server {
    async fn send(&self, call: &Call) -> Result<Value> {
        let mut headers = vec![("content-type", "application/vnd.schemaregistry.v1+json")];
        headers.extend(self.authorization.as_ref().map(|it| ("authorization", it.expose())));
        let body = Some(&call.arguments.body).filter(|it| !it.is_null()).map(Value::to_string);
        let (url, method, path) = (&self.url, call.endpoint.method, target(call));
        let response = self.endpoint.request(
            method,
            &path,
            &headers,
            body.unwrap_or_default(),
            MAX_RESPONSE_BYTES,
        );
        let HttpResponse { status, body, .. } = response.await.map_err(|cause| {
            let hint = "an Ottla broker serves it at the address in ottla.http.listener";
            error(
                UNREACHABLE,
                format!("cannot reach the schema registry at {url}: {cause} ({hint})"),
            )
        })?;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let code = json["error_code"].as_u64().and_then(|it| it.try_into().ok());
        match (status, json["message"].as_str()) {
            (200..300, _) if !json.is_null() => Ok(json),
            (_, Some(message)) => fail(code.unwrap_or(status.into()), message),
            _ => fail(
                UNREACHABLE,
                format!("{url} does not answer like a schema registry: HTTP {status}"),
            ),
        }
    }
}

/// The path and the query of a call.
fn target(call: &Call) -> String {
    let mut target = call.endpoint.path.to_owned();
    for (name, value) in &call.arguments.parameters {
        let (slot, value) =
            (format!("{{{name}}}"), utf8_percent_encode(value, ESCAPED).to_string());
        target = match target.contains(&slot) {
            true => target.replace(&slot, &value),
            false => {
                format!("{target}{}{name}={value}", if target.contains('?') { '&' } else { '?' })
            }
        };
    }
    target
}
