//! Creates and changes a mirror.

use ottla_client::Security;
use ottla_inspect::mirrors::{self, Capacity};
use ottla_metadata::mirror::{
    AclChoice, AclObstacle, AdoptAction, AdoptRequest, ClientSettings, DifferenceKind,
    MirrorOptions, MirrorPlan, MirrorRequest, MirrorUpdate, NameFilter,
};
use serde_json::json;

use super::{Command, Report, explained};
use crate::kafka::log_dirs::format_bytes;
use crate::kit::local_start::await_local_start;
use crate::kit::{Stop, aligned, counted};

impl Command<'_> {
    pub(super) async fn create(&self) -> Result<Report, Stop> {
        let Self { given, admin, name } = self;
        given.require(&["from"])?;
        let dry_run = given.has("dry-run");
        let options = MirrorOptions {
            from: given.value("from")?.unwrap_or_default().to_owned(),
            topics: self.filter("topic", NameFilter::default()),
            groups: self.filter("group", NameFilter::default()),
            acls: given.has("acls"),
            throttle: self.throttle()?.filter(|rate| *rate > 0),
            replication_factor: given.number("replication-factor")?,
        };
        let client_settings = self.client_settings()?.unwrap_or_default();
        let acl_choice = self.acl_choice()?;
        await_local_start(&options.from).await;
        if given.has("adopt") {
            let action = AdoptAction::Create { dry_run };
            let name = self.name.to_owned();
            let request = AdoptRequest { name, options, client_settings, acl_choice, action };
            return Box::pin(self.adopt(request)).await;
        }
        given.exclude("create", &["timeout"])?;
        let send = async |dry_run| {
            let request = MirrorRequest::Create {
                name: self.name.to_owned(),
                options: options.clone(),
                client_settings: client_settings.clone(),
                acl_choice: acl_choice.clone(),
                dry_run,
            };
            mirrors::request::<MirrorPlan>(admin, &request).await.map_err(explained)
        };
        // Only a plan names the local topics that the source's ACLs cover.
        let mut plan = send(dry_run || options.acls).await?;
        let is_blocked = has_acl_obstacles(&plan);
        if options.acls && !dry_run && !is_blocked {
            plan = send(false).await?;
        }
        let capacity = Capacity::of(admin, &plan).await;
        let mut lines = describe_plan(&plan);
        lines.push(describe_capacity(&capacity));
        let place = given.context_suffix();
        lines.push(match dry_run {
            true => "Nothing was changed, because of --dry-run.".to_owned(),
            false if is_blocked => "Nothing was changed.".to_owned(),
            false => format!("Created mirror {name}{place}. See `ottla mirror status {name}`."),
        });
        let has_problem = capacity.fits == Some(false) || plan.skipped.iter().any(|it| it.is_error);
        let mut value = json!(plan);
        value["capacity"] = json!(capacity);
        Ok(Report { value, lines, has_failed: is_blocked || dry_run && has_problem })
    }

    fn acl_choice(&self) -> Result<AclChoice, Stop> {
        let choice =
            AclChoice { ignore: self.patterns("ignore"), narrow: self.given.has("narrow-acls") };
        if choice != AclChoice::default() && !self.given.has("acls") {
            return Err(self.given.usage("`create` takes --ignore and --narrow-acls with --acls"));
        }
        let is_unknown =
            |name: &&String| name.split(':').next() != Some(DifferenceKind::Acls.name());
        match choice.ignore.iter().find(is_unknown) {
            Some(name) => Err(self
                .given
                .usage(&format!("`create` can ignore only acls or acls:TOPIC, not '{name}'"))),
            None => Ok(choice),
        }
    }

    pub(super) async fn update(&self) -> Result<Report, Stop> {
        let Self { given, admin, name } = self;
        given.exclude("acls", &["no-acls"])?;
        let before = mirrors::describe(admin, name).await.map_err(explained)?;
        let filter = |kind: &str, current: NameFilter| {
            (given.has(kind) || given.has(&format!("exclude-{kind}")))
                .then(|| self.filter(kind, current))
        };
        let update = MirrorUpdate {
            from: given.value("from")?.map(str::to_owned),
            client_settings: self.client_settings()?,
            throttle: self.throttle()?,
            topics: filter("topic", before.options.topics),
            groups: filter("group", before.options.groups),
            acls: (given.has("acls") || given.has("no-acls")).then(|| given.has("acls")),
            replication_factor: given.number("replication-factor")?,
            ..MirrorUpdate::default()
        };
        if update == MirrorUpdate::default() {
            return Err(given.usage("say what to change, with an option of `create` or --no-acls"));
        }
        self.apply(update, "Updated").await
    }

    pub(super) async fn set_paused(&self, paused: bool) -> Result<Report, Stop> {
        let resumed_topics = self.patterns("topic");
        let update =
            MirrorUpdate { paused: Some(paused), resumed_topics, ..MirrorUpdate::default() };
        let mut report = self.apply(update, if paused { "Paused" } else { "Resumed" }).await?;
        if !paused && let Ok(status) = mirrors::describe(&self.admin, self.name).await {
            let all = status.all_differences();
            let stopped = all.iter().filter(|it| it.kind == DifferenceKind::Stopped);
            report.lines.extend(stopped.map(|it| format!("Warning: {it}; {}", it.advice)));
        }
        Ok(report)
    }

    async fn apply(&self, update: MirrorUpdate, done: &str) -> Result<Report, Stop> {
        let name = self.name;
        let request = MirrorRequest::Update { name: name.to_owned(), update };
        mirrors::request::<()>(&self.admin, &request).await.map_err(explained)?;
        let lines = vec![format!("{done} mirror {name}{}.", self.given.context_suffix())];
        Ok(Report { value: json!({"name": name}), lines, has_failed: false })
    }

    /// Replaces those lists of `filter` that `--KIND` and `--exclude-KIND` give.
    fn filter(&self, kind: &str, mut filter: NameFilter) -> NameFilter {
        let exclude = format!("exclude-{kind}");
        if self.given.has(kind) {
            filter.include = self.patterns(kind);
        }
        if self.given.has(&exclude) {
            filter.exclude = self.patterns(&exclude);
        }
        filter
    }

    fn throttle(&self) -> Result<Option<u64>, Stop> {
        let Some(text) = self.given.value("throttle")? else { return Ok(None) };
        text.parse().map(Some).map_err(|_| {
            self.given.usage(&format!("--throttle takes a size such as 50MB, not '{text}'"))
        })
    }

    /// Reads `--from-config` with the files that it names, which the brokers do not have.
    fn client_settings(&self) -> Result<Option<ClientSettings>, Stop> {
        let Some(path) = self.given.value("from-config")? else { return Ok(None) };
        let settings = Security::portable_from_file(path)
            .map_err(|error| Stop::error(format!("--from-config: {error}")))?;
        Ok(Some(ClientSettings(settings)))
    }
}

/// Whether ACLs prevent the creation.
pub(super) fn has_acl_obstacles(plan: &MirrorPlan) -> bool {
    plan.acl_obstacles.as_ref().is_some_and(|it| !it.is_empty())
}

pub(super) fn describe_plan(plan: &MirrorPlan) -> Vec<String> {
    let rows = plan.topics.iter().map(|topic| {
        let size = topic.bytes.and_then(|bytes| i64::try_from(bytes).ok());
        [
            topic.name.clone(),
            topic.partitions.to_string(),
            topic.replication_factor.to_string(),
            size.map_or_else(|| "unknown".to_owned(), format_bytes),
            if topic.keeps_id { "kept" } else { "new" }.to_owned(),
            topic.skipped_settings.join(","),
        ]
    });
    let head = ["TOPIC", "PARTITIONS", "REPLICAS", "SIZE", "TOPIC-ID", "SETTINGS-NOT-COPIED"];
    let mut lines = aligned(head, rows);
    lines.push(format!(
        "To copy: {}, the offsets of {}, and {}.",
        counted(plan.topics.len(), "topic"),
        counted(plan.groups.len(), "group"),
        counted(plan.acls, "ACL")
    ));
    lines.extend(plan.skipped.iter().map(|topic| {
        let verdict = if topic.is_error { "Cannot be copied" } else { "Left out" };
        format!("{verdict}: {}: {}", topic.name, topic.reason)
    }));
    lines.extend(plan.notes.iter().map(|note| format!("Note: {note}")));
    if let Some(obstacles) = plan.acl_obstacles.as_ref().filter(|it| !it.is_empty()) {
        lines.extend(obstacles.iter().map(describe_obstacle));
        lines.push(format!("{}.", AclObstacle::ADVICE));
    }
    lines
}

fn describe_obstacle(obstacle: &AclObstacle) -> String {
    let AclObstacle { acl, topics, topic_count } = obstacle;
    let names = match topics.len() {
        0 => String::new(),
        named if named < *topic_count => format!(", such as {}", topics.join(", ")),
        _ => format!(": {}", topics.join(", ")),
    };
    let count = counted(*topic_count, "local topic");
    format!("Obstacle: the ACL '{acl}' would change the rights to {count}{names}")
}

pub(super) fn describe_capacity(capacity: &Capacity) -> String {
    let verdict = if capacity.fits == Some(true) { "It fits" } else { "It does not fit" };
    match (capacity.needed_bytes.map(format_bytes), capacity.free_bytes.map(format_bytes)) {
        (Some(needed), Some(free)) => {
            format!("{verdict}: all replicas need {needed}, and there is room for {free}.")
        }
        (Some(needed), None) => format!("All replicas need {needed}. The free space is unknown."),
        (None, _) => "Whether it fits is unknown: the source shows sizes only to a user with \
                      Describe on the cluster, and not those of tiered topics."
            .to_owned(),
    }
}
