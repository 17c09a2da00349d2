//! The process, the cluster, requests, disks and actors.

use std::fmt;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use ottla_runtime::ExitReason;

use super::{NONE, Page};
use crate::metrics::gather::{Broker, Seen};

impl Page<'_> {
    pub(super) fn process(&mut self, seen: &Seen) -> fmt::Result {
        self.gauge("ottla_ready", "1 while the broker serves its clients.", i64::from(seen.ready))?;
        let process = &seen.process;
        self.counters(
            "process_cpu_seconds",
            "Processor time of this process.",
            process.cpu.map(|seconds| (NONE, seconds)),
        )?;
        self.gauges(
            "process_resident_memory_bytes",
            "Memory of this process.",
            process.resident.map(|bytes| (NONE, bytes)),
        )?;
        self.gauges(
            "process_threads",
            "Threads of this process.",
            process.threads.map(|threads| (NONE, threads)),
        )?;
        self.gauges(
            "process_open_fds",
            "Open files and connections.",
            process.open_files.map(|files| (NONE, files)),
        )?;
        self.gauges(
            "process_max_fds",
            "Files and connections that may be open.",
            process.most_files.map(|files| (NONE, files)),
        )?;
        self.gauges(
            "process_start_time_seconds",
            "When this process was started, in seconds since 1970.",
            process.started.map(|at| (NONE, at)),
        )
    }

    pub(super) fn cluster(&mut self, broker: &Broker) -> fmt::Result {
        let version = env!("CARGO_PKG_VERSION");
        let (id, cluster) = (broker.id.to_string(), &*broker.cluster_id);
        let labels = [("version", version), ("broker", &id), ("cluster", cluster)];
        self.gauges("ottla_build_info", "1, and which broker this is.", [(labels, 1_i64)])?;
        let (offset, epoch) = broker.metadata;
        self.gauge("ottla_metadata_offset", "The last change that this broker knows.", offset.0)?;
        self.gauge("ottla_metadata_epoch", "The epoch of the quorum's leader.", epoch)?;
        self.gauge(
            "kafka_controller_kafkacontroller_activecontrollercount",
            "1 on the node that leads the quorum.",
            i64::from(broker.cluster.is_some()),
        )?;
        let Some(cluster) = &broker.cluster else { return Ok(()) };
        let alive = cluster.alive;
        self.gauge("kafka_brokers", "Brokers that serve.", alive)?;
        self.gauge(
            "kafka_controller_kafkacontroller_activebrokercount",
            "Brokers that serve.",
            alive,
        )?;
        self.gauge(
            "kafka_controller_kafkacontroller_fencedbrokercount",
            "Brokers that are known and do not serve.",
            cluster.fenced,
        )?;
        self.gauge(
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            "Partitions that nobody leads.",
            cluster.offline,
        )?;
        self.gauge(
            "kafka_controller_kafkacontroller_globaltopiccount",
            "Topics of the cluster.",
            cluster.topics.len(),
        )?;
        let partitions = cluster.topics.iter().map(|(_, partitions)| partitions).sum::<usize>();
        self.gauge(
            "kafka_controller_kafkacontroller_globalpartitioncount",
            "Partitions of the cluster.",
            partitions,
        )?;
        self.gauges(
            "kafka_topic_partitions",
            "Partitions of the topic.",
            cluster.topics.iter().map(|(topic, count)| ([("topic", &**topic)], *count)),
        )
    }

    pub(super) fn requests(&mut self, broker: &Broker) -> fmt::Result {
        let requests = || {
            broker.requests.iter().map(|(key, times)| ([("request", format!("{key:?}"))], times))
        };
        self.times(
            "ottla_request_seconds",
            "From the last byte of a request to its answer. A Fetch waits for records.",
            requests(),
        )?;
        self.counters(
            "kafka_network_requestmetrics_requests",
            "Requests that were answered.",
            requests().map(|(labels, times)| (labels, times.count())),
        )?;
        let errors = broker.errors.iter().map(|((key, code), count)| {
            let key = ApiKey::try_from(*key).map_or(String::new(), |key| format!("{key:?}"));
            ([("request", key), ("error", error_name(*code))], *count)
        });
        self.counters(
            "kafka_network_requestmetrics_errors",
            "Errors in answers; one answer may have several.",
            errors,
        )?;
        self.gauges(
            "kafka_server_socketservermetrics_connection_count",
            "Connections of clients.",
            broker.connections.iter().map(|(name, count)| ([("listener", name)], *count)),
        )?;
        self.counters(
            "ottla_connections_closed",
            "Connections that have ended, and why.",
            broker.closings.iter().map(|(reason, count)| ([("reason", *reason)], *count)),
        )?;
        let (used, limit, waiting) = broker.memory;
        self.gauge(
            "ottla_request_memory_bytes",
            "Memory of requests under way and of answers that nobody has read yet.",
            used,
        )?;
        self.gauge("ottla_request_memory_limit_bytes", "The most there may be of it.", limit)?;
        self.gauge("ottla_request_memory_waiting", "Connections that wait for some.", waiting)
    }

    pub(super) fn disks(&mut self, broker: &Broker) -> fmt::Result {
        let dirs = || {
            broker.dirs.iter().map(|dir| ([("dir", dir.path.to_string_lossy().into_owned())], dir))
        };
        self.gauges(
            "ottla_log_dir_online",
            "1 while the log directory can be used.",
            dirs().map(|(labels, dir)| (labels, i64::from(dir.online))),
        )?;
        self.gauge(
            "kafka_log_logmanager_offlinelogdirectorycount",
            "Log directories that cannot be used.",
            broker.dirs.iter().filter(|dir| !dir.online).count(),
        )?;
        let space = || dirs().filter_map(|(labels, dir)| Some((labels, dir.space?)));
        self.gauges(
            "ottla_log_dir_free_bytes",
            "Free space of the disk, as far as this process may use it.",
            space().map(|(labels, (free, _))| (labels, free)),
        )?;
        self.gauges(
            "ottla_log_dir_size_bytes",
            "Size of the disk.",
            space().map(|(labels, (_, size))| (labels, size)),
        )
    }

    pub(super) fn actors(&mut self, broker: &Broker) -> fmt::Result {
        let kinds = || broker.actors.iter().map(|it| ([("kind", it.kind.as_str())], it));
        self.gauges(
            "ottla_actors",
            "Actors that are guarded.",
            kinds().map(|(labels, it)| (labels, it.living)),
        )?;
        self.counters(
            "ottla_actor_restarts",
            "Actors that were built anew after a failure.",
            kinds().map(|(labels, it)| (labels, it.rebuilt)),
        )?;
        self.counters(
            "ottla_actors_given_up",
            "Actors that could not be kept running: their part is offline.",
            kinds().map(|(labels, it)| (labels, it.given_up)),
        )?;
        self.times(
            "ottla_actor_turn_seconds",
            "How long an actor works at a time; of partitions and storage one turn of 64 counts.",
            kinds().filter(|(_, it)| it.turns.count() > 0).map(|(labels, it)| (labels, &it.turns)),
        )?;
        let ends = broker.ends.iter().map(|end| {
            ([("actor", &*end.name), ("reason", reason(end.reason))], end.wall_ms as f64 / 1e3)
        });
        self.gauges(
            "ottla_actor_failure_time_seconds",
            "When an actor ended last that was to go on, in seconds since 1970.",
            ends,
        )?;
        self.gauges(
            "ottla_actor_answer_seconds",
            "How long the slowest actor of a kind took to answer for this page, its mailbox \
             included.",
            broker.answers.iter().map(|(kind, seconds)| ([("kind", *kind)], *seconds)),
        )?;
        let cores = || (0_u64..).zip(&broker.cores);
        self.counters(
            "ottla_core_busy_seconds",
            "How long a core has not been asleep.",
            cores().map(|(core, (busy, _))| ([("core", core)], *busy)),
        )?;
        self.gauges(
            "ottla_core_delay_seconds",
            "How long new work waited for the core just now.",
            cores().filter_map(|(core, (_, delay))| Some(([("core", core)], (*delay)?))),
        )
    }
}

fn reason(reason: ExitReason) -> &'static str {
    match reason {
        ExitReason::Asked => "asked",
        ExitReason::LeadershipLost => "leadership lost",
        ExitReason::DiskFailed => "log failed",
        ExitReason::Panicked => "panicked",
        ExitReason::UpstreamGone => "upstream gone",
        ExitReason::Unexplained => "unexplained",
    }
}

/// Kafka's name of an error: `NotLeaderOrFollower` is `NOT_LEADER_OR_FOLLOWER`.
fn error_name(code: i16) -> String {
    let Some(error) = ResponseError::try_from_code(code) else { return code.to_string() };
    let mut name = String::new();
    for letter in format!("{error:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}
