//! Finds the server of `ottla connect`, logs in, and sends its requests.

use std::env;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ottla_client::{Admin, ClientConfig, HttpEndpoint, Properties};
use ottla_tools::kit::contexts::{self, Context};
use ottla_tools::kit::http_access::sasl_login;
use ottla_tools::kit::local_start::await_local_start;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

const DEFAULT_ADDRESS: &str = "127.0.0.1:8081";
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// Longer than a validation may wait for a database.
const TIMEOUT: Duration = Duration::from_secs(130);
/// How long the broker of a context may take to name its cluster.
const CLUSTER_ID_TIMEOUT: Duration = Duration::from_secs(5);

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

/// The current context. Fails if it is on another machine, for which the local listener must not be
/// mistaken.
fn local_context() -> Result<Option<Context>, String> {
    let Some((name, context)) = contexts::resolve(None)? else { return Ok(None) };
    if !["localhost:", "127.0.0.1:"].iter().any(|it| context.bootstrap_server.starts_with(it)) {
        return Err(format!("the context {name} has no HTTP address: pass --url"));
    }
    Ok(Some(context))
}

async fn cluster_id(context: &Context) -> Option<String> {
    let mut config = ClientConfig::new(&context.bootstrap_server);
    context.properties().ok()?.client(&mut config).ok()?;
    config.api_timeout = CLUSTER_ID_TIMEOUT;
    let cluster = Admin::start(config).ok()?.describe_cluster().await.ok()?;
    Some(cluster.cluster_id.to_string())
}

/// Completes an address without a scheme: a client that uses TLS for Kafka does so for HTTP too.
fn with_scheme(address: &str, file: &Properties) -> String {
    let protocol = file.get("security.protocol").unwrap_or_default();
    match protocol.trim().to_ascii_uppercase().as_str() {
        _ if address.contains("://") => address.to_owned(),
        "SSL" | "SASL_SSL" => format!("https://{address}"),
        _ => format!("http://{address}"),
    }
}

impl Rest {
    pub(super) async fn connect(options: &Options) -> Result<Self, String> {
        let address = options.url.clone().or(env::var("CONNECT_URL").ok());
        let token = env::var("CONNECT_TOKEN").ok();
        // The context's login goes to no other address, and never replaces a given one.
        let context = if address.is_none() { local_context()? } else { None };
        let of_context = context.as_ref().and_then(|it| it.command_config.clone());
        let of_context = of_context.filter(|_| options.user.is_none() && token.is_none());
        let path = options.command_config.clone().or(of_context);
        let file = path.as_deref().map(Properties::file).transpose();
        let file = file.map_err(|error| error.to_string())?.unwrap_or_default();
        let url = with_scheme(address.as_deref().unwrap_or(DEFAULT_ADDRESS), &file);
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
        let authorization = basic.or(token.map(|it| format!("Bearer {it}")));
        await_local_start(&url).await;
        let rest = Self { url, endpoint: endpoint.with_timeout(TIMEOUT), authorization };
        if let Some(context) = context {
            rest.check_cluster(&context).await?;
        }
        Ok(rest)
    }

    /// Fails unless the server belongs to the context's cluster. Of several brokers on one machine,
    /// only the first to start gets the default port.
    async fn check_cluster(&self, context: &Context) -> Result<(), String> {
        let root = self.get("/").await?;
        let broker = &context.bootstrap_server;
        match cluster_id(context).await {
            Some(id) if root["kafka_cluster_id"] == id => Ok(()),
            Some(_) => {
                Err(format!("{} serves another cluster than {broker}: pass --url", self.url))
            }
            None => Err(format!("cannot reach the context's broker {broker}: pass --url")),
        }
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
                "cannot reach {url}: {error}. Pass --url, or start the broker with \
                 ottla.http.listener={url}"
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
