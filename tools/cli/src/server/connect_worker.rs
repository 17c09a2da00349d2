//! `connect-standalone` and `connect-distributed`: a connector worker beside any Kafka cluster.

use std::fmt::Display;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use ottla_broker::broker::HttpTls;
use ottla_client::{Client, ClientConfig, Security};
use ottla_config::{Settings, read_properties};
use ottla_connect::{Creator, Properties, Submission, Worker, WorkerBuilder};
use ottla_http::{Api, Node, Options, Server, handshakes};
use ottla_tools::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool};
use ottla_wire::base::Principal;

use super::connect_access::{Access, Logins, has_authorizer};
use super::daemon::{DETACHED, Daemon, detach};
use super::dry_run::REFUSED;
use super::start::{Signals, write_port_file};
use crate::library::Library;
use crate::logging;

pub(crate) const DISTRIBUTED: Tool = Tool {
    name: "connect-distributed",
    about: "Run a connector worker that shares its connectors with others",
    actions: &[Action::local("").previews()],
    spec: || spec().max_positionals(1).example("worker.properties"),
    run: |given, out| run(given, out, false),
};

pub(crate) const STANDALONE: Tool = Tool {
    name: "connect-standalone",
    about: "Run the connectors of some files in this process",
    actions: &[Action::local("").previews()],
    spec: || spec().max_positionals(usize::MAX).example("worker.properties nginx.properties"),
    run: |given, out| run(given, out, true),
};

const OFFSET_FILE: &str = "offset.storage.file.filename";
const HTTPS_PREFIX: &str = "listeners.https.";

fn spec() -> Spec {
    Spec::joptsimple()
        .flag("daemon", "Run in the background, with console output in LOG_DIR/connect.out.")
        .flag("dry-run", "Name the settings and connectors that would be refused; start nothing.")
        .ottla_only()
        .value("port-file", Kind::File, "file", "Write the address to this file once it is ready.")
        .ottla_only()
        .flag(DETACHED, "Detach from the terminal; used by -daemon.")
        .ottla_only()
}

fn failed(place: &str, error: impl Display) -> Stop {
    Stop::error(format!("ottla: {place}: {error}"))
}

/// The worker's property file.
struct WorkerFile<'a> {
    path: &'a str,
    properties: Properties,
    /// The same, with placeholders resolved.
    resolved: ottla_client::Properties,
    is_standalone: bool,
}

/// Reads a connector's file. Its name is decoded as Kafka decodes it, in Latin-1, because the
/// connector's offsets may already be stored under that name.
fn read_connector(path: &Path) -> ottla_connect::Result<Submission> {
    let mut connector = Submission::read(path)?;
    let pairs = read_properties(path).into_iter().flatten();
    connector.properties.extend(pairs.filter(|(key, _)| key == "name"));
    Ok(connector)
}

fn run(given: &ParsedArgs, out: &mut Out, is_standalone: bool) -> Result<(), Stop> {
    let [path, connectors @ ..] = given.positional() else {
        return Err(given.usage("the path of worker.properties is missing"));
    };
    let properties = read_properties(Path::new(path)).map_err(Stop::error)?.into_iter().collect();
    let file = WorkerFile {
        path,
        properties,
        resolved: ottla_client::Properties::file(path)?,
        is_standalone,
    };
    if given.has("dry-run") {
        let refusals = actix::System::new().block_on(file.dry_run(connectors));
        if refusals.is_empty() {
            return out.line("The settings are valid, and no connector would be refused.");
        }
        refusals.iter().try_for_each(|refusal| out.line(format!("{REFUSED}{refusal}")))?;
        return Err(Stop::Exit(1));
    }
    // Before the first connection, whose address or protection a misspelt key may have lost.
    file.http_options()?;
    if let Some(problem) = WorkerBuilder::misspelt_keys(&file.properties).first() {
        return Err(failed(path, problem));
    }
    let port_file = given.value("port-file")?.map(PathBuf::from);
    if given.has("daemon") {
        let command = if is_standalone { "connect-standalone" } else { "connect-distributed" };
        let (arguments, console) =
            (given.positional().iter().map(String::as_str).collect(), "connect.out");
        return Daemon { command, arguments, console, port_file, is_standalone: true }.start();
    }
    if given.has(DETACHED) {
        detach()?;
    }
    logging::start(&Settings::default(), None).map_err(Stop::error)?;
    actix::System::new().block_on(async {
        let (mut signals, client) = (Signals::new().map_err(Stop::error)?, file.client("")?);
        let result = tokio::select! {
            result = file.serve(&client, connectors, port_file) => result,
            _ = signals.next() => Ok(()),
        };
        // A second signal ends the wait for the tasks.
        tokio::select! {
            () = client.close() => {}
            _ = signals.next() => {}
        }
        result
    })
}

impl WorkerFile<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.resolved.get(key).filter(|it| !it.is_empty())
    }

    /// Returns the reasons why a start would fail, or a stored connector would stop. The running
    /// worker may still have the port.
    async fn dry_run(&self, connectors: &[String]) -> Vec<String> {
        let misspelt = WorkerBuilder::misspelt_keys(&self.properties);
        let mut stops = Vec::from_iter(misspelt.iter().map(|it| failed(self.path, it)));
        stops.extend([self.http_options().err(), self.tls().err()].into_iter().flatten());
        let mut submissions = Vec::new();
        for path in connectors {
            match read_connector(Path::new(path)) {
                Ok(submission) => submissions.push(submission),
                Err(error) => stops.push(failed(path, error)),
            }
        }
        let checked = async {
            // As in a start, settings that may have lost a protection make no connection.
            if !stops.is_empty() {
                return Err(Stop::error("the connectors are checked when these are corrected"));
            }
            let client = self.client("")?;
            let builder = self.builder(&client, self.access(&client).await?.logins)?;
            // A standalone worker's name would create its offset file, and no check needs it.
            let builder = match self.is_standalone {
                true => builder.standalone().set("group.id", "dry-run"),
                false => builder,
            };
            builder.dry_run(submissions).await.map_err(|error| failed(self.path, error))
        };
        let refusals = checked.await.map_err(|stop| stops.push(stop)).unwrap_or_default();
        let messages = stops.iter().filter_map(Stop::message);
        messages.map(|it| it.trim_start_matches("ottla: ").to_owned()).chain(refusals).collect()
    }

    /// Runs until it is dropped.
    async fn serve(
        &self,
        client: &Client,
        connectors: &[String],
        port_file: Option<PathBuf>,
    ) -> Result<(), Stop> {
        let read = |path| read_connector(Path::new(path)).map_err(|error| failed(path, error));
        let submissions: Vec<_> =
            connectors.iter().map(String::as_str).map(read).collect::<Result<_, _>>()?;
        let (options, tls, socket) = (self.http_options()?, self.tls()?, self.bind()?);
        let address = socket.local_addr().map_err(Stop::error)?;
        let access = self.access(client).await?;
        let worker = self.start(client, address, access.logins.clone()).await?;
        for (path, submission) in connectors.iter().zip(submissions) {
            let name = submission.properties.get("name").cloned().unwrap_or_default();
            worker.submit(name.trim(), submission).await.map_err(|error| failed(path, error))?;
        }
        let warning = exposure(&access, address.ip().is_loopback(), tls.is_some());
        let api = Api::builder(access, options).routes(ottla_http::connect::routes()).part(worker);
        let accept =
            |tls: HttpTls| handshakes(async move |stream, peer| tls.handshake(stream, peer).await);
        let _server =
            Server::start(api.build(), socket, tls.clone().map(accept)).map_err(Stop::error)?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        tracing::info!("the connector worker listens on {scheme}://{address}");
        warning.inspect(|warning| tracing::warn!("listeners: {warning}"));
        if let Some(path) = &port_file {
            write_port_file(path, &format!("HTTP {address}\n")).map_err(Stop::error)?;
        }
        if let Some(tls) = tls {
            tls.watch().await;
        }
        std::future::pending().await
    }

    /// The REST API needs a login if the worker itself needs one, or the cluster has ACLs.
    async fn access(&self, client: &Client) -> Result<Access, Stop> {
        let cluster = client.admin().await.map_err(Stop::error)?.describe_cluster().await;
        let cluster = cluster.map_err(|error| failed("bootstrap.servers", error))?;
        let has_acls =
            has_authorizer(client).await.map_err(|it| failed("bootstrap.servers", it))?;
        let protocol = self.get("security.protocol").unwrap_or_default().to_uppercase();
        let uses_sasl = protocol.starts_with("SASL");
        let is_key = |key: &String| key.contains("ssl.key") && !key.starts_with(HTTPS_PREFIX);
        let has_login = uses_sasl || protocol == "SSL" && self.properties.keys().any(is_key);
        let mechanism = self.get("sasl.mechanism").or(self.get("sasl.mechanisms"));
        let mechanism = mechanism.filter(|it| uses_sasl && *it != "OAUTHBEARER").map(str::to_owned);
        let names = self.get("super.users").into_iter().flat_map(|it| it.split_terminator(';'));
        let super_users: Option<Vec<_>> = names.map(|it| Principal::parse(it.trim())).collect();
        let super_users =
            super_users.ok_or_else(|| failed("super.users", "write User:NAME;User:NAME"))?;
        let security = Security::from_file(self.path).map_err(|error| failed(self.path, error))?;
        Ok(Access {
            logins: Logins { config: client.config().clone(), security, mechanism },
            cluster_id: cluster.cluster_id.to_string(),
            is_open: !has_login && !has_acls && super_users.is_empty()
                || super_users.contains(&Principal::ANONYMOUS),
            takes_certificates: self.is_https() && self.asks_for_certificates(),
            super_users,
            sessions: parking_lot::Mutex::default(),
        })
    }

    fn builder(&self, client: &Client, logins: Logins) -> Result<WorkerBuilder, Stop> {
        let (sources, sinks) = (self.client("producer.")?, self.client("consumer.")?);
        let choose = move |creator: Option<&Creator>, is_sink| match creator {
            Some(Creator { principal, password: Some(password), .. }) => {
                Client::from_config(logins.config(&principal.replacen("User:", "", 1), password))
            }
            _ if is_sink => sinks.clone(),
            _ => sources.clone(),
        };
        let builder = Worker::builder(client, "", (Library::get().plugins)()).task_clients(choose);
        Ok(self.properties.iter().fold(builder, |it, (key, value)| it.set(key, value)))
    }

    async fn start(
        &self,
        client: &Client,
        address: SocketAddr,
        logins: Logins,
    ) -> Result<Worker, Stop> {
        let host = match self.get("rest.advertised.host.name") {
            Some(host) => host.to_owned(),
            None => rustix::system::uname().nodename().to_string_lossy().into_owned(),
        };
        let mut builder = self.builder(client, logins)?;
        if !self.properties.contains_key("ottla.worker") {
            builder = builder.set("ottla.worker", format!("{host}:{}", address.port()));
        }
        if self.is_standalone {
            let group = match (self.get(OFFSET_FILE), self.get("group.id")) {
                (Some(path), _) => identity(path.as_ref()).map_err(|error| failed(path, error))?,
                (None, Some(group)) => group.to_owned(),
                (None, None) => {
                    return Err(failed(self.path, format!("set {OFFSET_FILE} or group.id")));
                }
            };
            builder = builder.standalone().set("group.id", group);
        }
        builder.start().await.map_err(|error| failed(self.path, error))
    }

    /// A client with the worker's settings, overridden by those that start with `prefix`.
    fn client(&self, prefix: &str) -> Result<Client, Stop> {
        let mut properties = self.resolved.clone();
        for (key, value) in properties.clone().iter().filter(|_| !prefix.is_empty()) {
            if let Some(key) = key.strip_prefix(prefix).filter(|it| *it != "bootstrap.servers") {
                properties.set(key, value);
            }
        }
        let mut config =
            ClientConfig::new(properties.get("bootstrap.servers").unwrap_or("localhost:9092"));
        for address in &mut config.bootstrap {
            address.drain(..address.find("://").map_or(0, |at| at + 3));
        }
        properties.client(&mut config)?;
        config.auto_create_topics = false;
        Ok(Client::from_config(config))
    }

    fn is_https(&self) -> bool {
        self.get("listeners").is_some_and(|it| it.to_lowercase().starts_with("https:"))
    }

    /// The `ssl.*` settings of the listener. As in Connect, any with the prefix hides all without.
    fn https_settings(&self) -> impl Iterator<Item = (&str, &str)> {
        let has_own = self.properties.keys().any(|key| key.starts_with(HTTPS_PREFIX));
        let prefix = if has_own { HTTPS_PREFIX } else { "" };
        let pairs = self.properties.keys();
        let pairs = pairs.filter_map(move |key| Some((key.strip_prefix(prefix)?, self.get(key)?)));
        pairs.filter(|(key, _)| key.starts_with("ssl."))
    }

    fn asks_for_certificates(&self) -> bool {
        let is_asked = |value: &str| !value.eq_ignore_ascii_case("none");
        self.https_settings().any(|(key, value)| key == "ssl.client.auth" && is_asked(value))
    }

    fn tls(&self) -> Result<Option<HttpTls>, Stop> {
        if !self.is_https() {
            return Ok(None);
        }
        // The address is not used: `bind` has the real one.
        let listener = ("ottla.http.listener", "https://127.0.0.1:0");
        let tls = Settings::with(self.https_settings().chain([listener])).and_then(HttpTls::load);
        tls.map(Some).map_err(|error| failed("listeners", error))
    }

    /// Refuses the protections that a worker cannot apply.
    fn http_options(&self) -> Result<Options, Stop> {
        for (key, advice) in [
            (
                "rest.extension.classes",
                "Ottla runs no Java classes: remove it. A worker with a SASL login admits only the \
                 cluster's administrators, by their passwords",
            ),
            ("response.http.headers.config", "a worker sets its own headers: remove it"),
            ("ottla.http.oidc.issuer", "only a broker has single sign-on: remove it"),
        ] {
            self.get(key).map_or(Ok(()), |_| Err(failed(key, advice)))?;
        }
        let asks = |key| self.get(key).is_some_and(|it| !it.eq_ignore_ascii_case("none"));
        let is_asked = asks("ssl.client.auth") || asks("listeners.https.ssl.client.auth");
        if is_asked && !(self.is_https() && self.asks_for_certificates()) {
            let advice = "it would not apply: set listeners=https://HOST:PORT, and give either \
                          all or none of its settings the prefix listeners.https.";
            return Err(failed("ssl.client.auth", advice));
        }
        for key in ["producer.bootstrap.servers", "consumer.bootstrap.servers"] {
            if self.get(key).is_some_and(|it| Some(it) != self.get("bootstrap.servers")) {
                return Err(failed(key, "a worker uses one cluster: remove it"));
            }
        }
        let hosts =
            ["ottla.http.allowed.hosts", "rest.advertised.host.name"].map(|key| self.get(key));
        let hosts = hosts.into_iter().flatten().flat_map(|it| it.split(','));
        Ok(Options {
            read_only: self
                .get("ottla.http.read.only")
                .is_some_and(|it| !it.eq_ignore_ascii_case("false")),
            allowed_hosts: hosts.map(|it| it.trim().to_owned()).collect(),
            ..Options::default()
        })
    }

    fn bind(&self) -> Result<TcpListener, Stop> {
        let host = self.get("rest.host.name").unwrap_or("127.0.0.1");
        let default = format!("{host}:{}", self.get("rest.port").unwrap_or("8083"));
        let address = self.get("listeners").unwrap_or(&default).to_lowercase();
        let address = address.trim_start_matches("http://").trim_start_matches("https://");
        let address = address.trim_end_matches('/');
        let any = if address.starts_with(':') { "0.0.0.0" } else { "" };
        ottla_runtime::listen_on(format!("{any}{address}")).map_err(|error| {
            failed(
                "listeners",
                format!("cannot listen on {address}: {error}; give one free http(s)://HOST:PORT"),
            )
        })
    }
}

/// What the operator should know about the listener's protection.
fn exposure(access: &Access, is_local: bool, is_https: bool) -> Option<&'static str> {
    let has_certified_users = access.takes_certificates && !access.super_users.is_empty();
    match (access.requires_login(), access.logins.mechanism.is_some()) {
        (true, false) if !has_certified_users => Some(
            "nobody can use the REST API: give the worker a PLAIN or SCRAM login, or use https:// \
             with ssl.client.auth and super.users",
        ),
        (true, true) if !is_local && !is_https => Some("passwords are not encrypted: use https://"),
        (false, _) if !is_local => Some("whoever reaches this port has the worker's rights"),
        _ => None,
    }
}

/// The name of a standalone worker. Its offsets are in a topic, so that they commit with the
/// records, and the offset file only says which. Deleting the file starts afresh, as with Kafka.
fn identity(path: &Path) -> io::Result<String> {
    const PREFIX: &str = "connect-standalone-";
    let mut file = std::fs::File::options().append(true).create(true).open(path)?;
    if file.metadata()?.len() == 0 {
        file.write_all(format!("{PREFIX}{:016x}\n", ottla_runtime::random()).as_bytes())?;
        file.sync_all()?;
        std::fs::File::open(path.with_file_name("."))?.sync_all()?;
    }
    let name = String::from_utf8(std::fs::read(path)?).ok().filter(|it| it.starts_with(PREFIX));
    name.map(|it| it.trim().to_owned()).ok_or_else(|| {
        io::Error::other(format!(
            "Ottla did not write this file: set {OFFSET_FILE} to a new one, and copy the offsets \
             through /connectors/NAME/offsets"
        ))
    })
}
