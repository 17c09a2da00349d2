//! Chooses the cluster that a command connects to. The first of these that has an address wins:
//!
//! 1. `--bootstrap-server`, the positional argument that stands for it, `--bootstrap-controller`
//!    or `--zookeeper`
//! 2. `bootstrap.servers` in a `key=value` argument
//! 3. `--context`
//! 4. `bootstrap.servers` in a file on the command line
//! 5. the current context
//! 6. `localhost:9092`, for `ottla NAME` only

use std::time::Duration;

use ottla_client::{Admin, ClientConfig};

use super::contexts::{self, Context, DEFAULT_ADDRESS};
use super::native::Origin;
use super::{ParsedArgs, Properties, Stop, check_address};

const OPTION: &str = "bootstrap-server";
/// How long brokers may take to name their cluster.
const CLUSTER_ID_TIMEOUT: Duration = Duration::from_secs(10);

/// Where a cluster's address came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// An option or a `key=value` argument.
    Argument,
    /// The named or the current context.
    Context,
    /// A client file.
    File,
    /// Nowhere: it is the default address.
    Default,
}

/// The cluster that a command connects to.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The bootstrap servers.
    pub bootstrap: String,
    /// Where they came from.
    pub source: Source,
    /// The context in use, with its name.
    pub context: Option<(String, Context)>,
    /// The client settings of the context, overridden by those of the command line.
    pub settings: Properties,
}

impl Cluster {
    /// Resolves `--bootstrap-server`, `--context` and the settings of `--command-config`.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or the context does not exist.
    pub fn resolve(
        address: Option<&str>,
        context: Option<&str>,
        file: Properties,
    ) -> Result<Self, Stop> {
        Self::choose(address, context, file, contexts::resolve)
    }

    /// Ranks the sources. `find_context` returns the named context, or else the current one.
    ///
    /// # Errors
    /// Fails as `resolve` does.
    pub fn choose(
        address: Option<&str>,
        named: Option<&str>,
        file: Properties,
        find_context: impl FnOnce(Option<&str>) -> Result<Option<(String, Context)>, String>,
    ) -> Result<Self, Stop> {
        let in_file = file.get("bootstrap.servers");
        // The current context's login must not go to a cluster that was addressed in another way.
        let context = match named.is_some() || address.or(in_file).is_none() {
            true => find_context(named).map_err(Stop::error)?,
            false => None,
        };
        let (bootstrap, source) = match (address, &context, in_file) {
            (Some(address), ..) => (address, Source::Argument),
            (_, Some((_, context)), _) => (context.bootstrap_server.as_str(), Source::Context),
            (.., Some(address)) => (address, Source::File),
            _ => (DEFAULT_ADDRESS, Source::Default),
        };
        let bootstrap = bootstrap.to_owned();
        let mut settings =
            context.as_ref().map(|(_, it)| it.properties()).transpose()?.unwrap_or_default();
        settings.extend(file);
        Ok(Self { bootstrap, source, context, settings })
    }

    /// Builds the configuration of a client for this cluster.
    ///
    /// # Errors
    /// Fails if a setting is invalid.
    pub fn client(&self) -> Result<ClientConfig, Stop> {
        client_config(&self.bootstrap, &self.settings)
    }
}

pub(super) fn client_config(bootstrap: &str, settings: &Properties) -> Result<ClientConfig, Stop> {
    let mut config = ClientConfig::new(bootstrap);
    settings.client(&mut config)?;
    Ok(config)
}

/// Asks the brokers for the id of their cluster.
///
/// # Errors
/// Says why there is no response.
pub async fn cluster_id(mut config: ClientConfig) -> Result<String, String> {
    config.api_timeout = CLUSTER_ID_TIMEOUT;
    let admin = Admin::start(config).map_err(|error| error.to_string())?;
    let cluster = admin.describe_cluster().await.map_err(|error| error.to_string())?;
    Ok(cluster.cluster_id.to_string())
}

/// Sets `--bootstrap-server` if it is missing, and loads the settings of the context in use.
pub(super) fn fill(given: &mut ParsedArgs) -> Result<(), Stop> {
    fill_with(given, contexts::resolve)
}

fn fill_with(
    given: &mut ParsedArgs,
    resolve: impl FnOnce(Option<&str>) -> Result<Option<(String, Context)>, String>,
) -> Result<(), Stop> {
    if given.spec.position(OPTION).is_none() {
        return Ok(());
    }
    let named = given.value("context")?.map(str::to_owned);
    let is_positional = given.spec.positional_address && !given.positional.is_empty();
    let is_addressed =
        is_positional || given.has(OPTION) || given.uses_controllers() || given.has("zookeeper");
    if named.is_none() && is_addressed {
        return Ok(());
    }
    let context = resolve(named.as_deref()).map_err(Stop::error)?;
    if context.is_none() && !given.is_native() {
        // Invoked by a Kafka script name and without a context: use no default address. As with
        // Kafka's tools, the command decides whether it needs `--bootstrap-server`.
        return Ok(());
    }
    let inline = given.inline_properties();
    let address = inline.get("bootstrap.servers");
    let file = given.file_properties()?;
    let cluster = Cluster::choose(address, named.as_deref(), file, |_| Ok(context))?;
    given.context = cluster.settings;
    if is_addressed {
        return Ok(());
    }
    given.origin = match (cluster.source, cluster.context) {
        (Source::Context, Some((name, _))) => Origin::Context(name),
        (Source::Default, _) => Origin::Fallback,
        _ => Origin::CommandLine,
    };
    if named.is_none() && given.origin != Origin::CommandLine {
        reject_stray_address(given)?;
    }
    given.add(OPTION, &cluster.bootstrap);
    Ok(())
}

impl ParsedArgs {
    /// Whether nothing names a cluster, so that the default address is used.
    pub(crate) fn has_default_address(&self) -> bool {
        self.origin == Origin::Fallback
    }
}

/// Fails if a positional argument that the command would ignore looks like `host:port`. The user
/// then meant that cluster, so falling back to the current context or the default address would be
/// wrong.
fn reject_stray_address(given: &ParsedArgs) -> Result<(), Stop> {
    let mut stray = given.positional.iter().skip(given.spec.max_positionals);
    match stray.find(|word| check_address(word).is_ok()) {
        Some(word) => Err(given.usage(&format!(
            "unexpected argument '{word}': give an address with --{OPTION}, and each setting with \
             its own option"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
#[path = "address_tests.rs"]
mod tests;
