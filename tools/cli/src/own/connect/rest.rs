//! Finds the server of `ottla connect`, logs in, and sends its requests.

use std::env;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ottla_client::HttpEndpoint;
use ottla_tools::kit::contexts;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

const DEFAULT_URL: &str = "http://127.0.0.1:8081";
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// Longer than a validation may wait for a database.
const TIMEOUT: Duration = Duration::from_secs(130);

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    /// A broker's ottla.http.listener, or a worker [default: CONNECT_URL, else local port 8081]
    #[arg(long, global = true)]
    url: Option<String>,
    /// The login; CONNECT_PASSWORD may hold the password, or CONNECT_TOKEN an OAuth token
    #[arg(long, global = true, value_name = "NAME[:PASSWORD]")]
    user: Option<String>,
    /// A properties file with the ssl.* settings and the login for https
    #[arg(long, global = true, value_name = "FILE")]
    command_config: Option<String>,
}

pub(super) struct Rest {
    url: String,
    endpoint: HttpEndpoint,
    authorization: Option<String>,
}

pub(super) fn encoded(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

pub(super) fn path_of(connector: &str, route: &str) -> String {
    format!("/connectors/{}{route}", encoded(connector))
}

/// The local listener, unless other commands would talk to another machine.
fn default_url() -> Result<String, String> {
    let is_local =
        |address: &str| ["localhost:", "127.0.0.1:"].iter().any(|it| address.starts_with(it));
    match contexts::resolve(None)?.filter(|(_, it)| !is_local(&it.bootstrap_server)) {
        Some((name, _)) => Err(format!("the context {name} has no HTTP address: pass --url")),
        None => Ok(DEFAULT_URL.to_owned()),
    }
}

/// `NAME:PASSWORD` from a client's properties, in Java's form or librdkafka's.
fn sasl_login(file: &ottla_client::Properties) -> Option<String> {
    let option = |name: &str| -> Option<String> {
        let Some(jaas) = file.get("sasl.jaas.config") else {
            return file.get(&format!("sasl.{name}")).map(str::to_owned);
        };
        let pattern =
            regex_lite::Regex::new(&format!(r#"\s{name}\s*=\s*("(?:[^"\\]|\\.)*")"#)).ok()?;
        serde_json::from_str(pattern.captures(jaas)?.get(1)?.as_str()).ok()
    };
    Some(format!("{}:{}", option("username")?, option("password")?))
}

impl Rest {
    pub(super) fn new(options: &Options) -> Result<Self, String> {
        let url =
            options.url.clone().or(env::var("CONNECT_URL").ok()).map_or_else(default_url, Ok)?;
        let url = if url.contains("://") { url } else { format!("http://{url}") };
        let file =
            options.command_config.as_deref().map(ottla_client::Properties::file).transpose();
        let file = file.map_err(|error| error.to_string())?.unwrap_or_default();
        let tls = file.iter().filter(|(key, _)| key.starts_with("ssl."));
        let tls = Vec::from_iter(tls.filter_map(|(key, _)| {
            Some((key.to_owned(), ottla_sasl::Secret::new(file.get(key)?)))
        }));
        let endpoint = HttpEndpoint::new("--url", &url, &tls).map_err(|error| error.to_string())?;
        let login =
            options.user.clone().or(sasl_login(&file).filter(|_| url.starts_with("https:")));
        let basic = login.map(|mut login| {
            if !login.contains(':') {
                login = format!("{login}:{}", env::var("CONNECT_PASSWORD").unwrap_or_default());
            }
            format!("Basic {}", BASE64_STANDARD.encode(login))
        });
        let authorization =
            basic.or(env::var("CONNECT_TOKEN").ok().map(|it| format!("Bearer {it}")));
        Ok(Self { url, endpoint: endpoint.with_timeout(TIMEOUT), authorization })
    }

    pub(super) fn with_timeout(self, timeout: Duration) -> Self {
        Self { endpoint: self.endpoint.with_timeout(timeout), ..self }
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, String> {
        self.call("GET", path, None).await
    }

    pub(super) async fn call(
        &self,
        method: &str,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, String> {
        let Self { url, endpoint, authorization } = self;
        let mut headers = vec![("content-type", "application/json")];
        headers.extend(authorization.as_deref().map(|it| ("authorization", it)));
        let body = body.map(|it| it.to_string()).unwrap_or_default();
        let response = endpoint.request(method, path, &headers, body, MAX_RESPONSE_BYTES).await;
        let response = response.map_err(|error| {
            format!(
                "cannot reach {url}: {error}. Pass --url, or set the broker's ottla.http.listener"
            )
        })?;
        let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        match (response.status, json["message"].as_str()) {
            (200..300, _) if !json.is_null() || response.body.is_empty() => Ok(json),
            (401, _) => Err(format!("{url} needs a valid login: pass --user")),
            (_, Some(message)) => Err(message.to_owned()),
            (status, None) => Err(format!("{url} is no Connect API (HTTP status {status})")),
        }
    }
}
