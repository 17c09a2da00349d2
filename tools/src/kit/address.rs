//! Chooses the cluster that a command connects to. The first of these that has an address wins:
//!
//! 1. `--bootstrap-server`, the positional argument that stands for it, or `--zookeeper`
//! 2. `bootstrap.servers` in a `key=value` argument
//! 3. `--context`
//! 4. `bootstrap.servers` in a file on the command line
//! 5. the current context
//! 6. `localhost:9092`, for `ottla NAME` only

use super::contexts::{self, Context, DEFAULT_ADDRESS};
use super::native::Origin;
use super::{ParsedArgs, Properties, Stop, check_address};

const OPTION: &str = "bootstrap-server";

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
    let is_addressed = is_positional
        || given.has(OPTION)
        || given.has("bootstrap-controller")
        || given.has("zookeeper");
    if named.is_none() && is_addressed {
        return Ok(());
    }
    let context = resolve(named.as_deref()).map_err(Stop::error)?;
    if context.is_none() && !given.is_native() {
        // Invoked by a Kafka script name and without a context: use no default address. As with
        // Kafka's tools, the command decides whether it needs `--bootstrap-server`.
        return Ok(());
    }
    if let Some((_, context)) = context.as_ref().filter(|_| named.is_some()) {
        given.context = context.properties()?;
    }
    if is_addressed {
        return Ok(());
    }
    let address_in = |settings: Properties| settings.get("bootstrap.servers").map(str::to_owned);
    let mut explicit = address_in(given.inline_properties());
    if explicit.is_none() && named.is_none() {
        explicit = address_in(given.file_properties()?);
    }
    let (address, origin) = match (explicit, context) {
        (Some(address), _) => (address, Origin::CommandLine),
        (None, Some((name, context))) if named.is_some() => {
            (context.bootstrap_server, Origin::Context(name))
        }
        (None, Some((name, context))) => {
            reject_stray_address(given)?;
            given.context = context.properties()?;
            (context.bootstrap_server, Origin::Context(name))
        }
        (None, None) => {
            reject_stray_address(given)?;
            (DEFAULT_ADDRESS.to_owned(), Origin::Fallback)
        }
    };
    given.add(OPTION, &address);
    given.origin = origin;
    Ok(())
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
