//! Parses the log filters of `ottla.log.level` and RUST_LOG.

/// A description of the valid values, for error messages.
pub(crate) const ALLOWED: &str = "error, warn, info, debug, trace or off, or a list with \
     per-module levels, such as info,ottla::group=debug";

/// Normalizes a level name, ignoring case. Accepts the spellings of Kafka and other tools.
#[must_use]
pub fn log_level(word: &str) -> Option<&'static str> {
    match word.trim().to_ascii_lowercase().as_str() {
        "error" | "fatal" => Some("error"),
        "warn" | "warning" => Some("warn"),
        "info" => Some("info"),
        "debug" => Some("debug"),
        "trace" => Some("trace"),
        "off" => Some("off"),
        _ => None,
    }
}

/// Converts a log level setting to a `tracing` filter.
///
/// A level without a module name does not enable the logs of the Raft library (`openraft`), unless
/// it is `trace`. That library logs every step at info, and logs an error when a peer is down,
/// which the broker already reports.
///
/// # Errors
/// Returns the first item of the comma-separated list that is neither a level nor a module name.
pub fn log_filter(text: &str) -> Result<String, &str> {
    let mut items = Vec::new();
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        items.push(match item.rsplit_once('=') {
            // Span and field filters have their own syntax, so pass them through.
            Some((module, _)) if module.contains(['[', '{']) => item.to_owned(),
            Some((module, level)) => {
                format!("{}={}", module.trim(), log_level(level).ok_or(item)?)
            }
            None => match log_level(item) {
                Some(level) => level.to_owned(),
                None if names_module(item) => item.to_owned(),
                None => return Err(item),
            },
        });
    }
    let has_root = items.iter().any(|item| log_level(item).is_some_and(|it| it != "trace"));
    if has_root && !text.contains("openraft") {
        items.push("openraft=off".to_owned());
    }
    if items.is_empty() { Err(text) } else { Ok(items.join(",")) }
}

/// Whether a word is clearly a module name, which enables all of that module's logs.
fn names_module(word: &str) -> bool {
    word.contains("::")
        || word.contains(['[', '_'])
        || ["ottla", "openraft", "actix", "tokio"].iter().any(|name| word.starts_with(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_known_however_they_are_written() {
        for text in ["info", "INFO", " Info "] {
            assert_eq!(log_filter(text).as_deref(), Ok("info,openraft=off"));
        }
        assert_eq!(log_filter("warning").as_deref(), Ok("warn,openraft=off"));
        assert_eq!(log_filter("trace").as_deref(), Ok("trace"));
        let some = "INFO, ottla::group=DEBUG";
        let expected = "info,ottla::group=debug,openraft=off";
        assert_eq!(log_filter(some).as_deref(), Ok(expected));
        assert_eq!(log_filter("info,openraft=debug").as_deref(), Ok("info,openraft=debug"));
        assert_eq!(log_filter("ottla_log").as_deref(), Ok("ottla_log"));
    }

    #[test]
    fn an_invalid_level_is_named() {
        assert_eq!(log_filter("verbose"), Err("verbose"));
        assert_eq!(log_filter("info,loud"), Err("loud"));
        assert_eq!(log_filter("ottla_log=loud"), Err("ottla_log=loud"));
        assert_eq!(log_filter(""), Err(""));
    }
}
