//! `ottla start`: runs the broker as a process.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_broker::broker::StartError;
use ottla_broker::protocol::{Listener, how_to_open};
use ottla_config::{LoadError, Loaded, Notice, SettingError, Settings, Voter, is_ottla_image};
use ottla_log::storage::StorageError;
use ottla_tools::kit::listed;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::timeout;

use super::process::{Holder, Process};
use super::{default_http, ephemeral, here};
use crate::build_profile::unoptimised_notice;
use crate::failure::Failure;
use crate::library::Library;
use crate::logging;
use crate::settings::ProcessEnv;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    settings: crate::settings::Arguments,
    /// Listen on this port [default: 9092]
    #[arg(long, value_name = "N")]
    port: Option<u16>,
    /// The data directory [default: ./data]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Write the addresses to this file once the broker is ready: one line `NAME host:port` per
    /// listener, in the order of `listeners`
    #[arg(long, value_name = "F")]
    port_file: Option<PathBuf>,
    /// Run a broker for a test, on free loopback ports and with temporary data. It prints its
    /// addresses as JSON, ignores KAFKA_* and OTTLA_* variables, and ends with its parent process
    #[arg(long, conflicts_with_all = ["file", "data", "port_file", "dry_run"])]
    ephemeral: bool,
    /// Only make the checks of a start, also beside a running broker, and say what it would take
    /// over from Kafka; fails if the start or a connector would be refused, or a listener closed
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// The log file directory of a background broker, unless the settings name one
    #[arg(skip)]
    pub(crate) beside: Option<PathBuf>,
}

impl Arguments {
    /// Builds the arguments from those of `server-start`. `beside` is the log file directory of a
    /// background broker.
    pub(crate) fn new(
        file: PathBuf,
        overrides: Vec<String>,
        port_file: Option<PathBuf>,
        beside: Option<PathBuf>,
    ) -> Self {
        let settings = crate::settings::Arguments::new(file, overrides);
        Self {
            settings,
            port: None,
            data: None,
            port_file,
            ephemeral: false,
            dry_run: false,
            beside,
        }
    }

    /// Loads all settings layers as a process with this environment would. --port and --data are
    /// shorthands for settings.
    pub(crate) fn load(&self, there: &ProcessEnv) -> Result<Loaded, Failure> {
        let mut settings = self.settings.with_data(self.data.as_deref());
        let load = |settings: &crate::settings::Arguments, port| {
            settings.load_in(there).map_err(|failure| match failure {
                Failure::Settings(error) => {
                    Failure::Settings(self.attribute_to_option(error, port))
                }
                other => other,
            })
        };
        let mut loaded = load(&settings, None)?;
        let http = default_http::address(&loaded.settings, is_ottla_image(&there.environment));
        if let Some(address) = http.filter(|_| self.settings.file().is_none()) {
            settings.set(default_http::KEY, address);
            if loaded.settings.values().given("ottla.http.listener.required").is_none() {
                settings.set("ottla.http.listener.required", "false");
            }
            loaded = load(&settings, None)?;
        }
        let Some(port) = self.port else { return Ok(loaded) };
        let values = loaded.settings.values();
        if let Some(place) = values.place("listeners") {
            let key = values.causes("listeners").first().map_or("listeners", String::as_str);
            let value = values.text(key).unwrap_or_default().to_owned();
            let reason = format!(
                "--port {port} cannot be used when listeners is set: change the port here, or \
                 omit --port"
            );
            let error = SettingError::Conflict { key: key.to_owned(), value, reason };
            return Err(Failure::Settings(LoadError { place: Some(place), ..error.into() }));
        }
        let host = if loaded.settings.is_local_by_default() { HERE } else { "" };
        settings.set("listeners", &format!("PLAINTEXT://{host}:{port}"));
        load(&settings, self.port)
    }

    /// Whether the broker listens on loopback because neither `settings` nor `--port`, which is
    /// among them, has chosen a host.
    pub(super) fn is_local_by_default(&self, settings: &Settings) -> bool {
        settings.is_local_by_default()
            || self.port.is_some() && settings.listeners.iter().all(|it| it.host == HERE)
    }

    /// Returns the command-line option (`--port` or `--data`) that set this key, if any. `port` is
    /// `None` until the other settings have been validated, because `--port` is applied only then.
    fn option(&self, key: &str, port: Option<u16>) -> Option<&'static str> {
        match key {
            "listeners" if port.is_some() => Some("by --port"),
            "log.dirs" if self.data.is_some() => Some("by --data"),
            _ => None,
        }
    }

    /// Attributes the error to the option (--port or --data) that set the offending key.
    fn attribute_to_option(&self, mut error: LoadError, port: Option<u16>) -> LoadError {
        let name = |one: &mut LoadError| {
            if let Some(option) = one.error.key().and_then(|key| self.option(key, port)) {
                one.place = Some(option.to_owned());
            }
        };
        error.beside.more.iter_mut().for_each(name);
        name(&mut error);
        error
    }

    /// Says where the key that made startup fail was set.
    fn blame(&self, error: &StartError, settings: &Settings) -> Option<String> {
        let key = error.key(settings)?;
        let option = self.option(&key, self.port).map(str::to_owned);
        let place = option.or_else(|| settings.values().place(&key))?;
        match error {
            // The error message already names the setting, so the hint only says where it was set.
            StartError::Setting(_) => Some(format!("set {place}")),
            // No hint if the data directory error already names the setting; `ottla doctor` prints
            // the same message.
            StartError::LogDir(StorageError::Refused(it)) if it.to_string().contains(&key) => None,
            _ => Some(format!("{key} is set {place}")),
        }
    }
}

/// Starts a broker and runs until it is told to stop.
pub(crate) fn run(arguments: &Arguments, begun: Instant) -> Result<(), Failure> {
    if arguments.ephemeral {
        return ephemeral::run(arguments.settings.overrides(), arguments.port);
    }
    let Loaded { settings, notices } = arguments.load(&ProcessEnv::current())?;
    settings.check_spelling().map_err(Failure::Settings)?;
    logging::start(&settings, arguments.beside.clone())?;
    log_notices(&notices);
    actix::System::new().block_on(serve(settings, arguments, begun))
}

/// Logs the settings that have no effect.
pub(super) fn log_notices(notices: &[Notice]) {
    for notice in notices {
        if notice.not_needed().is_none() {
            tracing::warn!("{notice}");
        }
    }
    let idle: Vec<&str> = notices.iter().filter_map(Notice::not_needed).collect();
    if !idle.is_empty() {
        tracing::info!("ignoring settings that are not needed here: {}", idle.join(", "));
    }
}

async fn serve(settings: Settings, arguments: &Arguments, begun: Instant) -> Result<(), Failure> {
    let mut signals = Signals::new()?;
    crate::os::announce(&here::directories(&settings));
    let alone = |voters: &[Voter]| matches!(voters, [one] if one.id == settings.node_id);
    let waits_for_others = settings.quorum.as_ref().is_some_and(|it| !alone(&it.voters));
    let data = listed(&here::directories(&settings));
    let is_new = !settings.log_dirs.iter().any(|dir| dir.join("meta.properties").exists());
    let is_relative = settings.log_dirs.iter().any(|dir| dir.is_relative());
    let (unnamed, is_local) = (unadvertised(&settings), arguments.is_local_by_default(&settings));
    let mut starting = (Library::get().start_engine)(settings.clone());
    let engine = tokio::select! {
        started = &mut starting => started.map_err(|error| {
            let is_about_data = matches!(error, StartError::LogDir(_)) && is_relative;
            let place = is_about_data.then(|| format!("data directory: {data}"));
            let beside = [conflicting_process(&error), place, arguments.blame(&error, &settings)];
            Failure::Start { error, hints: beside.into_iter().flatten().collect() }
        })?,
        name = signals.next() => {
            // A signal arrived during startup. Give the broker a short grace period to finish
            // starting, so that it can close its logs cleanly, unless it waits for other voters,
            // which may never come. Exiting without that loses nothing: no client has been served
            // yet, and log recovery runs again at the next start.
            let grace = if waits_for_others { Duration::ZERO } else { STARTUP_GRACE };
            if let Ok(Ok(engine)) = timeout(grace, starting).await {
                engine.stop().await;
            }
            tracing::info!("{name}: stopped before startup completed");
            return Ok(());
        }
    };
    if let Some(notice) = unoptimised_notice() {
        tracing::info!("{notice}");
    }
    default_http::log_if_off(&settings);
    drop(settings);
    match engine.topics() {
        _ if is_new => tracing::info!("new data directory {data}"),
        Ok(topics) => {
            let s = if topics.len() == 1 { "" } else { "s" };
            tracing::info!("found {} topic{s} in {data}", topics.len());
        }
        // A controller-only node has no topics.
        Err(error) => tracing::debug!(%error, "cannot count the topics"),
    }
    let listeners = engine.listeners().iter();
    let addresses: Vec<_> = listeners.map(|one| address(one, &unnamed, is_local)).collect();
    let addresses = match addresses.is_empty() {
        true => "controllers only".to_owned(),
        false => addresses.join(", "),
    };
    tracing::info!(
        "ottla {} started and serves {addresses}, data in {data}, ready in {} ms",
        env!("CARGO_PKG_VERSION"),
        begun.elapsed().as_millis()
    );
    logging::set_serving(true);
    // Write the port file last: a process that waits for it may immediately read the broker's log.
    if let Some(path) = &arguments.port_file {
        let line = |one: &Arc<Listener>| format!("{} {}\n", one.name, host_and_port(one));
        write_port_file(path, &engine.listeners().iter().map(line).collect::<String>())?;
    }
    tokio::select! {
        () = signals.wait_for_shutdown() => {}
        () = engine.lost() => logging::set_serving(false),
    }
    let lost = engine.why_lost();
    engine.stop().await;
    tracing::info!("stopped");
    lost.map_or(Ok(()), |why| Err(Failure::Fatal { why: why.to_string() }))
}

/// Identifies the process that holds the data directory, or the other broker that holds the port.
fn conflicting_process(error: &StartError) -> Option<String> {
    let (pid, program) = match error {
        StartError::Listen { listener, source } if source.kind() == ErrorKind::AddrInUse => {
            let port = listener.rsplit(':').next()?.parse().ok()?;
            let mut ours = Process::ids().filter_map(Process::of);
            (ours.find(|it| it.ports().contains(&port))?.pid, "ottla".to_owned())
        }
        StartError::LogDir(StorageError::Locked { dir }) => match Holder::of(dir).ok()? {
            Holder::Broker(broker) => (broker.pid, "ottla".to_owned()),
            Holder::Other(pid, program) => (pid, program),
            Holder::Nobody | Holder::Hidden => return None,
        },
        _ => return None,
    };
    Some(format!("held by process {pid}, {program}"))
}

/// Returns the listeners that have no advertised host.
fn unadvertised(settings: &Settings) -> BTreeSet<String> {
    let all = settings.advertised_listeners.iter().filter(|one| one.host.is_empty());
    all.map(|one| one.name.clone()).collect()
}

/// Formats a listener's advertised and bound addresses.
fn address(listener: &Listener, unnamed: &BTreeSet<String>, is_local_by_default: bool) -> String {
    let (name, port) = (&listener.name, listener.advertised_port);
    let told = host_and_port(listener);
    let bound = match listener.bound.ip().is_unspecified() {
        true => format!("*:{}", listener.bound.port()),
        false if is_local_by_default => format!("{}; {}", listener.bound, how_to_open(port)),
        false => listener.bound.to_string(),
    };
    // Show `localhost` for a listener without an advertised host only if it is bound to an IPv6
    // address: `localhost` is usable only if both its IPv4 and IPv6 addresses reach the listener.
    match unnamed.contains(name) && listener.bound.is_ipv6() {
        false => format!("{name}://{told} (listening on {bound})"),
        true if listener.advertised_host == HERE => {
            format!("{name}://{HERE}:{port} (listening on {bound})")
        }
        true => format!(
            "{name}://{HERE}:{port} (listening on {bound}; advertised to remote clients as {told})"
        ),
    }
}

/// The host advertised to local clients if no advertised host is set.
const HERE: &str = ottla_config::Listener::LOCALHOST;

/// Returns the advertised address, ready for clients to use.
pub(super) fn host_and_port(listener: &Listener) -> String {
    ottla_wire::base::host_and_port(&listener.advertised_host, listener.advertised_port)
}

/// Writes the port file under a temporary name and renames it, so that readers never see a partial
/// file.
pub(super) fn write_port_file(path: &Path, lines: &str) -> Result<(), Failure> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(format!(".{}", std::process::id()));
    let written = fs::write(&unfinished, lines).and_then(|()| fs::rename(&unfinished, path));
    written.map_err(|source| Failure::Write { what: path.display().to_string(), source })
}

/// How long a startup that is interrupted by a signal may take to finish.
const STARTUP_GRACE: Duration = Duration::from_secs(1);

const INTERRUPT: &str = "SIGINT";

/// Handles SIGTERM, SIGINT and SIGHUP (sent when a terminal closes). The first signal starts a
/// clean shutdown. A further SIGTERM is ignored, as in Kafka, because service managers may send it
/// twice. A further SIGINT exits immediately.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// `None` if SIGHUP is ignored so that the broker outlives its terminal, as under `nohup`.
    hangup: Option<Signal>,
}

impl Signals {
    /// Installs the handlers.
    pub fn new() -> Result<Self, Failure> {
        let on = |kind| {
            signal(kind).map_err(|source| Failure::Write { what: "signal handlers".into(), source })
        };
        // Install a no-op handler for SIGXFSZ, which by default kills the process when a file
        // exceeds `ulimit -f`. The write then just fails with an error.
        _ = on(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?;
        Ok(Self {
            terminate: on(SignalKind::terminate())?,
            interrupt: on(SignalKind::interrupt())?,
            hangup: (!crate::os::ignores_hangup()).then(|| on(SignalKind::hangup())).transpose()?,
        })
    }

    /// Returns at the first signal. From then on, the next Ctrl-C exits the process.
    async fn wait_for_shutdown(mut self) {
        let name = self.next().await;
        logging::set_serving(false);
        let again = if name == INTERRUPT { " again" } else { "" };
        tracing::info!("stopping ({name}); press Ctrl-C{again} to exit immediately");
        actix::spawn(async move {
            while self.next().await != INTERRUPT {}
            tracing::warn!(
                "{INTERRUPT}: exiting immediately without a clean shutdown; the next \
                 start recovers the logs"
            );
            std::process::exit(1);
        });
    }

    /// Waits for a signal, and returns its name.
    pub async fn next(&mut self) -> &'static str {
        let hangup = async {
            match &mut self.hangup {
                Some(signal) => signal.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = hangup => "SIGHUP",
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => INTERRUPT,
        }
    }
}
