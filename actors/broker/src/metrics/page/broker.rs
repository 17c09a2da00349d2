//! Metrics of the process, the cluster, requests, disks and actors.

use std::collections::BTreeMap;
use std::fmt;

use kafka_protocol::error::ResponseError;
use ottla_runtime::ExitReason;
use ottla_wire::codec::ApiKey;

use super::{NONE, Page};
use crate::metrics::gather::{Broker, MetricsSnapshot};

impl Page<'_> {
    pub(super) fn process(&mut self, snapshot: &MetricsSnapshot) -> fmt::Result {
        self.gauge(
            "ottla_ready",
            "1 if the broker is ready to serve clients.",
            i64::from(snapshot.ready),
        )?;
        self.gauge(
            "kafka_controller_kafkacontroller_activecontrollercount",
            "1 on the active controller, as long as it has a quorum.",
            i64::from(snapshot.broker.as_ref().is_some_and(|broker| broker.cluster.is_some())),
        )?;
        let process = &snapshot.process;
        self.gauges(
            "kafka_server_kafkaserver_linux_disk_read_bytes",
            "Bytes that this process has read from storage devices.",
            process.disk_read.map(|bytes| (NONE, bytes)),
        )?;
        self.gauges(
            "kafka_server_kafkaserver_linux_disk_write_bytes",
            "Bytes that this process has written to storage devices.",
            process.disk_written.map(|bytes| (NONE, bytes)),
        )?;
        self.counters(
            "process_cpu_seconds",
            "CPU time of this process, in seconds.",
            process.cpu.map(|seconds| (NONE, seconds)),
        )?;
        self.gauges(
            "process_resident_memory_bytes",
            "Resident memory of this process, in bytes.",
            process.resident.map(|bytes| (NONE, bytes)),
        )?;
        self.gauges(
            "process_threads",
            "Threads of this process.",
            process.threads.map(|threads| (NONE, threads)),
        )?;
        self.gauges(
            "process_open_fds",
            "Open file descriptors.",
            process.open_files.map(|files| (NONE, files)),
        )?;
        self.gauges(
            "process_max_fds",
            "Limit on open file descriptors.",
            process.max_files.map(|files| (NONE, files)),
        )?;
        self.gauges(
            "process_start_time_seconds",
            "Process start time, in seconds since the Unix epoch.",
            process.started.map(|at| (NONE, at)),
        )
    }

    pub(super) fn cluster(&mut self, broker: &Broker) -> fmt::Result {
        let version = env!("CARGO_PKG_VERSION");
        let (id, cluster) = (broker.id.to_string(), &*broker.cluster_id);
        let labels = [("version", version), ("broker", &id), ("cluster", cluster)];
        self.gauges(
            "ottla_build_info",
            "Always 1; the labels identify the broker.",
            [(labels, 1_i64)],
        )?;
        let (offset, epoch) = broker.metadata;
        self.gauge("ottla_metadata_offset", "Last metadata offset applied here.", offset.0)?;
        self.gauge("ottla_metadata_epoch", "Leader epoch of the metadata quorum.", epoch)?;
        let Some(cluster) = &broker.cluster else { return Ok(()) };
        let alive = cluster.alive.len();
        let brokers = cluster
            .alive
            .iter()
            .map(|(id, address)| ([("id", id.to_string()), ("address", address.clone())], 1_i64));
        self.gauges("kafka_broker_info", "Always 1; one series per active broker.", brokers)?;
        self.gauge("kafka_brokers", "Active (unfenced) brokers.", alive)?;
        self.gauge(
            "kafka_controller_kafkacontroller_activebrokercount",
            "Active (unfenced) brokers.",
            alive,
        )?;
        self.gauge(
            "kafka_controller_kafkacontroller_fencedbrokercount",
            "Registered brokers that are fenced.",
            cluster.fenced,
        )?;
        self.gauge(
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            "Offline partitions: those without a leader.",
            cluster.offline.len(),
        )?;
        self.gauge(
            "kafka_controller_kafkacontroller_preferredreplicaimbalancecount",
            "Partitions whose leader is not the preferred replica.",
            cluster.imbalanced,
        )?;
        self.gauge(
            "kafka_controller_kafkacontroller_globaltopiccount",
            "Topics in the cluster.",
            cluster.topics.len(),
        )?;
        let partitions = cluster.topics.iter().map(|(_, partitions)| partitions).sum::<usize>();
        self.gauge(
            "kafka_controller_kafkacontroller_globalpartitioncount",
            "Partitions in the cluster.",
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
        self.histograms(
            "ottla_request_seconds",
            "Latency from the last request byte to the response. Includes Fetch wait time.",
            requests(),
        )?;
        self.counters(
            "kafka_network_requestmetrics_requests",
            "Completed requests.",
            requests().map(|(labels, times)| (labels, times.count())),
        )?;
        // Every consumer gets MEMBER_ID_REQUIRED once, as a step of joining its group (KIP-394).
        let errors = broker.errors.iter();
        let errors =
            errors.filter(|((_, code), _)| *code != ResponseError::MemberIdRequired.code());
        let errors = errors.map(|((key, code), count)| {
            let key = ApiKey::try_from(*key).map_or(String::new(), |key| format!("{key:?}"));
            ([("request", key), ("error", error_name(*code))], *count)
        });
        self.counters(
            "kafka_network_requestmetrics_errors",
            "Errors in responses; one response may have several.",
            errors,
        )?;
        // The JMX exporter's example rules produce the first name, and Strimzi's the second.
        for name in [
            "kafka_server_socketservermetrics_connection_count",
            "kafka_server_socket_server_metrics_connection_count",
        ] {
            let open = broker.connections.iter().map(|(name, open)| ([("listener", name)], *open));
            self.gauges(name, "Open client connections.", open)?;
        }
        // The cores do the work of both of Kafka's thread pools.
        for name in [
            "kafka_network_socketserver_networkprocessoravgidle_percent",
            "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        ] {
            self.gauge(name, "Idle time of the cores since the last scrape, 0 to 1.", broker.idle)?;
        }
        self.counters(
            "ottla_connections_closed",
            "Closed connections, by reason.",
            broker.closings.iter().map(|(reason, count)| ([("reason", *reason)], *count)),
        )?;
        let (used, limit, waiting) = broker.memory;
        self.gauge(
            "ottla_request_memory_bytes",
            "Memory held by in-flight requests and unread responses.",
            used,
        )?;
        self.gauge("ottla_request_memory_limit_bytes", "Limit on request memory.", limit)?;
        self.gauge("ottla_request_memory_waiting", "Connections waiting for memory.", waiting)
    }

    pub(super) fn disks(&mut self, broker: &Broker) -> fmt::Result {
        let dirs = || {
            broker.dirs.iter().map(|dir| ([("dir", dir.path.to_string_lossy().into_owned())], dir))
        };
        self.gauges(
            "ottla_log_dir_online",
            "1 if the log directory is online.",
            dirs().map(|(labels, dir)| (labels, i64::from(dir.online))),
        )?;
        self.gauge(
            "kafka_log_logmanager_offlinelogdirectorycount",
            "Offline log directories.",
            broker.dirs.iter().filter(|dir| !dir.online).count(),
        )?;
        let space = || dirs().filter_map(|(labels, dir)| Some((labels, dir.space?)));
        self.gauges(
            "ottla_log_dir_free_bytes",
            "Free disk space available to this process.",
            space().map(|(labels, (free, _))| (labels, free)),
        )?;
        self.gauges(
            "ottla_log_dir_size_bytes",
            "Total size of the disk.",
            space().map(|(labels, (_, size))| (labels, size)),
        )
    }

    pub(super) fn findings(&mut self, broker: &Broker) -> fmt::Result {
        let mut counts: BTreeMap<_, usize> = BTreeMap::new();
        for it in &broker.findings {
            let labels = [("kind", it.kind.name()), ("severity", it.severity.name())];
            *counts.entry(labels).or_default() += 1;
        }
        self.gauges("ottla_problems", "Problems of this broker that `ottla doctor` lists.", counts)
    }

    pub(super) fn actors(&mut self, broker: &Broker) -> fmt::Result {
        let kinds = || broker.actors.iter().map(|it| ([("kind", it.kind.as_str())], it));
        self.gauges(
            "ottla_actors",
            "Running supervised actors.",
            kinds().map(|(labels, it)| (labels, it.running)),
        )?;
        self.counters(
            "ottla_actor_restarts",
            "Actor restarts after a failure.",
            kinds().map(|(labels, it)| (labels, it.restarted)),
        )?;
        self.counters(
            "ottla_actors_given_up",
            "Actors that failed permanently; their component is offline.",
            kinds().map(|(labels, it)| (labels, it.failed_permanently)),
        )?;
        self.histograms(
            "ottla_actor_turn_seconds",
            "Duration of one actor poll; sampled 1 in 64 for partition and storage actors.",
            kinds()
                .filter(|(_, it)| it.poll_times.count() > 0)
                .map(|(labels, it)| (labels, &it.poll_times)),
        )?;
        let ends = broker.actor_failures.iter().map(|end| {
            ([("actor", &*end.name), ("reason", reason(end.reason))], end.wall_ms as f64 / 1e3)
        });
        self.gauges(
            "ottla_actor_failure_time_seconds",
            "Time of the actor's last failure, in seconds since the Unix epoch.",
            ends,
        )?;
        self.gauges(
            "ottla_actor_answer_seconds",
            "Latency of the slowest actor of a kind during this scrape, including mailbox wait.",
            broker.actor_latencies.iter().map(|(kind, seconds)| ([("kind", *kind)], *seconds)),
        )?;
        self.gauge(
            "ottla_cores_active",
            "Number of threads onto which the work of the cores is packed.",
            broker.active_threads,
        )?;
        let cores = || (0_u64..).zip(&broker.cores);
        self.counters(
            "ottla_core_busy_seconds",
            "Total time the core has been busy.",
            cores().map(|(core, (busy, _))| ([("core", core)], *busy)),
        )?;
        self.gauges(
            "ottla_core_delay_seconds",
            "Scheduling delay on the core during this scrape.",
            cores().filter_map(|(core, (_, delay))| Some(([("core", core)], (*delay)?))),
        )
    }
}

fn reason(reason: ExitReason) -> &'static str {
    match reason {
        ExitReason::Requested => "asked",
        ExitReason::LeadershipLost => "leadership lost",
        ExitReason::DiskFailed => "log failed",
        ExitReason::Panicked => "panicked",
        ExitReason::UpstreamGone => "upstream gone",
        ExitReason::Unexplained => "unexplained",
    }
}

/// Returns Kafka's name for an error: `NotLeaderOrFollower` is `NOT_LEADER_OR_FOLLOWER`.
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
