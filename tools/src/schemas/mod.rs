//! `ottla schemas`, and the schemas of `ottla produce` and `ottla consume`.
//!
//! | file | provides |
//! |---|---|
//! | `connection` | which registry a command uses, and schemas from files |
//! | `import` | moving another registry in |
//! | `records`, `writing` | decoding records, and the schemas that encode them |

mod connection;
mod import;
mod records;
mod writing;

use ottla_registry::api::{self, Call};
use ottla_registry::{Format, Registry};
pub(crate) use records::{Decoder, registry_for_reading};
use serde_json::{Value, json};
pub(crate) use writing::{chosen_schemas, encoder_for};

use crate::kit::local_start::await_local_start;
use crate::kit::verbs::list_by_default;
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on};

/// The definition of `ottla schemas`.
pub const TOOL: Tool = Tool {
    name: "schemas",
    about: "Register, check, show and delete schemas",
    actions: &[
        Action::reads("--list"),
        Action::reads("--describe"),
        Action::reads("--check"),
        Action::reads("--config"),
        Action::routine("--register"),
        Action::changes("--config --compatibility", "Set the level to {compatibility}")
            .aimed_at(connection::targets),
        Action::changes("--config --mode", "Set the mode to {mode}").aimed_at(connection::targets),
        Action::changes("--import", "Import the schemas and their settings")
            .previews()
            .aimed_at(connection::targets),
        Action::deletes("--delete", "Delete the subject {subject} {permanent}")
            .aimed_at(connection::targets),
        Action::deletes(
            "--delete --schema-version",
            "Delete version {schema-version} of {subject} {permanent}",
        )
        .aimed_at(connection::targets),
    ],
    spec,
    run,
};

const ACTIONS: &[&str] = &["list", "describe", "register", "check", "delete", "config", "import"];

/// The options that only some actions take.
const OPTIONS: [(&str, &[&str]); 13] = [
    ("file", &["register", "check"]),
    ("type", &["register", "check"]),
    ("reference", &["register", "check"]),
    ("schema-version", &["describe", "check", "delete"]),
    ("id", &["describe"]),
    ("deleted", &["list", "describe"]),
    ("permanent", &["delete"]),
    ("compatibility", &["config"]),
    ("mode", &["config"]),
    ("from", &["import"]),
    ("from-config", &["import"]),
    ("dry-run", &["import"]),
    ("ignore", &["import"]),
];

fn spec() -> Spec {
    Spec::joptsimple()
        .example("register orders-value --file order.avsc")
        .examples(&["list", "describe orders-value", "config orders-value --compatibility FULL"])
        .verbs(ACTIONS, "subject")
        .implicit(list_by_default)
        .flag("list", "List the subjects, or those that start with a name.")
        .flag("describe", "Print a schema.")
        .flag("register", "Add the schema in --file to the subject.")
        .flag("check", "Fail unless the subject would accept the schema in --file.")
        .flag("delete", "Delete the subject, or one version. Records can still be decoded.")
        .flag("config", "Show or set the level and the mode; without a subject, the defaults.")
        .flag("import", "Copy the registry at --from with its ids, and verify it. Repeatable.")
        .value("subject", Kind::Text, "name", "The subject, such as TOPIC-value.")
        .value("file", Kind::File, "path", "A .avsc, .proto or .json file.")
        .value("type", Kind::Text, "avro|protobuf|json", "The format, if the name does not tell.")
        .value("reference", Kind::Text, "name=subject[:version]", "A schema it uses; repeatable.")
        .value("schema-version", Kind::Text, "number", "One version, or latest.")
        .hidden_alias("version")
        .value("id", Kind::Integer, "id", "The schema to print, instead of a subject.")
        .flag("deleted", "Include what is deleted, but not permanently.")
        .flag("permanent", "Erase what is already deleted. Its records become unreadable.")
        .value("compatibility", Kind::Text, "level", "BACKWARD, FORWARD, FULL, NONE or default.")
        .more("The first three also with _TRANSITIVE, which checks all versions.")
        .value("mode", Kind::Text, "mode", "READWRITE, READONLY, IMPORT or default.")
        .value("from", Kind::Text, "url", "The registry to import. It is only read.")
        .value("from-config", Kind::File, "path", "Its login and TLS settings, as a client's.")
        .flag("dry-run", "Only show what an import would change.")
        .ignore(&ottla_registry::migration::OBSTACLES)
        .schema_registry()
        .bootstrap()
        .command_config()
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require_one(ACTIONS)?;
    let action = *ACTIONS.iter().find(|it| given.has(it)).unwrap_or(&"list");
    for (option, _) in OPTIONS.iter().filter(|(_, actions)| !actions.contains(&action)) {
        given.exclude(action, &[option])?;
    }
    given.exclude("id", &["subject", "schema-version"])?;
    given.exclude("import", &["subject"])?;
    if !["list", "config", "import"].contains(&action) && !given.has("id") {
        given.require(&["subject"])?;
    }
    given.output()?;
    let subject = given.value("subject")?.unwrap_or_default();
    let version = given.value("schema-version")?;
    let changes = ["register", "delete", "import"].contains(&action)
        || given.has("compatibility")
        || given.has("mode");
    let access = if changes { connection::Access::Write } else { connection::Access::Read };
    let (value, text) = block_on(async {
        for option in ["schema-registry", "from"] {
            await_local_start(given.value(option)?.unwrap_or_default()).await;
        }
        let command = Command { given, registry: given.registry(access).await?, subject, version };
        match action {
            "list" => command.list().await,
            "describe" => command.describe().await,
            "register" => command.register().await,
            "check" => command.check().await,
            "delete" => command.delete().await,
            "import" => import::run(given, &command.registry).await,
            _ => command.config().await,
        }
    })?;
    given.report(&value, text.trim_end(), out)?;
    let has_failed = value["is_compatible"] == false || value["problems"].get(0).is_some();
    if has_failed { Err(Stop::Exit(1)) } else { Ok(()) }
}

/// The result for `--output`, and as text.
type Outcome = Result<(Value, String), Stop>;

struct Command<'a> {
    given: &'a ParsedArgs,
    registry: Registry,
    subject: &'a str,
    version: Option<&'a str>,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Command<'_> {
    async fn call(&self, call: Call) -> Result<Value, Stop> {
        self.registry.call(call).await.map_err(Stop::error)
    }

    /// The number of the latest version; `None` if the subject does not exist.
    async fn latest(&self) -> Result<Option<i32>, Stop> {
        match self.registry.version(self.subject, None).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(found.map_err(Stop::error)?.version)),
        }
    }

    async fn list(&self) -> Outcome {
        let mut call = api::SCHEMAS.call().with("deleted", self.given.has("deleted"));
        if !self.subject.is_empty() {
            call = call.with("subjectPrefix", self.subject);
        }
        let all = self.call(call).await?;
        let all = all.as_array().map_or(&[][..], Vec::as_slice);
        let width = all.iter().map(|it| text(&it["subject"]).len()).fold(7, usize::max);
        let mut table = format!("{:width$}  TYPE      LATEST-ID  VERSIONS\n", "SUBJECT");
        let mut rows = Vec::new();
        for versions in all.chunk_by(|one, next| one["subject"] == next["subject"]) {
            let latest = &versions[versions.len() - 1];
            let (subject, id) = (text(&latest["subject"]), latest["id"].as_i64().unwrap_or(-1));
            let kind = latest["schemaType"].as_str().unwrap_or("AVRO");
            let numbers: Vec<_> = versions.iter().map(|it| &it["version"]).collect();
            let list = numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            table += &format!("{subject:width$}  {kind:8}  {id:<9}  {list}\n");
            rows.push(json!({"subject": subject, "type": kind, "id": id, "versions": numbers}));
        }
        if rows.is_empty() {
            table = "There are no subjects. Add one with `ottla schemas register`.".to_owned();
        }
        Ok((rows.into(), table))
    }

    async fn describe(&self) -> Outcome {
        let call = match self.given.value("id")? {
            Some(id) => api::BY_ID.call().with("id", id),
            None => api::VERSION.of(self.subject).with("version", self.version.unwrap_or("latest")),
        };
        let found = self.call(call.with("deleted", self.given.has("deleted"))).await?;
        let schema = text(&found["schema"]).to_owned();
        Ok((found, schema))
    }

    fn definition(&self) -> Result<Value, Stop> {
        self.given.require(&["file"])?;
        let format = self.given.value("type")?.map(str::parse::<Format>).transpose();
        let path = self.given.value("file")?.unwrap_or_default();
        let mut definition = connection::read(path, format.map_err(Stop::error)?)?;
        definition.references =
            self.given.values("reference").into_iter().map(connection::reference).collect();
        Ok(json!(definition))
    }

    async fn register(&self) -> Outcome {
        let (subject, body) = (self.subject, self.definition()?);
        let mut found = self.call(api::REGISTER.of(subject).body(body.clone())).await?;
        // Other registries answer with the id alone.
        if found["version"].is_null() {
            found = self.call(api::LOOKUP.of(subject).body(body)).await?;
        }
        let (version, id, place) = (&found["version"], &found["id"], self.given.context_suffix());
        let mut sentence =
            format!("The schema is version {version} of {subject}{place}, with id {id}.");
        if let Ok(Some(latest)) = self.latest().await
            && version.as_i64().is_some_and(|it| it < latest.into())
        {
            sentence +=
                &format!(" It was there already, and version {latest} is still the latest.");
        }
        if let Some(id) = id.as_i64().and_then(|it| i32::try_from(it).ok())
            && found["schemaType"] == "PROTOBUF"
            && self.registry.schema(id).await.is_ok_and(|it| it.has_ambiguous_indexes())
        {
            eprintln!(
                "WARN clients may read a record of a nested message as another type: declare \
                 nested messages before map fields"
            );
        }
        Ok((json!({"subject": subject, "version": version, "id": id}), sentence))
    }

    async fn check(&self) -> Outcome {
        let call = match self.version {
            Some(version) => api::TEST_VERSION.of(self.subject).with("version", version),
            None => api::TEST.of(self.subject),
        };
        let mut verdict = self.call(call.with("verbose", true).body(self.definition()?)).await?;
        // A registry accepts any schema for a misspelt subject, which would disable a check.
        if self.latest().await?.is_none() {
            let subject = self.subject;
            if self.version.is_some() {
                return Err(Stop::error(format!("subject {subject} does not exist")));
            }
            verdict["is_new_subject"] = true.into();
            let sentence = format!(
                "Nothing was compared, because {subject} would be a new subject. To fail in this \
                 case, add --schema-version latest."
            );
            return Ok((verdict, sentence));
        }
        let not = if verdict["is_compatible"] == true { "" } else { "not " };
        let mut lines = format!("The schema is {not}compatible with {}.", self.subject);
        lines.extend(
            verdict["messages"].as_array().into_iter().flatten().flat_map(|it| ["\n  ", text(it)]),
        );
        Ok((verdict, lines))
    }

    async fn delete(&self) -> Outcome {
        let Self { given, subject, .. } = *self;
        let (call, what) = match self.version {
            Some(it) => (
                api::DELETE_VERSION.of(subject).with("version", it),
                format!("version {it} of {subject}"),
            ),
            None => (api::DELETE_SUBJECT.of(subject), format!("the subject {subject}")),
        };
        let what = if given.has("permanent") { what + " permanently" } else { what };
        let deleted = self.call(call.with("permanent", given.has("permanent"))).await?;
        let versions = if deleted.is_array() { deleted } else { json!([deleted]) };
        let sentence = format!("Deleted {what}{}.", given.context_suffix());
        Ok((json!({"subject": subject, "versions": versions}), sentence))
    }

    async fn config(&self) -> Outcome {
        let (levels, modes) = match self.subject {
            "" => (
                [&api::GLOBAL_LEVEL, &api::SET_GLOBAL_LEVEL, &api::RESET_GLOBAL_LEVEL],
                [&api::GLOBAL_MODE, &api::SET_GLOBAL_MODE, &api::RESET_GLOBAL_MODE],
            ),
            _ => (
                [&api::LEVEL, &api::SET_LEVEL, &api::RESET_LEVEL],
                [&api::MODE, &api::SET_MODE, &api::RESET_MODE],
            ),
        };
        let mut settings = [("mode", modes), ("compatibility", levels)];
        // The level cannot change in a read-only mode.
        if self.given.value("mode")?.is_some_and(|it| it.to_uppercase().starts_with("READONLY")) {
            settings.reverse();
        }
        let mut shown = json!({});
        for (name, endpoints) in settings {
            let [get, set, reset] = endpoints.map(|it| it.of(self.subject));
            match self.given.value(name)? {
                Some("default") => match self.registry.call(reset).await {
                    Err(error) if !error.is_not_found() => return Err(Stop::error(error)),
                    _ => {}
                },
                Some(value) => _ = self.call(set.body(json!({name: value}))).await?,
                None => {}
            }
            let now = self.call(get.with("defaultToGlobal", true)).await?;
            shown[name] = now.get("compatibilityLevel").unwrap_or(&now[name]).clone();
        }
        let (level, mode) = (text(&shown["compatibility"]), text(&shown["mode"]));
        let lines = format!("Compatibility: {level}\nMode:          {mode}");
        Ok((shown, lines))
    }
}
