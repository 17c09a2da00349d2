//! `connect-standalone` and `connect-distributed`: a connector worker beside any Kafka cluster.

use std::fmt::Display;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use ottla_client::{Client, ClientConfig};
use ottla_config::{Settings, read_properties};
use ottla_connect::{Properties, Submission, Worker};
use ottla_http::{Api, Options, Server, Standalone};
use ottla_tools::kit::{Kind, ParsedArgs, Spec, Stop, Tool};

use super::daemon::{DETACHED, Daemon, detach};
use super::start::{Signals, write_port_file};
use crate::cli::logging;

pub(crate) const DISTRIBUTED: Tool = Tool {
    name: "connect-distributed",
    about: "Run a connector worker that shares its connectors with others",
    spec: || spec().max_positionals(1).example("worker.properties"),
    run: |given, _| run(given, false),
};

pub(crate) const STANDALONE: Tool = Tool {
    name: "connect-standalone",
    about: "Run the connectors of some files in this process",
    spec: || spec().max_positionals(usize::MAX).example("worker.properties nginx.properties"),
    run: |given, _| run(given, true),
};

const OFFSET_FILE: &str = "offset.storage.file.filename";

fn spec() -> Spec {
    Spec::joptsimple()
        .flag("daemon", "Run in the background, with console output in LOG_DIR/connect.out.")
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
    is_standalone: bool,
}

fn run(given: &ParsedArgs, is_standalone: bool) -> Result<(), Stop> {
    let [path, connectors @ ..] = given.positional() else {
        return Err(given.usage("the path of worker.properties is missing"));
    };
    let properties = read_properties(Path::new(path)).map_err(Stop::error)?.into_iter().collect();
    let file = WorkerFile { path, properties, is_standalone };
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
        self.properties.get(key).map(|it| it.trim()).filter(|it| !it.is_empty())
    }

    /// Runs until it is dropped.
    async fn serve(
        &self,
        client: &Client,
        connectors: &[String],
        port_file: Option<PathBuf>,
    ) -> Result<(), Stop> {
        let read = |path| Submission::read(Path::new(path)).map_err(|error| failed(path, error));
        let submissions: Vec<_> =
            connectors.iter().map(String::as_str).map(read).collect::<Result<_, _>>()?;
        let (options, socket) = (self.http_options()?, self.bind()?);
        let address = socket.local_addr().map_err(Stop::error)?;
        let cluster = client.admin().await.map_err(Stop::error)?.describe_cluster().await;
        let cluster = cluster.map_err(|error| failed("bootstrap.servers", error))?;
        let worker = self.start(client, address).await?;
        for (path, submission) in connectors.iter().zip(submissions) {
            let name = submission.properties.get("name").cloned().unwrap_or_default();
            worker.submit(name.trim(), submission).await.map_err(|error| failed(path, error))?;
        }
        let node = Standalone {
            client: client.config().clone(),
            cluster_id: cluster.cluster_id.to_string(),
        };
        let api = Api::builder(node, options).routes(ottla_http::connect::routes()).part(worker);
        let _server = Server::start(api.build(), socket, None).map_err(Stop::error)?;
        tracing::info!("the connector worker listens on http://{address}");
        if !address.ip().is_loopback() {
            tracing::warn!("listeners: whoever reaches this port has the worker's rights");
        }
        if let Some(path) = &port_file {
            write_port_file(path, &format!("HTTP {address}\n")).map_err(Stop::error)?;
        }
        super::code_pages::release();
        std::future::pending().await
    }

    async fn start(&self, client: &Client, address: SocketAddr) -> Result<Worker, Stop> {
        let host = match self.get("rest.advertised.host.name") {
            Some(host) => host.to_owned(),
            None => rustix::system::uname().nodename().to_string_lossy().into_owned(),
        };
        let builder = Worker::builder(client, "", ottla::connect::plugins())
            .task_clients(self.client("producer.")?, self.client("consumer.")?)
            .set("ottla.worker", format!("{host}:{}", address.port()));
        let mut builder =
            self.properties.iter().fold(builder, |it, (key, value)| it.set(key, value));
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
        let mut properties = ottla_client::Properties::file(self.path)?;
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

    /// Refuses the protections that a worker cannot apply.
    fn http_options(&self) -> Result<Options, Stop> {
        let is_https = self.get("listeners").is_some_and(|it| it.to_lowercase().contains("https:"));
        if is_https || self.get("rest.extension.classes").is_some() {
            let advice = "a worker has no TLS or logins: put a proxy before it, or run the \
                          connectors in the brokers";
            return Err(failed(
                if is_https { "listeners" } else { "rest.extension.classes" },
                advice,
            ));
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
        let address = address.trim_start_matches("http://").trim_end_matches('/');
        let any = if address.starts_with(':') { "0.0.0.0" } else { "" };
        TcpListener::bind(format!("{any}{address}")).map_err(|error| {
            failed(
                "listeners",
                format!("cannot listen on {address}: {error}; give one free http://HOST:PORT"),
            )
        })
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
