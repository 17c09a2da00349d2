//! `ottla start`: the broker as a process.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::{Duration, Instant};

use ottla::{Engine, Listener, StartError};
use ottla_config::{LoadError, Loaded, Notice, SettingError, Settings, Voter};
use ottla_log::storage::StorageError;
use ottla_tools::kit::listed;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::timeout;

use super::here;
use super::process::{Holder, Process};
use crate::cli::failure::Failure;
use crate::cli::logging;
use crate::cli::settings::Surroundings;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    settings: crate::cli::settings::Arguments,
    /// Listen on this port [default: 9092]
    #[arg(long, value_name = "N")]
    port: Option<u16>,
    /// Keep the data in this directory [default: data, below the current one]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Write the addresses to this file once clients are served: a line `NAME host:port` for each
    /// listener, in the order of `listeners`
    #[arg(long, value_name = "F")]
    port_file: Option<PathBuf>,
    /// Where a broker in the background writes its log files, unless the settings say it
    #[arg(skip)]
    pub(crate) beside: Option<PathBuf>,
}

impl Arguments {
    /// What `server-start` was given; `beside` if it is in the background.
    pub(crate) fn new(
        file: PathBuf,
        overrides: Vec<String>,
        port_file: Option<PathBuf>,
        beside: Option<PathBuf>,
    ) -> Self {
        let settings = crate::cli::settings::Arguments::new(file, overrides);
        Self { settings, port: None, data: None, port_file, beside }
    }

    /// Reads all layers as a process does that was started there; --port and --data are settings
    /// under shorter names.
    pub(crate) fn load(&self, there: &Surroundings) -> Result<Loaded, Failure> {
        let mut settings = self.settings.with_data(self.data.as_deref());
        let load = |settings: &crate::cli::settings::Arguments, port| {
            settings.load_in(there).map_err(|failure| match failure {
                Failure::Settings(error) => Failure::Settings(self.by_own_name(error, port)),
                other => other,
            })
        };
        let loaded = load(&settings, None)?;
        let Some(port) = self.port else { return Ok(loaded) };
        let values = loaded.settings.values();
        if let Some(place) = values.place("listeners") {
            let key = values.causes("listeners").first().map_or("listeners", String::as_str);
            let value = values.text(key).unwrap_or_default().to_owned();
            let reason = format!(
                "--port {port} is for a broker whose listeners nobody sets: change the port here, \
                 or leave --port out"
            );
            let error = SettingError::Conflict { key: key.to_owned(), value, reason };
            return Err(Failure::Settings(LoadError { place: Some(place), ..error.into() }));
        }
        settings.set("listeners", &format!("PLAINTEXT://:{port}"));
        load(&settings, self.port)
    }

    /// The option that set this key, if one did; --port does so when all else is known to be right.
    fn option(&self, key: &str, port: Option<u16>) -> Option<&'static str> {
        match key {
            "listeners" if port.is_some() => Some("by --port"),
            "log.dirs" if self.data.is_some() => Some("by --data"),
            _ => None,
        }
    }

    /// The same error, with the options that were used.
    fn by_own_name(&self, mut error: LoadError, port: Option<u16>) -> LoadError {
        let name = |one: &mut LoadError| {
            if let Some(option) = one.error.key().and_then(|key| self.option(key, port)) {
                one.place = Some(option.to_owned());
            }
        };
        error.beside.more.iter_mut().for_each(name);
        name(&mut error);
        error
    }

    /// Who set the key that kept the broker from starting.
    fn blame(&self, error: &StartError, settings: &Settings) -> Option<String> {
        let key = error.key(settings)?;
        let option = self.option(&key, self.port).map(str::to_owned);
        let place = option.or_else(|| settings.values().place(&key))?;
        match error {
            // it names the key
            StartError::Setting(_) => Some(format!("set {place}")),
            // so does what is said of data, which doctor says in the same words
            StartError::LogDir(StorageError::Refused(it)) if it.to_string().contains(&key) => None,
            _ => Some(format!("{key} is set {place}")),
        }
    }
}

/// Starts a broker and waits until it is asked to stop.
pub(crate) fn run(arguments: &Arguments, begun: Instant) -> Result<(), Failure> {
    let Loaded { settings, notices } = arguments.load(&Surroundings::own())?;
    logging::start(&settings, arguments.beside.clone())?;
    for notice in &notices {
        if notice.not_needed().is_none() {
            tracing::warn!("{notice}");
        }
    }
    let idle: Vec<&str> = notices.iter().filter_map(Notice::not_needed).collect();
    if !idle.is_empty() {
        tracing::info!("settings that are not needed here: {}", idle.join(", "));
    }
    actix::System::new().block_on(serve(settings, arguments, begun))
}

async fn serve(settings: Settings, arguments: &Arguments, begun: Instant) -> Result<(), Failure> {
    let mut signals = Signals::new()?;
    let alone = |voters: &[Voter]| matches!(voters, [one] if one.id == settings.node_id);
    let waits_for_others = settings.quorum.as_ref().is_some_and(|it| !alone(&it.voters));
    let data = listed(&here::directories(&settings));
    let is_new = !settings.log_dirs.iter().any(|dir| dir.join("meta.properties").exists());
    let is_relative = settings.log_dirs.iter().any(|dir| dir.is_relative());
    let unnamed = unnamed(&settings);
    let mut starting = pin!(Engine::start(settings.clone()));
    let engine = tokio::select! {
        started = &mut starting => started.map_err(|error| {
            let is_about_data = matches!(error, StartError::LogDir(_)) && is_relative;
            let place = is_about_data.then(|| format!("data directory: {data}"));
            let beside = [in_the_way(&error), place, arguments.blame(&error, &settings)];
            Failure::Start { error, beside: beside.into_iter().flatten().collect() }
        })?,
        name = signals.next() => {
            // one that is nearly there closes its logs; the others may never come, and a recovery
            // begins again at the next start: nothing was served yet, and nothing is lost
            let patience = if waits_for_others { Duration::ZERO } else { ALMOST_READY };
            if let Ok(Ok(engine)) = timeout(patience, starting).await {
                engine.stop().await;
            }
            tracing::info!("{name}: stopped before it served");
            return Ok(());
        }
    };
    drop(settings);
    match engine.admin().topics() {
        _ if is_new => tracing::info!("new data directory {data}"),
        Ok(topics) => {
            let s = if topics.len() == 1 { "" } else { "s" };
            tracing::info!("found {} topic{s} in {data}", topics.len());
        }
        // a controller alone has none
        Err(error) => tracing::debug!(%error, "topics cannot be counted"),
    }
    let listeners = engine.listeners().iter();
    let addresses: Vec<_> = listeners.map(|one| address(one, &unnamed)).collect();
    let addresses = match addresses.is_empty() {
        true => "controllers alone".to_owned(),
        false => addresses.join(", "),
    };
    tracing::info!(
        "ottla {} serves {addresses}, data in {data}, ready in {} ms",
        env!("CARGO_PKG_VERSION"),
        begun.elapsed().as_millis()
    );
    logging::serves(true);
    // It comes last: whoever waits for it may read the log at once.
    if let Some(path) = &arguments.port_file {
        write_port_file(path, engine.listeners())?;
    }
    super::code_pages::give_back();
    tokio::select! {
        () = signals.first_then_end_at_interrupt() => {}
        () = engine.lost() => logging::serves(false),
    }
    let lost = engine.why_lost();
    engine.stop().await;
    tracing::info!("stopped");
    lost.map_or(Ok(()), |why| Err(Failure::Lost { why: why.to_string() }))
}

/// The process that has the data directory, or the other broker that has the port.
fn in_the_way(error: &StartError) -> Option<String> {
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
    Some(format!("it is process {pid}, {program}"))
}

/// The listeners of which nobody says how clients reach them.
fn unnamed(settings: &Settings) -> BTreeSet<String> {
    let all = settings.advertised_listeners.iter().filter(|one| one.host.is_empty());
    all.map(|one| one.name.clone()).collect()
}

/// What clients are told, and where the broker listens.
fn address(listener: &Listener, unnamed: &BTreeSet<String>) -> String {
    let (name, port) = (&listener.name, listener.advertised_port);
    let told = host_and_port(listener);
    let bound = match listener.bound.ip().is_unspecified() {
        true => format!("*:{}", listener.bound.port()),
        false => listener.bound.to_string(),
    };
    // both addresses of `localhost` have to lead here
    match unnamed.contains(name) && listener.bound.is_ipv6() {
        false => format!("{name}://{told} (listening on {bound})"),
        true if listener.advertised_host == HERE => {
            format!("{name}://{HERE}:{port} (listening on {bound})")
        }
        true => format!(
            "{name}://{HERE}:{port} (listening on {bound}; clients on other machines are told \
             {told})"
        ),
    }
}

/// What clients on this machine are told where nobody says what clients are told.
const HERE: &str = "localhost";

/// The address that clients are told, which they can use at once.
fn host_and_port(listener: &Listener) -> String {
    ottla_wire::base::host_and_port(&listener.advertised_host, listener.advertised_port)
}

/// Writes the file under another name first, so that whoever waits for it never reads half of it.
fn write_port_file(path: &Path, listeners: &[std::sync::Arc<Listener>]) -> Result<(), Failure> {
    let lines: String =
        listeners.iter().map(|one| format!("{} {}\n", one.name, host_and_port(one))).collect();
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(format!(".{}", std::process::id()));
    let written = fs::write(&unfinished, lines).and_then(|()| fs::rename(&unfinished, path));
    written.map_err(|source| Failure::Write { what: path.display().to_string(), source })
}

/// How long a start that is asked to stop may take to finish.
const ALMOST_READY: Duration = Duration::from_secs(1);

const INTERRUPT: &str = "SIGINT";

/// SIGTERM, SIGINT, and SIGHUP, which comes when a terminal is closed. The first stops in order.
/// After it another SIGTERM changes nothing, as in Kafka: whoever stops services may send it twice.
/// Another SIGINT ends the process at once.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// None if the broker is to outlive its terminal: `nohup` starts it so.
    hangup: Option<Signal>,
}

impl Signals {
    fn new() -> Result<Self, Failure> {
        let on = |kind| {
            signal(kind).map_err(|source| Failure::Write { what: "signal handlers".into(), source })
        };
        // would end the process where a file grows beyond `ulimit -f`; the write fails as well
        _ = on(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?;
        Ok(Self {
            terminate: on(SignalKind::terminate())?,
            interrupt: on(SignalKind::interrupt())?,
            hangup: (!ignores_hangup()).then(|| on(SignalKind::hangup())).transpose()?,
        })
    }

    /// Returns at the first signal, and from then on ends the process at the next Ctrl-C.
    async fn first_then_end_at_interrupt(mut self) {
        let name = self.next().await;
        logging::serves(false);
        let again = if name == INTERRUPT { " again" } else { "" };
        tracing::info!("stopping ({name}); press Ctrl-C{again} to end at once");
        actix::spawn(async move {
            while self.next().await != INTERRUPT {}
            tracing::warn!("{INTERRUPT}: ending at once, the next start recovers the logs");
            std::process::exit(1);
        });
    }

    async fn next(&mut self) -> &'static str {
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

/// Whether this process was started to ignore SIGHUP.
fn ignores_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // the first bit is signal 1
    ignored.is_some_and(|mask| mask & 1 != 0)
}
