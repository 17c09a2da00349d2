//! `ottla connect`: manages connectors through Connect's REST API, in a broker or any worker.

mod copy;
mod resources;
pub(super) mod rest;
pub(super) mod server;
pub(super) mod show;
mod snapshot;

use std::path::{Path, PathBuf};

use ottla_connect::{Properties, Submission};
use ottla_tools::kit::printable_lines;
use serde_json::{Value, json};

use self::rest::{Rest, path_of};
use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    pub(crate) server: server::Options,
    /// Do not ask for confirmation
    #[arg(long, global = true)]
    yes: bool,
    /// The output format
    #[arg(long, global = true, value_enum, default_value = "table")]
    output: Output,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the connectors and their states
    List,
    /// Create a connector from a .properties or .json file, or from --set alone
    Create {
        /// The connector's file
        file: Option<PathBuf>,
        #[command(flatten)]
        new: New,
    },
    /// Capture every change of a PostgreSQL database
    Postgres {
        /// postgres://USER@HOST:PORT/DATABASE. Put the password in PGPASSWORD: ps shows a URL
        #[arg(value_name = "URL")]
        database: String,
        /// Only these tables, as TABLE or SCHEMA.TABLE
        #[arg(long, value_delimiter = ',')]
        table: Vec<String>,
        /// Also keep a copy of the tables in this database, with the sink NAME-copy
        #[arg(long, value_name = "URL")]
        copy_to: Option<String>,
        /// Copy despite an obstacle, as in rows or rows:public.orders
        #[arg(long, value_name = "OBSTACLE", value_delimiter = ',', requires = "copy_to")]
        #[arg(value_parser = copy::obstacle_name)]
        ignore: Vec<String>,
        #[command(flatten)]
        new: New,
    },
    /// Show what a connector is doing, why, and its settings
    #[command(aliases = ["describe", "status"])]
    Explain(Named),
    /// Change settings of a connector; an empty value removes one
    Set {
        #[command(flatten)]
        named: Named,
        /// The settings
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = pair)]
        settings: Vec<(String, String)>,
    },
    /// Wait until a connector runs and has finished its snapshot
    Wait(Named),
    /// Compare a PostgreSQL source's tables with their topics, or with a sink's tables
    Verify(copy::Verify),
    /// Pause a connector
    Pause(Named),
    /// Resume a paused or stopped connector
    Resume(Named),
    /// Stop a connector, so that it can be rewound or reset
    Stop(Named),
    /// Restart a connector's tasks
    Restart(Named),
    /// Show where a connector would resume; `ottla rewind` moves a sink
    Offsets {
        #[command(flatten)]
        named: Named,
        /// Delete them, so that the stopped connector starts from the beginning
        #[arg(long)]
        reset: bool,
    },
    /// Delete a connector; its topics and offsets remain
    Delete {
        #[command(flatten)]
        named: Named,
        /// Also delete its offsets, and a source's slot, publications and trigger in PostgreSQL
        #[arg(long)]
        purge: bool,
    },
    /// Read tables of a PostgreSQL source again, while the changes keep flowing
    Snapshot {
        #[command(flatten)]
        named: Named,
        /// TABLE or SCHEMA.TABLE
        #[arg(required = true, value_delimiter = ',')]
        tables: Vec<String>,
    },
    /// List the connector classes, or the settings of one
    Plugins {
        /// A class, such as FileStreamSource
        class: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
struct Named {
    /// The connector's name
    name: String,
}

#[derive(Clone, Debug, clap::Args)]
struct New {
    /// The connector's name [default: that in the file, or the database's]
    #[arg(long)]
    name: Option<String>,
    /// A setting; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Return before the connector runs
    #[arg(long)]
    no_wait: bool,
    /// Only check the settings, and list what the connector would create in a database
    #[arg(long)]
    dry_run: bool,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.into(), value.into())).ok_or("write KEY=VALUE")
}

/// A result as text and as JSON, or why there is none.
type Outcome = Result<(String, Value), String>;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let action = arguments.action.as_ref().unwrap_or(&Action::List);
    let outcome = actix::System::new().block_on(async {
        let mut rest = arguments.server.connect().await?;
        if let Action::Verify(_) = action {
            rest = rest.with_timeout(ottla_connect::Worker::VERIFY_TIMEOUT);
        }
        act(&rest, action).await
    });
    let (text, json) =
        outcome.map_err(|reason| Failure::Connector(printable_lines(&reason).into_owned()))?;
    arguments.output.print(&text, &json)?;
    if matches!(action, Action::Verify(_)) && json["equal"] != true {
        return Err(Failure::Connector("the copy differs, or could not be compared".to_owned()));
    }
    Ok(())
}

async fn act(rest: &Rest, action: &Action) -> Outcome {
    let change = async |method, Named { name }: &Named, route, done| {
        rest.call(method, &path_of(name, route), None).await?;
        Ok((format!("{done} connector {name}.\n"), json!({"name": name})))
    };
    match action {
        Action::List => show::list(rest).await,
        Action::Create { file, new } => {
            let read = |path: &Path| {
                Submission::read(path).map_err(|it| format!("{}: {it}", path.display()))
            };
            create(rest, file.as_deref().map(read).transpose()?.unwrap_or_default(), new).await
        }
        Action::Postgres { database, table, copy_to: Some(url), ignore, new } => {
            let source = postgres(database, table, new.name.as_deref())?;
            copy::create(rest, source, url, ignore, new).await
        }
        Action::Verify(arguments) => copy::verify(rest, arguments).await,
        Action::Postgres { database, table, new, .. } => {
            let properties = postgres(database, table, new.name.as_deref())?;
            create(rest, Submission { properties, ..Submission::default() }, new).await
        }
        Action::Explain(Named { name }) => show::explain(rest, name).await,
        Action::Set { named: Named { name }, settings } => {
            let changes =
                settings.iter().map(|(key, it)| (key, Some(&**it).filter(|it| !it.is_empty())));
            let info =
                rest.call("PATCH", &path_of(name, "/config"), Some(changes.collect())).await?;
            show::warn_of_ignored(&info);
            Ok((format!("Changed connector {name}.\n"), info))
        }
        Action::Wait(Named { name }) => show::wait(rest, name).await,
        Action::Pause(named) => change("PUT", named, "/pause", "Paused").await,
        Action::Resume(named) => change("PUT", named, "/resume", "Resumed").await,
        Action::Stop(named) => change("PUT", named, "/stop", "Stopped").await,
        Action::Restart(named) => {
            change("POST", named, "/restart?includeTasks=true", "Restarted").await
        }
        Action::Offsets { named, reset: true } => {
            change("DELETE", named, "/offsets", "Reset").await
        }
        Action::Offsets { named, .. } => {
            let found = rest.get(&path_of(&named.name, "/offsets")).await?;
            Ok((show::table(&["partition", "offset"], show::items(&found["offsets"])), found))
        }
        Action::Snapshot { named, tables } => snapshot::request(rest, &named.name, tables).await,
        Action::Delete { named, purge: true } => resources::purge(rest, &named.name).await,
        Action::Delete { named, .. } => {
            let config = rest.get(&path_of(&named.name, "/config")).await?;
            let (text, json) = change("DELETE", named, "", "Deleted").await?;
            Ok((text + &slot_advice(&config).unwrap_or_default(), json))
        }
        Action::Plugins { class } => show::plugins(rest, class.as_deref()).await,
    }
}

fn is_postgres(config: &Value) -> bool {
    let class = config["connector.class"].as_str().unwrap_or_default();
    class.trim_end_matches("Connector").ends_with("Postgres")
}

/// A list of regular expressions for names like `TABLE` or `SCHEMA.TABLE`.
fn table_patterns(tables: &[String]) -> String {
    let whole = |it: &String| if it.contains('.') { it.clone() } else { format!("public.{it}") };
    Vec::from_iter(tables.iter().map(|it| regex_lite::escape(&whole(it)))).join(",")
}

fn slot_advice(config: &Value) -> Option<String> {
    if !is_postgres(config) {
        return None;
    }
    let slot = config["slot.name"].as_str().unwrap_or("debezium").replace('\'', "''");
    Some(format!(
        "PostgreSQL keeps its WAL until you run: SELECT pg_drop_replication_slot('{slot}');\n\
         Its publications and its trigger remain too. `delete --purge` would have removed all.\n"
    ))
}

async fn create(rest: &Rest, submission: Submission, new: &New) -> Outcome {
    let Submission { mut properties, create_as, .. } = submission;
    properties
        .extend(new.set.iter().cloned().chain(new.name.clone().map(|it| ("name".into(), it))));
    let name = properties.get("name").ok_or("the connector needs a name: pass --name")?.trim();
    if new.dry_run {
        return resources::plan(rest, &properties).await;
    }
    let advice = resources::warnings(&resources::review_source(rest, &properties).await);
    let body = json!({"name": name, "config": properties, "initial_state": create_as});
    let info = rest.call("POST", "/connectors", Some(body)).await?;
    show::warn_of_ignored(&info);
    if new.no_wait {
        eprint!("{}", printable_lines(&advice));
        return Ok((format!("Created connector {name}.\n"), info));
    }
    eprintln!("Created connector {name}. It continues if you press Ctrl-C.");
    eprint!("{}", printable_lines(&advice));
    show::wait(rest, name).await
}

/// The settings for change events as plain JSON, in topics that are named after the database.
fn postgres(url: &str, tables: &[String], name: Option<&str>) -> Result<Properties, String> {
    let mut settings = ottla_postgres::source_config_from_url(url)?;
    if let Ok(password) = std::env::var("PGPASSWORD") {
        settings.entry("database.password".to_owned()).or_insert(password);
    }
    let name =
        name.map(str::to_owned).or(settings.get("database.dbname").cloned()).unwrap_or_default();
    let prefix = name.replace(|it: char| !it.is_ascii_alphanumeric() && it != '-', "_");
    let slot = format!("ottla_{:.50}", prefix.replace('-', "_").to_lowercase());
    let own = [
        ("name", &*name),
        ("topic.prefix", &prefix),
        ("slot.name", &slot),
        ("publication.name", &slot),
        // Only under `all_tables` does the event trigger publish a table before its first change.
        ("publication.autocreate.mode", if tables.is_empty() { "all_tables" } else { "filtered" }),
        ("skipped.operations", "none"),
        ("decimal.handling.mode", "string"),
        ("time.precision.mode", "isostring"),
        ("interval.handling.mode", "string"),
        ("key.converter", "org.apache.kafka.connect.json.JsonConverter"),
        ("key.converter.schemas.enable", "false"),
        ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
        ("value.converter.schemas.enable", "false"),
    ];
    settings.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
    if !tables.is_empty() {
        settings.insert("table.include.list".to_owned(), table_patterns(tables));
    }
    Ok(settings)
}
