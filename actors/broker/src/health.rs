//! This broker's part of the list of problems that `doctor`, `cluster status`, `top`, the console
//! and the metrics share: what the metadata does not show, and only the broker itself can tell.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, join3};
use ottla_balancer::{Config, Mode};
use ottla_config::MAX_EXPIRED_BYTES;
use ottla_coordinator::group::OffsetMemory;
use ottla_log::storage::names::is_stray_dir;
use ottla_metadata::acl::Acls;
use ottla_metadata::reports::ProblemSeverity::{Error, Note, Warning};
use ottla_metadata::reports::{ProblemKind, ProblemSeverity, ReportedProblem};
use ottla_metadata::{CORDONED_LOG_DIRS, MetadataImage, is_internal_topic};
use ottla_runtime::{blocking, monotonic_ms, sleep, timeout};
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicPartition};

use crate::budgets;
use crate::node::Node;
use crate::partition::KeptJobs;
use crate::storage::StorageDir;

/// How long a new leader may take to serve, and the pause between two looks. A thorough check
/// decides an exit code, and so is more patient.
const GRACE_MS: u64 = 300;
const THOROUGH_GRACE_MS: u64 = 3_000;
const RECHECK: Duration = Duration::from_millis(50);
/// How long a log, or the listing of a directory, may take to respond.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The logs that are asked at a time, so that producers wait for few of them.
const PROBES_PER_PAGE: usize = 200;
/// No further page begins after this time, so that the response precedes the client's timeout.
const PROBING_MS: u64 = 1_500;

/// A partition that the metadata lets this broker lead, with its leader epoch.
type Led = (TopicPartition, LeaderEpoch);

/// The problems at this instant, which include a leader that is just beginning to serve.
pub(crate) fn current_problems(node: &Node) -> Vec<ReportedProblem> {
    let mut findings = Findings::of(node);
    findings.not_served(&unserved(node, &findings.led));
    findings.problems
}

/// The problems, after new leaders have had time to serve. With `is_thorough`, each led log must
/// also respond, and the log directories are listed.
pub(crate) async fn confirmed_problems(node: &Node, is_thorough: bool) -> Vec<ReportedProblem> {
    let mut findings = Findings::of(node);
    let led = &findings.led;
    if !is_thorough {
        findings.not_served(&lastingly_unserved(node, led, GRACE_MS).await);
        return findings.problems;
    }
    let unserved = lastingly_unserved(node, led, THOROUGH_GRACE_MS);
    let strays = join_all(node.storage.dirs().iter().map(|dir| stray_logs(dir)));
    let (unserved, (silent, unasked), strays) = join3(unserved, probe(node, led), strays).await;
    findings.not_served(&unserved);
    findings.not_responding(&silent, unasked);
    for (dir, names) in node.storage.dirs().iter().zip(strays) {
        findings.set_aside(dir, &names);
    }
    findings.problems
}

fn unserved(node: &Node, led: &[Led]) -> Vec<Led> {
    let image = node.image.load();
    let is_current = |(at, epoch): &Led| {
        image.partition(&at.topic, at.partition).is_some_and(|it| it.leader_epoch == *epoch)
    };
    let unserved = led.iter().filter(|(at, epoch)| !node.partitions.leads(&image, at, *epoch));
    unserved.filter(|it| is_current(it)).cloned().collect()
}

async fn lastingly_unserved(node: &Node, led: &[Led], grace_ms: u64) -> Vec<Led> {
    let deadline_ms = monotonic_ms() + grace_ms;
    let mut found = unserved(node, led);
    while !found.is_empty() && monotonic_ms() < deadline_ms {
        sleep(RECHECK).await;
        found = unserved(node, &found);
    }
    found
}

/// Returns the logs that do not respond, and the number of those that were not asked.
async fn probe(node: &Node, led: &[Led]) -> (Vec<Led>, usize) {
    let deadline_ms = monotonic_ms() + PROBING_MS;
    let (mut silent, mut unasked) = (Vec::new(), led.len());
    for page in led.chunks(PROBES_PER_PAGE).take_while(|_| monotonic_ms() < deadline_ms) {
        let probes = page.iter().map(async |led| {
            let extent = node.partitions.extent(&led.0, LeaderEpoch::NONE);
            timeout(PROBE_TIMEOUT, extent).await.is_none().then(|| led.clone())
        });
        silent.extend(join_all(probes).await.into_iter().flatten());
        unasked -= page.len();
    }
    (silent, unasked)
}

/// The names of the logs that were set aside. Other checks report a directory that fails.
async fn stray_logs(dir: &StorageDir) -> Vec<String> {
    let dir = Arc::clone(dir.log_dir());
    let list = blocking(move || {
        let names = dir.env().disk.list(dir.path()).unwrap_or_default().into_iter();
        names.map(|it| it.name).filter(|name| is_stray_dir(name)).collect()
    });
    timeout(PROBE_TIMEOUT, list).await.and_then(Result::ok).unwrap_or_default()
}

/// Names the first of `partitions`, preferably a client's, and counts the others.
fn some_of<'a>(partitions: impl Iterator<Item = &'a Led> + Clone) -> Option<String> {
    let (first, _) = partitions.clone().min_by_key(|(at, _)| is_internal_topic(&at.topic))?;
    Some(match partitions.count() - 1 {
        0 => first.to_string(),
        others => format!("{first} and {others} more"),
    })
}

/// The number of replicas on `broker` and the mean of all, if it has less than half of that.
/// Internal topics do not count: they have many partitions, and little data.
fn underuse(image: &MetadataImage, broker: BrokerId) -> Option<(usize, usize)> {
    let (mut own, mut all) = (0, 0);
    for topic in image.topics().filter(|it| !is_internal_topic(&it.name)) {
        for state in &topic.partitions {
            own += usize::from(state.replicas.contains(&broker));
            all += state.replicas.len() - state.adding_replicas.len();
        }
    }
    let mean = all / image.brokers().filter(|it| it.has_broker_role()).count().max(1);
    (2 * own < mean).then_some((own, mean))
}

struct Findings<'a> {
    node: &'a Node,
    led: Vec<Led>,
    problems: Vec<ReportedProblem>,
}

impl<'a> Findings<'a> {
    /// Finds the problems that need no waiting.
    fn of(node: &'a Node) -> Self {
        let image = node.image.load();
        let mut findings = Self { node, led: Vec::new(), problems: node.backup.problems() };
        findings.full_memory(&image);
        if !image.broker(node.broker_id).is_some_and(|it| it.has_broker_role()) {
            return findings;
        }
        for topic in image.topics_on(node.broker_id) {
            let led =
                topic.partitions.iter().zip(0..).filter(|(it, _)| it.leader == node.broker_id);
            findings.led.extend(led.map(|(state, index)| {
                (TopicPartition::new(Arc::clone(&topic.name), index), state.leader_epoch)
            }));
        }
        if node.bucket.is_none() && image.has_tiered_logs() {
            let what = "cannot read tiered records, because ottla.remote.url is not set";
            findings.add(Warning, ProblemKind::Bucket, what, "give it the other brokers' value");
        }
        for dir in node.storage.dirs().iter().filter(|dir| dir.is_online()) {
            findings.full_disk(dir);
            findings.paused_copy(dir, &image);
        }
        findings.full_queues();
        findings.share_of_replicas(&image);
        findings
    }

    fn add(&mut self, severity: ProblemSeverity, kind: ProblemKind, what: &str, advice: &str) {
        let place = format!("broker {}", self.node.broker_id);
        let (what, advice) = (what.to_owned(), advice.to_owned());
        self.problems.push(ReportedProblem { severity, kind, place, what, advice });
    }

    fn not_served(&mut self, partitions: &[Led]) {
        let Some(names) = some_of(partitions.iter()) else { return };
        let advice = match self.node.may_coordinate() {
            true => "a log may be opening, merging or failed: see `ottla logs` on that broker",
            false => "it is out of touch with the controller quorum: check the network",
        };
        let what = format!("refuses records for {names}, although it is the leader");
        self.add(Error, ProblemKind::NotServing, &what, advice);
    }

    fn not_responding(&mut self, silent: &[Led], unasked: usize) {
        if let Some(names) = some_of(silent.iter()) {
            let seconds = PROBE_TIMEOUT.as_secs();
            let what = format!("has not responded for {names} within {seconds} s");
            self.add(Error, ProblemKind::NotServing, &what, "check its disks, or restart it");
        } else if unasked > 0 {
            let what = format!("had no time to ask {unasked} of the logs that it leads");
            self.add(Note, ProblemKind::NotServing, &what, "repeat the check when it is less busy");
        }
    }

    fn full_disk(&mut self, dir: &Arc<StorageDir>) {
        if !dir.log_dir().health().is_rejecting() {
            return;
        }
        // Internal topics may use the space that clients must leave.
        let refused = self.led.iter().filter(|(at, _)| {
            !is_internal_topic(&at.topic)
                && self.node.partitions.dir(at).is_some_and(|it| Arc::ptr_eq(&it, dir))
        });
        let path = dir.log_dir().path().display();
        let (severity, what) = match some_of(refused) {
            Some(names) => (Error, format!("refuses records for {names}: {path} is full")),
            None => (Warning, format!("accepts no records in {path}, which is full")),
        };
        let advice = "delete topics, trim them or enlarge the disk; if it has space, the broker's \
                      log names the limit that it has reached";
        self.add(severity, ProblemKind::DiskFull, &what, advice);
    }

    /// Warns from half of the limit on, and names the queues that have reached it.
    fn full_queues(&mut self) {
        let partitions = &self.node.partitions;
        let kept = self.led.iter().filter_map(|led| Some((led, partitions.waiting_jobs(&led.0)?)));
        let kept = Vec::from_iter(kept.filter(|(_, kept)| kept.bytes > kept.limit / 2));
        let names = |is_full: bool| {
            some_of(kept.iter().filter(|(_, kept)| kept.is_full() == is_full).map(|(led, _)| *led))
        };
        let (full, nearly_full) = (names(true), names(false));
        let advice = format!("{}; or raise {MAX_EXPIRED_BYTES}", KeptJobs::REMEDY);
        if let Some(names) = full {
            let what = format!(
                "refuses records for {names}: the jobs or dead letters that it must keep \
                 exceed {MAX_EXPIRED_BYTES}"
            );
            self.add(Error, ProblemKind::QueueFull, &what, &advice);
        }
        if let Some(names) = nearly_full {
            let what = format!(
                "will refuse records for {names}: the jobs or dead letters that it must keep \
                 take over half of {MAX_EXPIRED_BYTES}"
            );
            self.add(Warning, ProblemKind::QueueFull, &what, &advice);
        }
    }

    /// Says what holds the memory, for each budget of which three quarters are used.
    fn full_memory(&mut self, image: &MetadataImage) {
        let node = self.node;
        let mut check = |holder: &str, used: u64, limit: u64, then: &str, advice: &str| {
            if used > 0 && used >= limit / 4 * 3 {
                let [used, limit] = [used, limit].map(|bytes| bytes.div_ceil(1 << 20));
                let what = format!("holds {used} MiB of {holder}: at {limit} MiB, {then}");
                self.add(Warning, ProblemKind::MemoryFull, &what, advice);
            }
        };
        let (groups, ids) = (node.groups.memory(), node.transactions.view());
        let (used, limit) = (groups.used() as u64, groups.limit() as u64);
        check("groups and offsets", used, limit, "new groups are refused", OffsetMemory::REMEDY);
        let advice = "reuse ids, lower transactional.id.expiration.ms, or raise \
                      ottla.transactional.id.memory.bytes";
        check("transactional ids", ids.id_bytes, ids.max_id_bytes, "new ids are refused", advice);
        let (used, limit) = (image.acls().bytes() as u64, budgets::acls() as u64);
        check("ACLs", used, limit, "new ACLs are refused", Acls::REMEDY);
        let (used, limit) = (node.shares.memory_bytes(), budgets::queues(&node.dynamic.load()));
        let advice = "finish or delete waiting jobs, or raise ottla.share.memory.bytes";
        check("unfinished jobs", used as u64, limit as u64, "later jobs are held up", advice);
    }

    fn paused_copy(&mut self, dir: &StorageDir, image: &MetadataImage) {
        let Some(partition) = dir.paused_copy() else { return };
        let Some(spec) = self.node.partitions.spec(&partition) else { return };
        let relocations = self.node.partitions.relocations().list();
        let way_out = if spec.is_adding || relocations.iter().any(|it| it.partition == partition) {
            "run `ottla cluster cancel-moves`".to_owned()
        } else if image.is_being_recovered(spec.topic_id) {
            format!("run `ottla backup recover {} --cancel`", partition.topic)
        } else if image.fetching_mirror(spec.topic_id).is_some() {
            "shorten the retention of the mirrored topics".to_owned()
        } else {
            return;
        };
        let path = dir.log_dir().path().display();
        let what = format!("has paused copying {partition}: the rest of {path} is for producers");
        self.add(Warning, ProblemKind::CopyPaused, &what, &format!("free space, or {way_out}"));
    }

    fn set_aside(&mut self, dir: &StorageDir, names: &[String]) {
        let Some(first) = names.iter().min() else { return };
        let path = dir.log_dir().path().join(first);
        let what = match names.len() - 1 {
            0 => format!("has set a log aside, as {}", path.display()),
            others => format!("has set logs aside, as {} and {others} more", path.display()),
        };
        let advice = "no topic has those records: read them with `ottla dump-log`, and then \
                      delete the directory";
        self.add(Warning, ProblemKind::SetAside, &what, advice);
    }

    fn share_of_replicas(&mut self, image: &MetadataImage) {
        let id = self.node.broker_id;
        if image.is_cordoned(id) {
            let advice = format!(
                "unless it is being removed, run `ottla configs --alter --broker {id} \
                 --delete-config {CORDONED_LOG_DIRS}`, or delete that line from its file"
            );
            self.add(Note, ProblemKind::Cordoned, "is cordoned: it gets no new replicas", &advice);
        } else if let Some((own, mean)) = underuse(image, id)
            && Config::of(image).mode != Mode::Balance
        {
            let what = format!("has {own} replicas of clients' topics, and the average is {mean}");
            let advice =
                "run `ottla cluster balance --execute`, or set ottla.balancer.mode=balance";
            self.add(Note, ProblemKind::Idle, &what, advice);
        }
    }
}
