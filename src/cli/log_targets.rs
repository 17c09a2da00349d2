//! Maps the logger names of the manual to the modules that write their lines.
//!
//! The names appear in settings and scripts, so they stay the same when code moves between crates.

/// A logger name, and the modules that it stands for. The first match applies, and whatever follows
/// the name is appended to the first module.
const LOGGERS: [(&str, &[&str]); 14] = [
    ("ottla::cli", &["ottla::cli", "ottla_tools"]),
    ("ottla_actors::client", &["ottla_client"]),
    ("ottla_actors::controller::consensus", &["ottla_quorum"]),
    (
        "ottla_actors::controller",
        &["ottla_broker::controller", "ottla_broker::lifecycle", "ottla_quorum"],
    ),
    ("ottla_actors::runtime", &["ottla_runtime"]),
    ("ottla_actors", &["ottla_broker", "ottla_client", "ottla_quorum", "ottla_runtime"]),
    ("ottla_core::base", &["ottla_wire::base"]),
    ("ottla_core::client", &["ottla_client::machine"]),
    ("ottla_core::controller", &["ottla_metadata"]),
    ("ottla_core::group", &["ottla_coordinator::group"]),
    ("ottla_core::partition", &["ottla_log::partition"]),
    ("ottla_core::record", &["ottla_wire::record"]),
    ("ottla_core::storage", &["ottla_log::storage"]),
    ("ottla_core", &["ottla_wire", "ottla_coordinator", "ottla_log", "ottla_metadata"]),
];

/// Rewrites a comma-separated list of `tracing` directives so that it names modules.
pub(super) fn resolve(directives: &str) -> String {
    // Two loggers can stand for one module, and then the later directive wins: sort the more
    // specific name behind the less specific one.
    let mut directives: Vec<&str> = directives.split(',').collect();
    if !directives.iter().any(|directive| directive.contains('{')) {
        directives.sort_by_key(|directive| name_of(directive).matches("::").count());
    }
    directives.into_iter().flat_map(resolve_one).collect::<Vec<_>>().join(",")
}

fn name_of(directive: &str) -> &str {
    directive.split(['=', '[']).next().unwrap_or(directive)
}

fn resolve_one(directive: &str) -> Vec<String> {
    let found = LOGGERS.iter().find_map(|(logger, modules)| {
        let below = name_of(directive).strip_prefix(logger)?;
        let modules = match below {
            "" => *modules,
            _ if below.starts_with("::") => &modules[..1],
            _ => return None,
        };
        let rest = &directive[logger.len()..];
        Some(modules.iter().map(|module| format!("{module}{rest}")).collect())
    });
    found.unwrap_or_else(|| vec![directive.to_owned()])
}

#[cfg(test)]
mod tests {
    use ottla_runtime::LOGGERS as DOCUMENTED;

    use super::*;

    #[test]
    fn logger_names_reach_their_modules() {
        assert_eq!(resolve("info,ottla_core::group=debug"), "info,ottla_coordinator::group=debug");
        assert_eq!(resolve("ottla_actors::storage::jobs"), "ottla_broker::storage::jobs");
        assert_eq!(resolve("ottla_core_x=warn,ottla_log=off"), "ottla_core_x=warn,ottla_log=off");
        let nested = resolve("ottla_actors::client=trace,ottla_actors=warn");
        assert!(nested.ends_with("ottla_runtime=warn,ottla_client=trace"), "{nested}");
    }

    #[test]
    fn no_documented_logger_is_left_unresolved() {
        for logger in DOCUMENTED {
            let modules = resolve(&logger.replace('.', "::"));
            assert!(!modules.contains("ottla_core") && !modules.contains("ottla_actors"));
        }
    }
}
