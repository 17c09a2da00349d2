//! `ottla start --ephemeral`: a broker for one test, in any language.
//!
//! Its only output on stdout is one line of JSON, once it is ready. It ends at a signal or with its
//! parent process.

use std::os::unix::process::parent_id;
use std::path::Path;
use std::time::Duration;

use ottla_config::{Loaded, SettingError, Settings, Sources};
use ottla_tools::kit::write_stdout;
use serde_json::json;

use super::scratch_dir::ScratchDir;
use super::start::{Signals, host_and_port, log_notices};
use crate::failure::Failure;
use crate::library::{Library, RunningEngine};
use crate::logging;

/// The settings that make a new broker quick and quiet. Overrides win.
const DEFAULTS: [&str; 7] = [
    "ottla.http.listener=http://127.0.0.1:0",
    "ottla.cores=1",
    "ottla.disk.reserve.bytes=0",
    "ottla.log.level=warn",
    "offsets.topic.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
];

/// The keys that would entrust lasting data to a broker that never fsyncs.
const REFUSED: [&str; 6] = [
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "zookeeper.connect",
];

const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts the broker, and runs until it is told to stop or its parent has ended.
pub(super) fn run(overrides: &[String], port: Option<u16>) -> Result<(), Failure> {
    let parent = parent_id();
    let path = ScratchDir::unused_path();
    let Loaded { settings, notices } = load(overrides, port, &path)?;
    settings.check_spelling().map_err(Failure::Settings)?;
    logging::start_on_stderr(&settings)?;
    log_notices(&notices);
    let what = format!("the temporary directory {}", path.display());
    let directory = ScratchDir::create(path).map_err(|source| Failure::Write { what, source })?;
    actix::System::new().block_on(async {
        let signals = Signals::new()?;
        crate::os::announce(&super::here::directories(&settings));
        let engine = (Library::get().start_disposable_engine)(settings).await;
        let engine = engine.map_err(|error| Failure::Start { error, hints: Vec::new() })?;
        let outcome = serve(&*engine, directory.path(), signals, parent).await;
        engine.stop().await;
        outcome
    })
}

/// Loads the settings without the environment. A test's `KAFKA_*` variables are meant for the
/// application or for another broker, and could send the test's clients to a real cluster.
fn load(given: &[String], port: Option<u16>, data: &Path) -> Result<Loaded, Failure> {
    let refuse = |key: &str, value: &str, reason: &str| {
        let error =
            SettingError::Conflict { key: key.into(), value: value.into(), reason: reason.into() };
        Err(Failure::Settings(error.into()))
    };
    for (key, value) in given.iter().filter_map(|pair| pair.split_once('=')) {
        if REFUSED.contains(&key.trim()) {
            let reason = "an ephemeral broker runs alone, in a new directory below TMPDIR: omit \
                          this setting or --ephemeral";
            return refuse(key, value, reason);
        }
        if key.trim() == "listeners" && port.is_some() {
            return refuse(key, value, "change the port here, and omit --port");
        }
    }
    let Some(data) = data.to_str().filter(|path| !path.contains(',')) else {
        let reason = "set TMPDIR to a UTF-8 path without a comma";
        return refuse("log.dirs", &data.to_string_lossy(), reason);
    };
    let mut overrides = Vec::from(DEFAULTS.map(str::to_owned));
    overrides.push(format!("listeners=PLAINTEXT://127.0.0.1:{}", port.unwrap_or(0)));
    overrides.push(format!("log.dirs={data}"));
    overrides.extend_from_slice(given);
    Settings::load(&Sources { overrides, ..Sources::default() }).map_err(Failure::Settings)
}

async fn serve(
    engine: &dyn RunningEngine,
    data: &Path,
    mut signals: Signals,
    parent: u32,
) -> Result<(), Failure> {
    let ready = json!({
        "bootstrap_servers": engine.listeners().first().map(|it| host_and_port(it)),
        "http_url": engine.http_url(),
        "data_dir": data.to_string_lossy(),
    });
    // A broken pipe is an error here: it reveals a parent that ended before its id was read.
    write_stdout(&format!("{ready}\n"))
        .map_err(|source| Failure::Write { what: "standard output".to_owned(), source })?;
    tokio::select! {
        _ = signals.next() => {}
        () = wait_until_orphaned(parent) => {}
        () = engine.lost() => {}
    }
    engine.why_lost().map_or(Ok(()), |why| Err(Failure::Fatal { why: why.to_string() }))
}

/// Polls, because `PR_SET_PDEATHSIG` fires as soon as the parent's spawning thread ends.
async fn wait_until_orphaned(parent: u32) {
    while parent_id() == parent {
        tokio::time::sleep(PARENT_POLL_INTERVAL).await;
    }
}
