//! `ottla users add`: creates a SCRAM user with a random password, its ACLs and its client files.

use std::fs;
use std::path::{Path, PathBuf};

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_metadata::acl::{Acl, Operation, PatternType, Permission, ResourceKind};
use ottla_sasl::{ITERATIONS, ScramMechanism};
use serde_json::json;

use crate::kafka::acls::create_acls;
use crate::kit::client_files::{ClientFiles, new_password, write_private};
use crate::kit::{
    Kind, Out, ParsedArgs, Properties, Spec, Stop, Tool, absolute, block_on, check_address,
};

/// The definition of `ottla users`.
pub const TOOL: Tool =
    Tool { name: "users", about: "Create a user with its rights and its client files", spec, run };

fn spec() -> Spec {
    let topic = "A topic that the user may";
    Spec::joptsimple()
        .example("add alice --produce orders --consume orders")
        .examples(&["add billing --consume 'orders-*' --group billing"])
        .verbs(&["add"], "user")
        .bootstrap()
        .command_config()
        .flag("add", "Create the user.")
        .value("user", Kind::Text, "name", "The user's name.")
        .value("produce", Kind::Text, "topic", format!("{topic} create and write; repeatable."))
        .more("A final * makes the name a prefix, here and in the next two options.")
        .value("consume", Kind::Text, "topic", format!("{topic} read; repeatable."))
        .value("group", Kind::Text, "name", "A group for --consume; repeatable.")
        .default("*")
        .value("directory", Kind::File, "dir", "Where the client files go.")
        .default(".")
        .value(
            "listener",
            Kind::Text,
            "SASL_SSL://host:port",
            "Where the user connects. Default: where this command does.",
        )
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["add", "user"])?;
    let user = given.value("user")?.unwrap_or_default();
    // The name becomes a file name. Clients that have not logged in are called ANONYMOUS.
    let is_plain = user.chars().all(|it| it.is_ascii_alphanumeric() || "._-@".contains(it));
    if !is_plain || !user.starts_with(char::is_alphanumeric) || user == "ANONYMOUS" {
        return Err(given.usage("a user's name has letters, digits and ._-@, and is not ANONYMOUS"));
    }
    let (acls, own) = (acls(given, user)?, given.properties()?);
    let (protocol, bootstrap) = listener(given, &own)?;
    let dir = Path::new(given.value("directory")?.unwrap_or_default());
    let trust = Trust::of(&own, &dir.join(format!("{user}.ca.crt")));
    let named = own.get("sasl.mechanism").or_else(|| own.get("sasl.mechanisms"));
    let files = ClientFiles {
        bootstrap: &bootstrap,
        protocol: &protocol,
        mechanism: named.and_then(ScramMechanism::from_name).unwrap_or(ScramMechanism::Sha512),
        user,
        password: &new_password(),
        java_trust: &trust.java,
        ca_path: trust.ca_path.as_deref(),
    };
    let [java, librdkafka] = block_on(async {
        let admin = given.admin()?;
        reject_existing(&admin, &files, dir).await?;
        create(&admin, &files, &trust, &acls, dir).await
    })?;
    let rights = acls.iter().map(|acl| {
        let prefix = if acl.pattern == PatternType::Prefixed { "*" } else { "" };
        format!("{} {} {}{prefix}", acl.operation, acl.kind, acl.name)
    });
    let rights: Vec<String> = rights.collect();
    let text = format!(
        "Created the user {user}{}.\n\
         Rights:               {}\n\
         For Ottla and Java:   {}\n\
         For librdkafka:       {}",
        given.context_suffix(),
        if rights.is_empty() { "none; see ottla acls".to_owned() } else { rights.join(", ") },
        java.display(),
        librdkafka.display()
    );
    let result = json!({
        "user": user, "rights": rights, "commandConfig": java, "librdkafkaConfig": librdkafka
    });
    given.report(&result, &text, out)
}

/// The ACLs that the options ask for. Read and Write include Describe.
fn acls(given: &ParsedArgs, user: &str) -> Result<Vec<Acl>, Stop> {
    if given.has("group") && !given.has("consume") {
        return Err(given.usage("--group needs --consume"));
    }
    let groups = if given.has("consume") { given.values("group") } else { Vec::new() };
    let mut acls = Vec::new();
    for (names, kind, operation) in [
        (given.values("produce"), ResourceKind::Topic, Operation::Write),
        (given.values("produce"), ResourceKind::Topic, Operation::Create),
        (given.values("consume"), ResourceKind::Topic, Operation::Read),
        (groups, ResourceKind::Group, Operation::Read),
    ] {
        acls.extend(names.into_iter().map(|name| {
            let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
            Acl {
                kind,
                name: prefix.unwrap_or(name).to_owned(),
                pattern: prefix.map_or(PatternType::Literal, |_| PatternType::Prefixed),
                principal: format!("User:{user}"),
                host: "*".to_owned(),
                operation,
                permission: Permission::Allow,
            }
        }));
    }
    Ok(acls)
}

/// The security protocol and the bootstrap servers for the user's files.
fn listener(given: &ParsedArgs, own: &Properties) -> Result<(String, String), Stop> {
    let (protocol, bootstrap) = match given.value("listener")? {
        Some(listener) => listener.split_once("://").unwrap_or_default(),
        None => (
            own.get("security.protocol").unwrap_or_default().trim(),
            given.value("bootstrap-server")?.unwrap_or_default(),
        ),
    };
    let protocol = protocol.to_ascii_uppercase();
    let is_valid = bootstrap.split(',').all(|address| check_address(address.trim()).is_ok());
    if !is_valid || !matches!(protocol.as_str(), "SASL_SSL" | "SASL_PLAINTEXT") {
        return Err(given.usage(
            "a user logs in with SASL: connect with the --command-config of an administrator who \
             does too, or name the user's listener with --listener SASL_SSL://host:port",
        ));
    }
    Ok((protocol, bootstrap.to_owned()))
}

/// The authorities that this command trusts, in the forms that the user's clients need. The
/// administrator's own key store is never passed on.
struct Trust {
    java: Vec<(&'static str, String)>,
    ca_path: Option<PathBuf>,
    /// The certificates to write to `ca_path`, if they are in no file yet.
    certificates: Option<String>,
}

impl Trust {
    fn of(own: &Properties, new_path: &Path) -> Self {
        let get = |key: &str| own.get(key).map(str::to_owned);
        let store_type = |name: &str| ("ssl.truststore.type", name.to_owned());
        let certificates = get("ssl.truststore.certificates").or_else(|| get("ssl.ca.pem"));
        if let Some(pem) = certificates.clone() {
            let java = vec![store_type("PEM"), ("ssl.truststore.certificates", pem)];
            return Self { java, ca_path: Some(absolute(new_path)), certificates };
        }
        let path = own.get("ssl.truststore.location").or_else(|| own.get("ssl.ca.location"));
        let Some(path) = path.map(|path| absolute(Path::new(path))) else {
            return Self { java: Vec::new(), ca_path: None, certificates };
        };
        let mut java = vec![("ssl.truststore.location", path.display().to_string())];
        let is_pem = ottla_config::read_text(&path).is_ok_and(|text| text.contains("-----BEGIN"));
        if is_pem {
            java.push(store_type("PEM"));
        } else {
            let keys = ["ssl.truststore.type", "ssl.truststore.password"];
            java.extend(keys.into_iter().filter_map(|key| Some((key, get(key)?))));
        }
        Self { java, ca_path: is_pem.then_some(path), certificates }
    }
}

/// Fails if the command would replace a password or a file that may be in use.
async fn reject_existing(admin: &Admin, files: &ClientFiles<'_>, dir: &Path) -> Result<(), Stop> {
    let user = files.user;
    for found in admin.describe_scram(&[user]).await?.map_err(Stop::error)? {
        match found.credentials {
            Err(refusal) if refusal.error == ResponseError::ResourceNotFound => {}
            Err(refusal) => return Err(Stop::error(refusal)),
            Ok(_) => {
                return Err(Stop::error(format!(
                    "the user {user} exists, so nothing was changed: change its rights with \
                     `ottla acls`, and its password with `ottla configs`"
                )));
            }
        }
    }
    match files.paths(dir).iter().find(|path| path.exists()) {
        None if dir.is_dir() => Ok(()),
        None => Err(Stop::error(format!("{} is not a directory", dir.display()))),
        Some(path) => Err(Stop::error(format!(
            "{} exists, so nothing was changed: remove it, or name another --directory",
            path.display()
        ))),
    }
}

/// Creates the credential last, so that it never exists without its password in a file, and the
/// command can be repeated after any failure before.
async fn create(
    admin: &Admin,
    files: &ClientFiles<'_>,
    trust: &Trust,
    acls: &[Acl],
    dir: &Path,
) -> Result<[PathBuf; 2], Stop> {
    if !acls.is_empty() {
        create_acls(admin, &acls.iter().collect::<Vec<_>>()).await?;
    }
    if let Some((path, pem)) = trust.ca_path.as_ref().zip(trust.certificates.as_ref()) {
        write_private(path, pem)?;
    }
    let paths = files.write(dir)?;
    let (mechanism, iterations) = (files.mechanism.code(), *ITERATIONS.start());
    let created = admin.set_scram(files.user, mechanism, files.password, iterations).await?;
    if let Err(refusal) = created {
        // After a timeout the user may yet be created, and then needs its files.
        if !refusal.error.is_retriable() {
            paths.iter().for_each(|path| drop(fs::remove_file(path)));
        }
        return Err(Stop::error(format!("cannot create the user {}: {refusal}", files.user)));
    }
    Ok(paths)
}
