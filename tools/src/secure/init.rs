//! `ottla init --secure`: writes everything that one secure broker and its first client need.

use std::net::IpAddr;
use std::path::Path;

use ottla_tls::TlsSettings;
use ottla_wire::base::host_and_port;
use serde_json::json;

use super::secrets::create_private_dir;
use super::{NODE_KEYSTORE, Secrets, check_host, common_settings};
use crate::kit::client_files::{properties_text, replace_private, write_private};
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, absolute};

/// The definition of `ottla init`.
pub const TOOL: Tool = Tool {
    name: "init",
    about: "Create the certificates, settings and client files of a secure broker",
    actions: &[Action::local("")],
    spec,
    run,
};

const SETTINGS: &str = "server.properties";
const HTTP_URL: &str = "https://127.0.0.1:8081";

fn spec() -> Spec {
    Spec::joptsimple()
        .example("--secure")
        .examples(&["/etc/ottla --secure --host kafka.example.org", "/etc/ottla --renew"])
        .positional("directory", "DIRECTORY")
        .flag("secure", "Set up TLS, a first administrator with SCRAM, and the authorizer.")
        .flag("renew", "Issue a new certificate for the broker; a running one reloads it.")
        .value("directory", Kind::File, "dir", "Where the files go.")
        .default("secure")
        .value(
            "host",
            Kind::Text,
            "name",
            "A name or address of the broker; can be repeated. The first is advertised. \
             Default: this machine's name.",
        )
        .value("port", Kind::Integer, "port", "The port for clients.")
        .default("9092")
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require_one(&["secure", "renew"])?;
    let dir = Path::new(given.value("directory")?.unwrap_or_default());
    let hosts: Vec<String> = given.values("host").into_iter().map(str::to_owned).collect();
    hosts.iter().try_for_each(|host| check_host(host))?;
    if given.has("renew") { renew(dir, hosts, given, out) } else { create(dir, hosts, given, out) }
}

fn create(
    dir: &Path,
    mut hosts: Vec<String>,
    given: &ParsedArgs,
    out: &mut Out,
) -> Result<(), Stop> {
    let port = given.number::<u16>("port")?.filter(|port| *port > 0);
    let port = port.ok_or_else(|| given.usage("--port must be from 1 to 65535"))?;
    if absolute(dir).to_str().is_none_or(|path| path.contains([',', '\n'])) {
        return Err(given.usage("a setting cannot hold the path of this directory: name another"));
    }
    let advertised = hosts.first().map(|host| host_and_port(host, port));
    if hosts.is_empty() {
        hosts.push(rustix::system::uname().nodename().to_string_lossy().into_owned());
    }
    let bootstrap = advertised.clone().unwrap_or_else(|| host_and_port("localhost", port));
    let secrets = Secrets::create(dir, &bootstrap)?;
    write_private(&secrets.path(NODE_KEYSTORE), &secrets.issue_node(&hosts)?)?;
    create_private_dir(&secrets.path("data"))?;

    let path = |name: &str| secrets.path(name).display().to_string();
    // A broker that can only be addressed on loopback has no reason to listen anywhere else.
    let listener = match &hosts[..] {
        [host] if host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) => bootstrap.clone(),
        _ => format!(":{port}"),
    };
    let mut settings =
        vec![("log.dirs", path("data")), ("listeners", format!("SASL_SSL://{listener}"))];
    settings.extend(advertised.map(|it| ("advertised.listeners", format!("SASL_SSL://{it}"))));
    settings.extend(common_settings(path));
    settings.push(("ottla.http.listener", HTTP_URL.to_owned()));
    settings.push(("ottla.http.listener.required", "false".to_owned()));
    let pairs: Vec<_> = settings.iter().map(|(key, value)| (*key, value.as_str())).collect();
    write_private(&secrets.path(SETTINGS), &properties_text(&pairs))?;

    let shown = |name: &str| dir.join(name).display().to_string();
    let (server, admin, conf) = (shown(SETTINGS), shown("admin.properties"), shown("admin.conf"));
    let text = format!(
        "Created a CA, the broker's certificate and the super user admin in {}.\n\
         Start the broker:     ottla start {server}\n\
         Connect with Ottla:   ottla topics --list --command-config {admin}\n\
         Connect with Java:    the same file\n\
         Connect with kcat:    kcat -F {conf} -L\n\
         Open the console:     {HTTP_URL}, as admin with the password in those files\n\
         Add a user:           ottla users add alice --produce orders --command-config {admin}",
        dir.display()
    );
    let result = json!({
        "bootstrapServer": bootstrap, "serverProperties": server, "commandConfig": admin,
        "librdkafkaConfig": conf
    });
    given.report(&result, &text, out)
}

/// Replaces the broker's key store with one that has the old host names and `hosts`.
fn renew(
    dir: &Path,
    mut hosts: Vec<String>,
    given: &ParsedArgs,
    out: &mut Out,
) -> Result<(), Stop> {
    let secrets = Secrets::open(dir)?;
    let path = secrets.path(NODE_KEYSTORE);
    let location = path.display().to_string();
    let settings = TlsSettings::collect(|key| {
        (key == "ssl.keystore.location").then(|| (key.to_owned(), location.as_str()))
    });
    let old = settings.read_files().and_then(|it| it.decode());
    let old = old.map_err(|error| Stop::error(error.reason))?;
    hosts.extend(old.certificate().into_iter().flat_map(|it| it.alternative_names()));
    replace_private(&path, &secrets.issue_node(&hosts)?)?;
    let text = format!("Renewed {location}. A running broker reloads it within seconds.");
    given.report(&json!({"keystore": location}), &text, out)
}
