//! Maps the logger names that the manual documents to the Rust modules that write the log lines.
//!
//! Logger names appear in users' settings and scripts, so they must stay the same when code moves
//! between crates.

/// Each logger name with the Rust modules that it stands for; the first matching entry applies. A
/// longer name, such as `LOGGER::x`, resolves only to the entry's first module, with `::x`
/// appended.
const LOGGERS: &[(&str, &[&str])] = &[
    // `tracing` matches a prefix of the text, so `ottla_cli` alone would include `ottla_client`.
    ("ottla::cli", &["ottla_cli::", "ottla_tools"]),
    ("ottla::audit", &["ottla_broker::changes", "ottla_http::guard"]),
    ("ottla::authorizer", &["ottla_broker::access"]),
    (
        "ottla::backup",
        &[
            "ottla_broker::backup",
            "ottla_broker::restore",
            "ottla_broker::topic_recovery",
            "ottla_remote",
        ],
    ),
    ("ottla::balancer", &["ottla_broker::balancer"]),
    ("ottla::broker", &["ottla_broker::broker", "ottla_broker::lifecycle"]),
    ("ottla::cleaner", &["ottla_broker::cleaner", "ottla_log::compaction"]),
    ("ottla::client", &["ottla_client"]),
    ("ottla::connect", &["ottla_connect", "ottla_postgres"]),
    ("ottla::controller", &["ottla_broker::controller", "ottla_metadata", "ottla_cluster"]),
    ("ottla::coordinator", &["ottla_broker::coordinator", "ottla_coordinator::runtime"]),
    ("ottla::group", &["ottla_coordinator::group", "ottla_broker::group"]),
    // Not the whole crate, whose guard writes the audit log.
    (
        "ottla::http",
        &[
            "ottla::http",
            "ottla_http::cluster",
            "ottla_http::oidc",
            "ottla_http::records",
            "ottla_http::server",
        ],
    ),
    ("ottla::metrics", &["ottla_broker::metrics"]),
    ("ottla::mirror", &["ottla_mirror", "ottla_broker::mirror"]),
    ("ottla::network", &["ottla_broker::protocol", "ottla_broker::interbroker"]),
    ("ottla::partition", &["ottla_broker::partition", "ottla_log::partition"]),
    ("ottla::quorum", &["ottla_quorum"]),
    ("ottla::registry", &["ottla_registry"]),
    ("ottla::repair", &["ottla_broker::repair"]),
    ("ottla::replication", &["ottla_broker::replica", "ottla_log::follower", "ottla_mirror"]),
    ("ottla::requests", &["ottla_broker::requests"]),
    ("ottla::runtime", &["ottla_runtime"]),
    ("ottla::sasl", &["ottla_broker::login", "ottla_sasl"]),
    ("ottla::storage", &["ottla_log::storage", "ottla_broker::storage", "ottla_broker::repair"]),
    ("ottla::tiering", &["ottla_broker::tier"]),
    ("ottla::tls", &["ottla_broker::tls", "ottla_tls"]),
    ("ottla::transaction", &["ottla_coordinator::transaction", "ottla_broker::transaction"]),
    ("ottla::zookeeper", &["ottla_bridge", "ottla_broker::zookeeper", "ottla_zookeeper"]),
];

/// Replaces the logger names in a comma-separated list of `tracing` directives with the module
/// paths that they stand for.
pub(super) fn resolve(directives: &str) -> String {
    // Two logger names can resolve to the same module, and `tracing` then applies the later
    // directive. Sort the more specific name last so that it wins.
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
            "" => modules.to_vec(),
            _ if below.starts_with("::") => vec![modules[0].trim_end_matches(':')],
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
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    #[test]
    fn logger_names_reach_their_modules() {
        assert_eq!(resolve("info,ottla::quorum=debug"), "info,ottla_quorum=debug");
        assert_eq!(resolve("ottla::storage::segment"), "ottla_log::storage::segment");
        assert_eq!(resolve("ottla_log=off,ottla::tlsx=warn"), "ottla_log=off,ottla::tlsx=warn");
        assert_eq!(resolve("ottla::cli::server=off"), "ottla_cli::server=off");
        let nested = resolve("ottla::client::app=trace,ottla::client=warn");
        assert_eq!(nested, "ottla_client=warn,ottla_client::app=trace");
    }

    #[test]
    fn the_level_of_the_commands_does_not_apply_to_the_client() {
        let filter: Targets = resolve("info,ottla::cli=off").parse().unwrap();
        assert!(!filter.would_enable("ottla_cli::server::start", &Level::WARN));
        assert!(filter.would_enable("ottla_client::app", &Level::WARN));
    }

    #[test]
    fn every_logger_can_be_set_at_run_time() {
        for (logger, _) in LOGGERS {
            assert!(DOCUMENTED.contains(&logger.replace("::", ".").as_str()), "{logger}");
        }
    }

    #[test]
    fn no_documented_logger_is_left_unresolved() {
        for logger in DOCUMENTED {
            let modules = resolve(&logger.replace('.', "::"));
            assert!(!logger.contains('.') || modules.contains("ottla_"), "{logger}");
        }
    }
}
