//! A copy of a PostgreSQL database: the settings that keep it faithful, and `ottla connect verify`.

use ottla_connect::{Properties, Submission};
use ottla_tools::kit::printable_lines;
use serde_json::{Value, json};

use super::resources::{review_source, sentences, warnings};
use super::rest::{Rest, path_of};
use super::show::{items, table};
use super::{New, Outcome};

const VALIDATE_SINK: &str = "/connector-plugins/JdbcSinkConnector/config/validate";

/// The kinds of obstacle that the sink reports.
const OBSTACLES: [&str; 3] = ["rows", "columns", "triggers"];

/// What a source needs so that its events describe their tables, and a gap is repaired.
const SOURCE_SETTINGS: [(&str, &str); 10] = [
    ("key.converter.schemas.enable", "true"),
    ("value.converter.schemas.enable", "true"),
    ("column.propagate.source.type", ".*"),
    ("include.unknown.datatypes", "true"),
    ("ottla.lossless.types", "true"),
    ("snapshot.mode", "when_needed"),
    ("ottla.migration.mode", "snapshot"),
    ("ottla.snapshot.truncate", "true"),
    ("topic.creation.default.partitions", "1"),
    ("producer.override.compression.type", "lz4"),
];

/// The settings of a sink that mirrors the tables of `source` in the database at `url`.
fn sink_settings(source: &Properties, url: &str) -> Result<Properties, String> {
    let target = ottla_postgres::source_config_from_url(url)?;
    let place = ["database.hostname", "database.port", "database.dbname"];
    if place.iter().all(|key| source.get(*key) == target.get(*key)) {
        return Err("--copy-to must name another database".to_owned());
    }
    let of_source = |key: &str| source.get(key).map_or("", String::as_str);
    let name = format!("{}-copy", of_source("name"));
    let topics = format!("{}[.].+[.].+", regex_lite::escape(of_source("topic.prefix")));
    let own = [
        ("name", &*name),
        ("connector.class", "io.confluent.connect.jdbc.JdbcSinkConnector"),
        ("connection.url", url),
        ("connection.user", &target["database.user"]),
        ("topics.regex", &topics),
        ("table.name.format", "${source.schema}.${source.table}"),
        ("insert.mode", "upsert"),
        ("pk.mode", "record_key"),
        ("delete.enabled", "true"),
        ("truncate.enabled", "true"),
        ("schema.evolution", "full"),
    ];
    let mut settings = source.clone();
    settings
        .retain(|key, _| key.starts_with("key.converter") || key.starts_with("value.converter"));
    settings.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
    if let (None, Ok(password)) = (target.get("database.password"), std::env::var("PGPASSWORD")) {
        settings.insert("connection.password".to_owned(), password);
    }
    Ok(settings)
}

/// Checks the name of an obstacle, as `--ignore` takes it.
pub(super) fn obstacle_name(text: &str) -> Result<String, String> {
    match OBSTACLES.contains(&text.split_once(':').map_or(text, |(kind, _)| kind)) {
        true => Ok(text.to_owned()),
        false => Err(format!("write KIND or KIND:SCHEMA.TABLE, with {}", OBSTACLES.join(" or "))),
    }
}

/// Has the sink compare the source's tables with those that its database already has, and fails
/// for the obstacles that are not `ignored`.
async fn compare_definitions(
    rest: &Rest,
    source: &Properties,
    mut sink: Properties,
    ignored: &[String],
) -> Result<(), String> {
    let tables = &review_source(rest, source).await["tables"];
    if items(tables).is_empty() {
        return Ok(());
    }
    // A name must not pass for a placeholder.
    sink.insert("ottla.review.tables".to_owned(), tables.to_string().replace('$', "\\u0024"));
    let review = match rest.call("PUT", VALIDATE_SINK, Some(json!(sink))).await {
        Ok(report) => report["review"].clone(),
        Err(reason) => json!({"warnings": [format!("the tables were not compared: {reason}")]}),
    };
    eprint!("{}", printable_lines(&warnings(&review)));
    let mut refusal = String::new();
    for obstacle in items(&review["obstacles"]) {
        let [name, reason] = ["name", "reason"].map(|it| obstacle[it].as_str().unwrap_or_default());
        if !ignored.iter().any(|it| it == name || name.split(':').next() == Some(it)) {
            refusal += &format!("  [{name}] {reason}\n");
        }
    }
    match refusal.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "nothing was created, because of what the copy's database holds:\n{refusal}\
             To copy despite an obstacle, give its [name] or its kind to --ignore."
        )),
    }
}

/// Creates the source, and a sink that writes to `url`.
pub(super) async fn create(
    rest: &Rest,
    mut source: Properties,
    url: &str,
    ignored: &[String],
    new: &New,
) -> Outcome {
    source.extend(SOURCE_SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    source.extend(new.set.iter().cloned());
    ottla_postgres::request_definitions(&mut source);
    let sink = sink_settings(&source, url)?;
    // Neither connector is created unless both are valid.
    let report = rest.call("PUT", VALIDATE_SINK, Some(json!(sink))).await?;
    if let Some(errors) =
        items(&report["configs"]).iter().find_map(|it| joined(&it["value"]["errors"]))
    {
        return Err(format!("--copy-to: {errors}"));
    }
    compare_definitions(rest, &source, sink.clone(), ignored).await?;
    let name = source.get("name").cloned().unwrap_or_default();
    let options = New { name: None, set: Vec::new(), no_wait: true, ..new.clone() };
    let submission = |properties| Submission { properties, ..Submission::default() };
    let (of_source, info) = super::create(rest, submission(source), &options).await?;
    let text = of_source + &super::create(rest, submission(sink), &options).await?.0;
    if new.no_wait || new.dry_run {
        return Ok((text, info));
    }
    eprintln!("{text}They continue if you press Ctrl-C.");
    super::show::wait(rest, &name).await
}

#[derive(Debug, clap::Args)]
pub(super) struct Verify {
    /// The PostgreSQL source
    source: String,
    /// The PostgreSQL sink whose tables to compare with [default: the source's topics]
    sink: Option<String>,
    /// Only these tables, as TABLE or SCHEMA.TABLE
    #[arg(long, value_delimiter = ',')]
    table: Vec<String>,
}

fn joined(list: &Value) -> Option<String> {
    let names = Vec::from_iter(items(list).iter().filter_map(Value::as_str));
    (!names.is_empty()).then(|| names.join(", "))
}

pub(super) async fn verify(rest: &Rest, arguments: &Verify) -> Outcome {
    let body = json!({"sink": arguments.sink, "tables": arguments.table});
    let report = rest.call("POST", &path_of(&arguments.source, "/verify"), Some(body)).await?;
    let tables = items(&report["tables"]);
    let mut text = table(&["table", "copy", "rows", "different", "changing"], tables);
    for table in tables {
        let name = table["table"].as_str().unwrap_or_default();
        text += &sentences(&format!("{name}:"), &table["definition_differences"]);
        for difference in items(&table["differences"]) {
            let [key, kind] = ["key", "kind"].map(|it| difference[it].as_str().unwrap_or_default());
            text += &match joined(&difference["columns"]) {
                Some(columns) => format!("{name}: {key} differs in {columns}\n"),
                None => format!("{name}: {key} is {kind} in the copy\n"),
            };
        }
        text.extend(
            joined(&table["ignored_columns"]).map(|it| format!("{name}: not compared: {it}\n")),
        );
        text.extend(table["problem"].as_str().map(|it| format!("{name}: {it}\n")));
    }
    text.extend(joined(&report["not_copied"]).map(|it| format!("Not copied: {it}\n")));
    if report["equal"] == true {
        let has_notes = tables.iter().any(|it| !items(&it["definition_differences"]).is_empty());
        text += if has_notes { "The rows are equal.\n" } else { "The copy is equal.\n" };
    }
    Ok((text, report))
}
