//! `ottla cluster dev`: runs several brokers on this machine, for experiments.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use crate::kit::{Kind, Out, ParsedArgs, Spec, Stop, block_on, interrupted};

/// The maximum number of brokers; each is a voter, and more voters are not useful.
const MAX_BROKERS: u16 = 5;
/// The offset from a broker's port to its controller port.
const CONTROLLER_PORT_OFFSET: u16 = 100;
/// How often to check that all brokers are still running.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before a broker that exited is restarted: long enough to observe the effect on
/// clients.
const RESTART_DELAY: Duration = Duration::from_secs(5);

pub(crate) fn spec() -> Spec {
    Spec::argparse4j()
        .examples(&["3", "5 --port 19092", "--override ottla.metrics.listener=localhost:9404"])
        .argument("[BROKERS]")
        .value(
            "port",
            Kind::Integer,
            "port",
            "The port of the first broker; the others use the following ports. The controller \
             listeners are 100 higher: 9192 to 9194 by default.",
        )
        .default("9092")
        .value("data", Kind::File, "dir", "The directory for the brokers' data and logs.")
        .default("dev-cluster")
        .value(
            "override",
            Kind::Text,
            "key=value",
            "A setting for all brokers; repeatable. The ports of ottla.metrics.listener and \
             ottla.http.listener are those of the first broker.",
        )
}

pub(crate) fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let count = given.positional().first().map_or(Some(3), |word| word.parse().ok());
    let count = count.filter(|count| (1..=MAX_BROKERS).contains(count));
    let count =
        count.ok_or_else(|| given.usage(&format!("1 to {MAX_BROKERS} brokers can be started")))?;
    let port = given.number::<u16>("port")?.unwrap_or(9092);
    if port.checked_add(CONTROLLER_PORT_OFFSET + count).is_none() {
        return Err(given.usage(&format!("--port {port} is too high for {count} brokers")));
    }
    let dir = PathBuf::from(given.value("data")?.unwrap_or("dev-cluster"));
    // Refuse to start fewer brokers than the directory has data for: they would wait for the
    // missing quorum voters.
    let has_data = |id: &u16| dir.join(id.to_string()).join("meta.properties").exists();
    if let Some(before) = (count + 1..=MAX_BROKERS).rfind(has_data) {
        let dir = dir.display();
        let why = format!(
            "{dir} holds the data of {before} brokers: start that many, or use a different --data"
        );
        return Err(Stop::error(why));
    }
    let cannot = |error| Stop::error(format!("cannot write {}: {error}", dir.display()));
    fs::create_dir_all(&dir).map_err(cannot)?;
    let mut brokers: Vec<_> = (1..=count)
        .map(|id| Broker {
            id,
            count,
            port,
            dir: dir.clone(),
            overrides: overrides(given, id),
            child: None,
            log_start: 0,
        })
        .collect();
    block_on(async {
        let watched = tokio::select! {
            watched = watch(&mut brokers, out) => watched,
            () = interrupted() => Ok(()),
        };
        // Signal all brokers before waiting for any of them to exit: during shutdown each broker
        // waits a while for the others, so stopping them one by one would be slow.
        brokers.iter().for_each(Broker::terminate);
        brokers.iter_mut().for_each(Broker::wait);
        watched
    })
}

/// The `--override` settings of broker `id`, which needs HTTP ports of its own.
fn overrides(given: &ParsedArgs, id: u16) -> Vec<String> {
    let with_own_port = |setting: &str| {
        let (start, port) = setting.rsplit_once([':', '='])?;
        let port = port.parse::<u16>().ok().filter(|port| *port > 0)?.checked_add(id - 1)?;
        let start = setting.get(..=start.len())?;
        let is_web =
            matches!(start.split_once('=')?.0, "ottla.metrics.listener" | "ottla.http.listener");
        is_web.then(|| format!("{start}{port}"))
    };
    let http = ["ottla.http.listener=http://127.0.0.1:8081", "ottla.http.listener.required=false"];
    let all = http.into_iter().chain(given.values("override"));
    all.map(|it| with_own_port(it).unwrap_or_else(|| it.to_owned())).collect()
}

async fn watch(brokers: &mut [Broker], out: &mut Out) -> Result<(), Stop> {
    for broker in &mut *brokers {
        broker.start()?;
    }
    while !brokers.iter().all(Broker::is_ready) {
        for broker in &mut *brokers {
            if let Some(status) = broker.take_exit_status()? {
                return Err(Stop::error(broker.failure(status)));
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    let addresses: Vec<_> = brokers.iter().map(Broker::address).collect();
    let dir = brokers.first().map(|broker| broker.dir.display().to_string()).unwrap_or_default();
    out.line(format!("--bootstrap-server {}", addresses.join(",")))?;
    for broker in &*brokers {
        out.line(format!("broker {}: process {}", broker.id, broker.pid()))?;
    }
    out.line(format!(
        "data and logs in {dir}; Ctrl-C stops the cluster; a killed broker is restarted"
    ))?;
    let urls: Vec<_> = brokers.iter().filter_map(Broker::http_url).collect();
    out.line(match urls.is_empty() {
        true => "no console: ottla.http.listener is off, or its ports are taken".to_owned(),
        false => format!("console, schema registry and HTTP API at {}", urls.join(", ")),
    })?;
    out.flush()?;
    let mut back: Vec<(u16, Instant)> = Vec::new();
    loop {
        for broker in &mut *brokers {
            if let Some(status) = broker.take_exit_status()? {
                let seconds = RESTART_DELAY.as_secs();
                out.line(format!("broker {}: {status}, restarting in {seconds} s", broker.id))?;
                back.push((broker.id, Instant::now() + RESTART_DELAY));
            }
            if back.iter().any(|(id, at)| *id == broker.id && *at <= Instant::now()) {
                back.retain(|(id, _)| *id != broker.id);
                broker.start()?;
                out.line(format!("broker {}: process {}", broker.id, broker.pid()))?;
            }
            out.flush()?;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// One broker process of the development cluster.
struct Broker {
    id: u16,
    count: u16,
    port: u16,
    dir: PathBuf,
    overrides: Vec<String>,
    child: Option<Child>,
    /// Where the lines of the latest start begin in the log file.
    log_start: usize,
}

impl Broker {
    fn address(&self) -> String {
        format!("localhost:{}", self.port + self.id - 1)
    }

    fn file(&self, end: &str) -> PathBuf {
        self.dir.join(format!("{}.{end}", self.id))
    }

    fn start(&mut self) -> Result<(), Stop> {
        let failed = |error| Stop::error(format!("cannot start broker {}: {error}", self.id));
        let controller =
            |id: u16| format!("localhost:{}", self.port + CONTROLLER_PORT_OFFSET + id - 1);
        let voters: Vec<_> =
            (1..=self.count).map(|id| format!("{id}@{}", controller(id))).collect();
        let (own, replicas) = (controller(self.id), self.count.min(3));
        let address = self.address();
        let mut settings = vec![
            format!("node.id={}", self.id),
            format!("log.dirs={}", self.dir.join(self.id.to_string()).display()),
            format!("advertised.listeners=PLAINTEXT://{address}"),
            format!("offsets.topic.replication.factor={replicas}"),
            "group.initial.rebalance.delay.ms=0".to_owned(),
        ];
        // A single broker needs no controller quorum.
        match self.count {
            1 => settings.push(format!("listeners=PLAINTEXT://{address}")),
            _ => settings.extend([
                "process.roles=broker,controller".to_owned(),
                format!("listeners=PLAINTEXT://{address},CONTROLLER://{own}"),
                "controller.listener.names=CONTROLLER".to_owned(),
                format!("controller.quorum.voters={}", voters.join(",")),
            ]),
        }
        remove(&self.file("port"));
        let log =
            File::options().create(true).append(true).open(self.file("log")).map_err(failed)?;
        self.log_start = log.metadata().map_err(failed)?.len() as usize;
        let errors = log.try_clone().map_err(failed)?;
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);
        command.arg("start").arg("--port-file").arg(self.file("port"));
        for setting in settings.iter().chain(&self.overrides) {
            command.args(["--override", setting]);
        }
        command.stdin(Stdio::null()).stdout(log).stderr(errors);
        self.child = Some(command.spawn().map_err(failed)?);
        Ok(())
    }

    /// The URL that the broker has logged, if it has opened its HTTP listener.
    fn http_url(&self) -> Option<String> {
        let log = fs::read_to_string(self.file("log")).ok()?;
        let (_, rest) = log.get(self.log_start..)?.split_once("HTTP API at ")?;
        rest.split(['\n', '"']).next().map(str::to_owned)
    }

    fn is_ready(&self) -> bool {
        self.file("port").exists()
    }

    fn pid(&self) -> u32 {
        self.child.as_ref().map_or(0, Child::id)
    }

    /// Returns the exit status if the process has exited. Each exit is reported once.
    fn take_exit_status(&mut self) -> Result<Option<ExitStatus>, Stop> {
        let Some(child) = &mut self.child else { return Ok(None) };
        let status = child.try_wait().map_err(|error| Stop::error(error.to_string()))?;
        if status.is_some() {
            self.child = None;
        }
        Ok(status)
    }

    fn failure(&self, status: ExitStatus) -> String {
        let log = self.file("log");
        let text = fs::read_to_string(&log).unwrap_or_default();
        let last = text.lines().last().unwrap_or_default();
        format!("broker {} exited ({status}): {last}\nsee {}", self.id, log.display())
    }

    fn terminate(&self) {
        let pid = self.child.as_ref().and_then(|child| i32::try_from(child.id()).ok());
        // An error means that the process has already exited.
        _ = pid.and_then(Pid::from_raw).map(|pid| kill_process(pid, Signal::TERM));
    }

    fn wait(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        // An error means that the process has already exited.
        _ = child.wait();
        remove(&self.file("port"));
    }
}

fn remove(path: &Path) {
    // The file may not exist.
    _ = fs::remove_file(path);
}
