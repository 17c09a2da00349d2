//! Finds the server of `ottla connect`, and the login for it.

use std::env;
use std::time::Duration;

use ottla_tools::kit::http_access::{
    HttpServer, basic_authorization, find_report, is_private, origin, sasl_login,
};
use ottla_tools::kit::local_start::await_local_start;
use ottla_tools::kit::{Cluster, Properties, Source, Stop, Target, block_on, cluster_id};

use super::rest::Rest;
use crate::own::connection::Connection;

const DEFAULT_ADDRESS: &str = "127.0.0.1:8081";
/// Longer than a validation may wait for a database.
const TIMEOUT: Duration = Duration::from_secs(130);

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// A broker's ottla.http.listener, or a worker [default: CONNECT_URL, else the cluster's]
    #[arg(long, global = true)]
    url: Option<String>,
    /// The login; CONNECT_PASSWORD may hold the password, or CONNECT_TOKEN an OAuth token
    #[arg(long, global = true, value_name = "NAME[:PASSWORD]")]
    user: Option<String>,
    #[command(flatten)]
    pub(in crate::own) connection: Connection,
}

/// Completes an address without a scheme: a client that uses TLS for Kafka does so for HTTP too.
fn with_scheme(address: &str, settings: &Properties) -> String {
    let protocol = settings.get("security.protocol").unwrap_or_default();
    match protocol.trim().to_ascii_uppercase().as_str() {
        _ if address.contains("://") => address.to_owned(),
        "SSL" | "SASL_SSL" => format!("https://{address}"),
        _ => format!("http://{address}"),
    }
}

impl Options {
    pub(in crate::own) async fn connect(&self) -> Result<Rest, String> {
        let rest = match self.known_server().await? {
            Some(server) => Rest(server),
            None => self.discover(&self.connection.cluster()?).await?,
        };
        Ok(rest.with_timeout(TIMEOUT))
    }

    /// The server or its cluster, for the guard.
    pub(crate) fn targets(&self) -> Result<Vec<Target>, Stop> {
        match block_on(self.known_server()).map_err(Stop::error)? {
            Some(server) => Ok(vec![Target::Http(Box::new(server))]),
            None => self.connection.targets(),
        }
    }

    /// The server, unless the brokers have to be asked for it.
    async fn known_server(&self) -> Result<Option<HttpServer>, String> {
        let connection = &self.connection;
        let is_named = connection.bootstrap_server.is_some() || connection.context.is_some();
        if let Some(address) =
            self.url.clone().or(env::var("CONNECT_URL").ok().filter(|_| !is_named))
        {
            // The current context's login goes to no other address than its own.
            let settings = match is_named {
                true => connection.cluster()?.settings,
                false => connection.file()?.clone(),
            };
            let url = with_scheme(&address, &settings);
            let needs_report = self.user.is_none()
                && url.starts_with("http:")
                && is_private(&url)
                && sasl_login(&settings).is_some();
            let is_own = needs_report && self.is_reported(&url).await;
            return self.server(&url, &settings, is_own).await.map(Some);
        }
        let Cluster { source, context, settings, .. } = connection.cluster()?;
        let server = match (source, context.and_then(|(_, it)| it.url)) {
            (Source::Context, Some(url)) => self.server(&url, &settings, true).await?,
            (Source::Default, _) => {
                self.server(&with_scheme(DEFAULT_ADDRESS, &settings), &settings, false).await?
            }
            _ => return Ok(None),
        };
        Ok(Some(server))
    }

    /// Whether a broker of the cluster reports `url` as its own.
    async fn is_reported(&self, url: &str) -> bool {
        let cluster = self.connection.cluster().ok().filter(|it| it.source != Source::Default);
        let Some(config) = cluster.and_then(|it| it.client().ok()) else { return false };
        find_report(config, |it| it.url.as_deref().and_then(origin) == origin(url)).await.is_some()
    }

    /// Asks the brokers for their HTTP listener. A server counts only if it has their cluster id,
    /// because behind a port mapping its address may lead to another cluster.
    async fn discover(&self, cluster: &Cluster) -> Result<Rest, String> {
        let Cluster { bootstrap, source, settings, .. } = cluster;
        await_local_start(bootstrap).await;
        let id = cluster_id(cluster.client()?).await;
        let id = id.map_err(|why| {
            format!("cannot ask {bootstrap} for its HTTP address ({why}): pass --url")
        })?;
        let reported =
            find_report(cluster.client()?, |it| it.url.is_some()).await.and_then(|it| it.url);
        // No broker reports a loopback listener to a client that uses its public address.
        let is_local = ["localhost:", "127.0.0.1:"].iter().any(|it| bootstrap.starts_with(it));
        let has_own_login = self.user.is_some() || env::var_os("CONNECT_TOKEN").is_some();
        let default = with_scheme(
            DEFAULT_ADDRESS,
            if has_own_login { self.connection.file()? } else { settings },
        );
        let default = (is_local || *source == Source::File).then_some(default);
        let mut first_error = None;
        for url in reported.iter().chain(&default) {
            let rest = Rest(self.server(url, settings, Some(url) == reported.as_ref()).await?);
            let error = match rest.get("/").await {
                Ok(root) if root["kafka_cluster_id"] == id => return Ok(rest),
                Ok(_) => format!("{url} serves another cluster than {bootstrap}: pass --url"),
                Err(error) => error,
            };
            first_error.get_or_insert(error);
        }
        Err(first_error.unwrap_or_else(|| {
            format!(
                "{bootstrap} has no HTTP address for this machine: pass --url, or set \
                 ottla.http.listener"
            )
        }))
    }

    /// The SASL password is sent only over TLS, or to the cluster's own server on this machine.
    async fn server(
        &self,
        url: &str,
        settings: &Properties,
        is_own: bool,
    ) -> Result<HttpServer, String> {
        let user = self.user.as_ref().map(|user| match user.contains(':') {
            true => user.clone(),
            false => format!("{user}:{}", env::var("CONNECT_PASSWORD").unwrap_or_default()),
        });
        let is_tls = url.starts_with("https:");
        let given = user.or(sasl_login(self.connection.file()?).filter(|_| is_tls));
        let token = env::var("CONNECT_TOKEN").ok().map(|token| format!("Bearer {token}"));
        let implied = sasl_login(settings).filter(|_| is_tls || is_own && is_private(url));
        let basic = |login: Option<String>| login.as_deref().map(basic_authorization);
        await_local_start(url).await;
        HttpServer::new(url, settings, basic(given).or(token).or(basic(implied)))
    }
}
