//! The broker's application log: to stdout and files, as text or JSON.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_config::{Settings, log_filter, log_level};
use ottla_runtime::{LogLevels, ROOT_LOGGER, SimulatedWorld, monotonic_ms, share_log_levels};
use parking_lot::Mutex;
use tracing::Level;
use tracing_appender::rolling::{RollingFileAppender, Rotation};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt};

use super::log_targets::resolve;
use crate::failure::Failure;

/// Whether the broker is serving clients. While it is, a broker running in the background writes
/// only warnings and errors to the console, because its log files have every line.
static IS_SERVING: AtomicBool = AtomicBool::new(false);

/// While `serving` is set, a background broker logs only warnings and errors to the console.
pub(crate) fn set_serving(serving: bool) {
    IS_SERVING.store(serving, Ordering::Relaxed);
}

/// Starts logging as configured. RUST_LOG takes precedence over `ottla.log.level`. A background
/// broker writes its files to `background_dir` if the settings name no directory.
pub(crate) fn start(settings: &Settings, background_dir: Option<PathBuf>) -> Result<(), Failure> {
    let is_terminal = std::io::stdout().is_terminal();
    start_on(BoxMakeWriter::new(std::io::stdout), is_terminal, settings, background_dir)
}

/// Like [`start`], for a broker whose stdout is read by a program.
pub(crate) fn start_on_stderr(settings: &Settings) -> Result<(), Failure> {
    start_on(BoxMakeWriter::new(std::io::stderr), std::io::stderr().is_terminal(), settings, None)
}

fn start_on(
    console: BoxMakeWriter,
    is_terminal: bool,
    settings: &Settings,
    background_dir: Option<PathBuf>,
) -> Result<(), Failure> {
    let (place, value) = match std::env::var("RUST_LOG") {
        Ok(value) if is_about_ottla(&value) => ("RUST_LOG", value),
        _ => ("configuration ottla.log.level", settings.ottla_log_level.clone()),
    };
    let is_fixed = place == "RUST_LOG";
    let filter = filter(&value).map_err(|reason| Failure::LogLevel { place, value, reason })?;
    let (base, filter) = filter;
    let in_background = background_dir.is_some();
    let dir = settings.ottla_log_dir.as_ref().map(PathBuf::from).or(background_dir);
    let writer = match dir {
        None => console,
        Some(dir) => {
            let count = usize::try_from(settings.ottla_log_files).unwrap_or(1);
            let console = console.with_filter(move |line| {
                let is_quiet = in_background && IS_SERVING.load(Ordering::Relaxed);
                !is_quiet || *line.level() <= Level::WARN
            });
            let set = settings.values().place("ottla.log.dir");
            let set = set.map(|place| format!(" (ottla.log.dir is set {place})"));
            BoxMakeWriter::new(console.and(files(dir, count, &set.unwrap_or_default())?))
        }
    };
    let is_terminal = is_terminal && settings.ottla_log_dir.is_none();
    // Do not report failed log writes on stderr. If the process that reads the log has exited,
    // stderr may be closed too, and the resulting panic would prevent a clean shutdown.
    let lines = tracing_subscriber::fmt().log_internal_errors(false).with_env_filter(filter);
    let lines = lines.with_writer(writer);
    let change: Box<ReloadFilter> = if settings.ottla_log_format == "json" {
        let lines = lines.json().with_filter_reloading();
        let handle = lines.reload_handle();
        lines.init();
        Box::new(move |filter| drop(handle.reload(filter)))
    } else {
        // Text lines omit the name of the Rust module that logged them; developers can find it in
        // the JSON format.
        let lines = lines.fmt_fields(OneLine).with_ansi(is_terminal).with_target(false);
        let lines = lines.with_filter_reloading();
        let handle = lines.reload_handle();
        lines.init();
        Box::new(move |filter| drop(handle.reload(filter)))
    };
    let levels = Mutex::new(Levels { base, loggers: BTreeMap::new() });
    share_log_levels(Box::new(Shared { levels, is_fixed, change }));
    Ok(())
}

/// Whether RUST_LOG applies to this program. A value that names only other modules, such as
/// `myapp=debug`, was exported for another program and would silence even errors.
fn is_about_ottla(value: &str) -> bool {
    let ours = |module: &str| ["ottla", "openraft", "["].iter().any(|it| module.starts_with(it));
    let mut items = value.split(',').map(str::trim).filter(|item| !item.is_empty());
    items.any(|item| !item.contains('=') || ours(item))
}

/// Opens daily log files in `dir`, keeping at most `count`. `set` says where the directory was
/// configured, for error messages.
fn files(dir: PathBuf, count: usize, set: &str) -> Result<RollingFileAppender, Failure> {
    let failed =
        |source| Failure::Write { what: format!("log files in {}{set}", dir.display()), source };
    std::fs::create_dir_all(&dir).map_err(failed)?;
    let files = RollingFileAppender::builder().rotation(Rotation::DAILY).max_log_files(count);
    let files = files.filename_prefix("ottla").filename_suffix("log");
    files.build(&dir).map_err(|error| failed(std::io::Error::other(error)))
}

/// Parses a log filter into its normalised text and the filter itself.
fn filter(text: &str) -> Result<(String, EnvFilter), String> {
    let meant = log_filter(text).map_err(|word| {
        format!("'{word}' is not a level: expected error, warn, info, debug, trace or off")
    })?;
    let filter = EnvFilter::try_new(resolve(&meant)).map_err(|error| error.to_string())?;
    Ok((meant, filter))
}

/// Converts a logger name to a module path.
fn module(logger: &str) -> String {
    logger.replace('.', "::")
}

/// A callback that installs a new filter.
type ReloadFilter = dyn Fn(EnvFilter) + Send + Sync;

/// The effective log levels.
#[derive(Debug)]
struct Levels {
    /// The base filter: from the settings, or the root level that a client set.
    base: String,
    /// The per-logger levels that clients set.
    loggers: BTreeMap<String, &'static str>,
}

impl Levels {
    fn directives(&self) -> String {
        let some = self.loggers.iter().map(|(name, level)| format!("{name}={level}"));
        std::iter::once(self.base.clone()).chain(some).collect::<Vec<_>>().join(",")
    }

    /// Returns a logger's level, taken from the longest directive that matches it.
    fn of(&self, logger: &str) -> &'static str {
        let (directives, logger) = (self.directives(), module(logger));
        let named = directives.split(',').rev().filter_map(|item| match item.split_once('=') {
            Some((module, level)) => {
                let is_in = logger
                    .strip_prefix(module)
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with("::"));
                is_in.then_some((module.len(), log_level(level)?))
            }
            None => Some((0, log_level(item)?)),
        });
        // The longest matching directive wins, and among equally long ones the last. `named`
        // iterates in reverse, so a tie keeps the one seen first.
        let found = named.fold(None, |best: Option<(usize, &str)>, it| match best {
            Some(best) if best.0 >= it.0 => Some(best),
            _ => Some(it),
        });
        found.map_or("off", |(_, level)| level)
    }
}

/// The log levels, which clients and settings can change at run time.
struct Shared {
    levels: Mutex<Levels>,
    /// Whether the filter comes from `RUST_LOG`, in which case changes to `ottla.log.level` are
    /// ignored.
    is_fixed: bool,
    change: Box<ReloadFilter>,
}

impl Shared {
    fn put(&self, levels: &Levels) {
        // Parsing is not expected to fail, because every directive was validated before it was
        // stored.
        if let Ok(filter) = EnvFilter::try_new(resolve(&levels.directives())) {
            (self.change)(filter);
        }
    }
}

impl LogLevels for Shared {
    fn level(&self, logger: &str) -> &'static str {
        self.levels.lock().of(logger)
    }

    fn set(&self, logger: &str, level: Option<&'static str>) {
        let mut levels = self.levels.lock();
        match level {
            Some(level) if logger == ROOT_LOGGER => {
                levels.base = log_filter(level).unwrap_or(levels.base.clone());
            }
            Some(level) => drop(levels.loggers.insert(module(logger), level)),
            None => drop(levels.loggers.remove(&module(logger))),
        }
        self.put(&levels);
    }

    fn follow(&self, setting: &str) {
        if self.is_fixed {
            tracing::warn!("ottla.log.level has no effect: RUST_LOG overrides it");
            return;
        }
        let mut levels = self.levels.lock();
        if let Ok((base, _)) = filter(setting) {
            // Log the change before applying it, because the new level may suppress this line.
            tracing::info!(setting, "ottla.log.level has changed");
            levels.base = base;
            self.put(&levels);
        }
    }
}

/// Starts logging to stderr with simulated timestamps.
pub(crate) fn start_simulated(level: &str) -> Result<(), Failure> {
    let (_, filter) = filter(level).map_err(|reason| Failure::LogLevel {
        place: "--log",
        value: level.to_owned(),
        reason,
    })?;
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_timer(SimulatedTime);
    lines.fmt_fields(OneLine).with_ansi(false).with_writer(std::io::stderr).init();
    Ok(())
}

/// Formats the seconds since the start of the simulation, and the simulated machine.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let since = monotonic_ms().saturating_sub(ottla_sim::START_TIME.monotonic_ms);
        let seconds = since as f64 / 1000.0;
        match SimulatedWorld::machine() {
            0 => write!(writer, "{seconds:>9.3} s"),
            machine => write!(writer, "{seconds:>9.3} s {machine}"),
        }
    }
}

/// Formats a log event's message and fields on one line, escaping control characters. Fields can
/// hold names chosen by clients, which must not be able to inject log lines or terminal escapes.
struct OneLine;

impl<'w> FormatFields<'w> for OneLine {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut visible = Escaping(&mut writer);
        DefaultFields::new().format_fields(Writer::new(&mut visible), fields)
    }
}

/// A writer that escapes non-printable characters as in a Rust literal.
struct Escaping<W>(W);

impl<W: Write> Write for Escaping<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut rest = text;
        while let Some(at) = rest.find(ottla_tools::kit::is_unprintable) {
            let (plain, from) = rest.split_at(at);
            self.0.write_str(plain)?;
            let mut behind = from.chars();
            let unseen = behind.next().into_iter();
            unseen.flat_map(char::escape_default).try_for_each(|c| self.0.write_char(c))?;
            rest = behind.as_str();
        }
        self.0.write_str(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_of_a_logger_is_the_closest_one() {
        let mut levels = Levels { base: "info,openraft=off".to_owned(), loggers: BTreeMap::new() };
        assert_eq!((levels.of(ROOT_LOGGER), levels.of("openraft")), ("info", "off"));
        levels.loggers.insert(module("ottla.group"), "debug");
        assert_eq!(levels.of("ottla.group"), "debug");
        assert_eq!(levels.of("ottla.groups"), "info");
        levels.loggers.insert("openraft".to_owned(), "warn");
        assert_eq!(levels.of("openraft"), "warn");
    }

    #[test]
    fn peer_input_cannot_break_a_log_line() {
        let mut out = String::new();
        let sent = "g\n2026 ERROR disk on fire \u{1b}[31mred\r\u{9b}0m\u{2028}\u{202e}Zürich 東京";
        Escaping(&mut out).write_str(sent).expect("writing to a string cannot fail");
        let seen =
            "g\\n2026 ERROR disk on fire \\u{1b}[31mred\\r\\u{9b}0m\\u{2028}\\u{202e}Zürich 東京";
        assert_eq!(out, seen);
    }
}
