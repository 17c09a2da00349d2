//! Creates and changes a mirror.

use ottla_client::Security;
use ottla_inspect::mirrors::{self, Capacity};
use ottla_metadata::mirror::{
    AdoptAction, AdoptRequest, ClientSettings, DifferenceKind, MirrorOptions, MirrorPlan,
    MirrorRequest, MirrorUpdate, NameFilter,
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
        await_local_start(&options.from).await;
        if given.has("adopt") {
            let action = AdoptAction::Create { dry_run };
            let name = self.name.to_owned();
            return Box::pin(self.adopt(AdoptRequest { name, options, client_settings, action }))
                .await;
        }
        given.exclude("create", &["timeout"])?;
        let request =
            MirrorRequest::Create { name: self.name.to_owned(), options, client_settings, dry_run };
        let plan: MirrorPlan = mirrors::request(admin, &request).await.map_err(explained)?;
        let capacity = Capacity::of(admin, &plan).await;
        let mut lines = describe_plan(&plan);
        lines.push(describe_capacity(&capacity));
        let place = given.context_suffix();
        lines.push(match dry_run {
            true => "Nothing was changed, because of --dry-run.".to_owned(),
            false => format!("Created mirror {name}{place}. See `ottla mirror status {name}`."),
        });
        let has_problem = capacity.fits == Some(false) || plan.skipped.iter().any(|it| it.is_error);
        let mut value = json!(plan);
        value["capacity"] = json!(capacity);
        Ok(Report { value, lines, has_failed: dry_run && has_problem })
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
        self.require_support(&["group", "exclude-group", "acls", "no-acls", "replication-factor"])
            .await?;
        self.apply(update, "Updated").await
    }

    pub(super) async fn set_paused(&self, paused: bool) -> Result<Report, Stop> {
        self.require_support(&["topic"]).await?;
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

    /// Fails if one of `options` is given, which the brokers of an earlier release would ignore.
    pub(super) async fn require_support(&self, options: &[&str]) -> Result<(), Stop> {
        let Some(option) = options.iter().find(|it| self.given.has(it)) else { return Ok(()) };
        match mirrors::describe(&self.admin, self.name).await.map_err(explained)?.differences {
            Some(_) => Ok(()),
            None => Err(Stop::error(format!("upgrade the cluster to use --{option} here"))),
        }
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
    lines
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
