//! `kafka-storage`: gives new log directories a cluster id, and the cluster its first SCRAM users.
//!
//! A broker initializes empty directories by itself, so this command exists for `--add-scram` and
//! for scripts written for Kafka. It never changes a node that has been formatted or started.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_config::{Settings, Sources};
use ottla_log::storage::{LogDir, Owner, RealDisk, base64_uuid, create_dir_durably, names};
use ottla_sasl::BootstrapUsers;
use uuid::Uuid;

use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool};

/// The definition of `ottla storage`, also run as `kafka-storage`.
pub const TOOL: Tool = Tool {
    name: "storage",
    about: "Set a cluster id and first users before a start",
    actions: &[Action::local("format"), Action::local("random-uuid")],
    spec,
    run,
};

/// Kafka's options that Ottla accepts but does not need, each with the reason.
const UNUSED: [(&str, &str); 3] = [
    ("release-version", "a new cluster starts at the highest feature levels"),
    ("feature", "a new cluster starts at the highest feature levels"),
    ("initial-controllers", "controllers find each other through the controller.quorum settings"),
];

fn spec() -> Spec {
    let format = Spec::argparse4j()
        .value("config", Kind::File, "file", "The broker's property file.")
        .short("c")
        .required()
        .value("cluster-id", Kind::Text, "id", "The cluster id; the same for all nodes.")
        .short("t")
        .required()
        .value(
            "add-scram",
            Kind::Text,
            "credential",
            "A first user, such as 'SCRAM-SHA-512=[name=admin,password=secret]'; repeatable.",
        )
        .short("S")
        .flag("ignore-formatted", "Succeed without a change if the node is already formatted.")
        .short("g")
        .value("release-version", Kind::Text, "version", "Accepted; no effect.")
        .short("r")
        .value("feature", Kind::Text, "name=level", "Accepted; no effect.")
        .short("f")
        .flag("standalone", "Accepted; no effect.")
        .short("s")
        .flag("no-initial-controllers", "Accepted; no effect.")
        .short("N")
        .value("initial-controllers", Kind::Text, "voters", "Accepted; no effect.")
        .short("I");
    Spec::argparse4j()
        .example("random-uuid")
        .command("format", "Initialize log directories; a start does not need this", format)
        .command("random-uuid", "Print a new cluster id", Spec::argparse4j())
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    match given.command() {
        Some(("format", options)) => format(options, out),
        _ => out.line(base64_uuid(random_id())),
    }
}

/// Skips ids whose text begins with a dash, which a command line would parse as an option.
fn random_id() -> Uuid {
    let mut ids = std::iter::repeat_with(Uuid::new_v4);
    ids.find(|id| !base64_uuid(*id).starts_with('-')).unwrap_or_default()
}

fn format(options: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let settings = load_settings(options)?;
    let owner = Owner { node_id: settings.node_id, cluster_id: cluster_id(options, &settings)? };
    let users = first_users(options, &settings)?;
    if let Some(dir) = formatted_dir(&settings, &owner)? {
        let found = format!("Log directory {} is already formatted", dir.display());
        if !options.has("ignore-formatted") {
            return Err(Stop::error(format!("{found}: pass --ignore-formatted to accept that")));
        }
        let unused = if users.is_some() { ", and --add-scram has no effect" } else { "" };
        return out.line(format!("{found}; nothing was changed{unused}."));
    }
    for (option, why) in UNUSED.iter().filter(|(option, _)| options.has(option)) {
        eprintln!("WARN --{option} has no effect: {why}");
    }
    // The users come first: after an interruption, a node that counts as formatted has them.
    let dir = &settings.metadata_log_dir;
    replace_users(dir, users.as_ref())
        .map_err(|error| Stop::error(format!("cannot write to {}: {error}", dir.display())))?;
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let wall_ms = i64::try_from(since_epoch.as_millis()).unwrap_or_default();
    for dir in &settings.log_dirs {
        out.line(format!("Formatting {} for the cluster {}.", dir.display(), owner.cluster_id))?;
        LogDir::format(&RealDisk, dir, &owner, random_id(), wall_ms).map_err(Stop::error)?;
    }
    Ok(())
}

/// Reads the settings as a start would, so that both mean the same directories.
fn load_settings(options: &ParsedArgs) -> Result<Settings, Stop> {
    let variables = std::env::vars_os();
    let variables = variables
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let file = options.value("config")?.map(PathBuf::from);
    let sources = Sources { file, environment: variables.collect(), overrides: Vec::new() };
    Ok(Settings::load(&sources).map_err(Stop::error)?.settings)
}

fn cluster_id(options: &ParsedArgs, settings: &Settings) -> Result<String, Stop> {
    let id = options.value("cluster-id")?.unwrap_or_default();
    if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\') {
        return Err(Stop::error("--cluster-id is invalid: `ottla storage random-uuid` prints one"));
    }
    match &settings.ottla_cluster_id {
        Some(set) if set != id => {
            Err(Stop::error(format!("--cluster-id differs from ottla.cluster.id, which is {set}")))
        }
        _ => Ok(id.to_owned()),
    }
}

fn first_users(options: &ParsedArgs, settings: &Settings) -> Result<Option<BootstrapUsers>, Stop> {
    if !options.has("add-scram") {
        return Ok(None);
    }
    if settings.get("ottla.scram.bootstrap.file").is_some() {
        return Err(Stop::error(
            "--add-scram has no effect while ottla.scram.bootstrap.file is set",
        ));
    }
    let mut users = BootstrapUsers::default();
    for argument in options.values("add-scram") {
        let added = users.add_argument(argument, Uuid::new_v4().as_bytes());
        added.map_err(|why| Stop::error(format!("--add-scram: {why}")))?;
    }
    Ok(Some(users))
}

/// A directory of the node that has an owner or a metadata log, if there is one.
///
/// # Errors
/// A directory cannot be read, or belongs to another cluster.
fn formatted_dir<'a>(settings: &'a Settings, owner: &Owner) -> Result<Option<&'a Path>, Stop> {
    let mut formatted = None;
    for dir in settings.log_dirs.iter().chain([&settings.metadata_log_dir]) {
        let meta = LogDir::peek(&RealDisk, dir).map_err(Stop::error)?;
        if let Some(other) = meta.as_ref().filter(|meta| meta.cluster_id != owner.cluster_id) {
            return Err(Stop::error(format!(
                "Invalid cluster.id in {}: it is already formatted for the cluster {}, not {}",
                dir.display(),
                other.cluster_id,
                owner.cluster_id
            )));
        }
        if meta.is_some() || dir.join(names::METADATA_LOG_DIR).exists() {
            formatted.get_or_insert(dir.as_path());
        }
    }
    Ok(formatted)
}

/// Durably writes the users to a new file that only its owner can read.
fn replace_users(dir: &Path, users: Option<&BootstrapUsers>) -> io::Result<()> {
    let path = dir.join(BootstrapUsers::FILE_NAME);
    if path.exists() {
        fs::remove_file(&path)?;
    }
    let Some(users) = users else { return Ok(()) };
    create_dir_durably(&RealDisk, dir)?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(users.to_text().as_bytes())?;
    file.sync_all()?;
    File::open(dir)?.sync_all()
}
