//! Finds a cluster's HTTP API, and the login for it, from the settings of a Kafka client.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_client::{Admin, ClientConfig, HttpEndpoint, Route};
use ottla_metadata::reports::HttpReport;
use ottla_sasl::Secret;
use serde_json::Value;
use url::Url;

use super::Properties;

/// How long the brokers may take to name their HTTP listeners.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// A server of a JSON API, with the login for it.
pub struct HttpServer {
    url: String,
    endpoint: HttpEndpoint,
    authorization: Option<String>,
}

impl HttpServer {
    /// Prepares requests with the `ssl.*` settings of a client, and this `Authorization` header.
    ///
    /// # Errors
    /// The URL is invalid, or a trust store cannot be read.
    pub fn new(
        url: &str,
        settings: &Properties,
        authorization: Option<String>,
    ) -> Result<Self, String> {
        let tls = settings.iter().filter(|(key, _)| key.starts_with("ssl."));
        let tls =
            tls.filter_map(|(key, _)| Some((key.to_owned(), Secret::new(settings.get(key)?))));
        let endpoint = HttpEndpoint::new("--url", url, &Vec::from_iter(tls));
        let endpoint = endpoint.map_err(|error| error.to_string())?;
        Ok(Self { url: url.to_owned(), endpoint, authorization })
    }

    /// The server's URL.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Replaces the time limit of a request.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { endpoint: self.endpoint.with_timeout(timeout), ..self }
    }

    /// Sends a request, and returns the status and the body of the response.
    ///
    /// # Errors
    /// Says why there is no response.
    pub async fn request(
        &self,
        method: &str,
        path: &str,
        body: String,
    ) -> Result<(u16, Vec<u8>), String> {
        let mut headers = vec![("content-type", "application/json")];
        headers.extend(self.authorization.as_deref().map(|it| ("authorization", it)));
        let response =
            self.endpoint.request(method, path, &headers, body, MAX_RESPONSE_BYTES).await;
        let response = response.map_err(|error| format!("cannot reach {}: {error}", self.url))?;
        Ok((response.status, response.body))
    }

    /// The id of the server's Kafka cluster, as Connect or a schema registry reports it.
    pub(super) async fn cluster_id(&self) -> Result<Option<String>, String> {
        let mut outcome = Ok(None);
        for (path, field) in
            [("/", "/kafka_cluster_id"), ("/v1/metadata/id", "/scope/clusters/kafka-cluster")]
        {
            let (status, body) = self.request("GET", path, String::new()).await?;
            let json: Value = serde_json::from_slice(&body).unwrap_or_default();
            if let Some(id) = json.pointer(field).and_then(Value::as_str) {
                return Ok(Some(id.to_owned()));
            }
            if !matches!(status, 200 | 404) {
                outcome = Err(format!("it responds with HTTP status {status}"));
            }
        }
        outcome
    }

    /// The addresses of the brokers behind the server. Only a broker's own HTTP listener has them.
    pub(super) async fn brokers(&self) -> Vec<String> {
        let get = async |path| -> Value {
            let (_, body) = self.request("GET", path, String::new()).await.unwrap_or_default();
            serde_json::from_slice(&body).unwrap_or_default()
        };
        let cluster = get("/api/cluster").await;
        let Some(nodes) = cluster["nodes"].as_array() else { return Vec::new() };
        let addresses = nodes.iter().filter_map(|node| node["address"].as_str());
        let mut brokers = Vec::from_iter(addresses.map(str::to_owned));
        let listeners = get("/api/listeners").await;
        for listener in listeners.as_array().into_iter().flatten() {
            // A listener is no URL: its name may have an underscore, and its host may be empty.
            let address = listener.as_str().and_then(|it| it.split_once("://")?.1.rsplit_once(':'));
            let Some((host, port)) = address else { continue };
            brokers.push(format!("{}:{port}", one_name_for_loopback(host)));
            // The broker may not know the name by which its host was reached.
            brokers.extend(origin(&self.url).map(|it| format!("{}:{port}", it.host)));
        }
        brokers
    }
}

/// The `Authorization` header for `NAME:PASSWORD`.
pub fn basic_authorization(login: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(login))
}

/// `NAME:PASSWORD` from a client's properties, in Java's form or librdkafka's.
#[must_use]
pub fn sasl_login(file: &Properties) -> Option<String> {
    let option = |name: &str| -> Option<String> {
        let Some(jaas) = file.get("sasl.jaas.config") else {
            return file.get(&format!("sasl.{name}")).map(str::to_owned);
        };
        let pattern = regex::Regex::new(&format!(r#"\s{name}\s*=\s*("(?:[^"\\]|\\.)*")"#)).ok()?;
        serde_json::from_str(pattern.captures(jaas)?.get(1)?.as_str()).ok()
    };
    Some(format!("{}:{}", option("username")?, option("password")?))
}

/// Asks the brokers in turn, until one gives a report that `is_enough`. Other kinds of brokers
/// give none.
pub async fn find_report(
    config: ClientConfig,
    is_enough: impl Fn(&HttpReport) -> bool,
) -> Option<HttpReport> {
    let find = async {
        let admin = Admin::start(config).ok()?;
        for broker in admin.describe_cluster().await.ok()?.brokers {
            let request = DescribeClusterRequest::default()
                .with_unknown_tagged_field(HttpReport::TAG, bytes::Bytes::new());
            let route = Route::Broker(ottla_wire::base::BrokerId(broker.broker_id.0));
            let Ok(response) = admin.ask(route, request).await else { continue };
            let field = response.unknown_tagged_fields.get(&HttpReport::TAG)?;
            let report = serde_json::from_slice(field).ok().filter(&is_enough);
            if report.is_some() {
                return report;
            }
        }
        None
    };
    tokio::time::timeout(TIMEOUT, find).await.ok()?
}

/// The server that a URL names.
#[derive(Debug, PartialEq, Eq)]
pub struct Origin {
    /// The scheme, in lower case.
    pub scheme: String,
    /// The host, with one name for all loopback addresses.
    pub host: String,
    /// The port, also if it is the default of the scheme.
    pub port: Option<u16>,
}

/// The server of a URL; `None` for other text, such as a list of URLs.
pub fn origin(url: &str) -> Option<Origin> {
    let url = Url::parse(url).ok().filter(|_| !url.contains(','))?;
    let host = one_name_for_loopback(url.host_str()?).to_owned();
    Some(Origin { scheme: url.scheme().to_owned(), host, port: url.port_or_known_default() })
}

fn one_name_for_loopback(host: &str) -> &str {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    if address.is_ok_and(|it| it.is_loopback()) { "localhost" } else { host }
}

/// Whether no network can read a password that is sent to `url`.
pub fn is_private(url: &str) -> bool {
    origin(url).is_some_and(|it| it.scheme == "https" || it.host == "localhost")
}
