//! What `ottla.log.level` and RUST_LOG may say.

/// What is allowed, in words.
pub(crate) const ALLOWED: &str = "error, warn, info, debug, trace or off, or a list of them with \
                                  modules, as in info,ottla_core::group=debug";

/// The level that a word stands for, as Kafka and others write it, in any case.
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

/// The filter that a text stands for, as `tracing` takes it.
///
/// A level alone is about Ottla: the consensus library tells its every step at info, and as an
/// error that another node is down, of which the broker tells itself.
///
/// # Errors
/// The first word that is no level, nor the name of a module.
pub fn log_filter(text: &str) -> Result<String, &str> {
    let mut items = Vec::new();
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        items.push(match item.rsplit_once('=') {
            // what is about fields has signs of its own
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

/// Whether a word can only be meant as the name of a module, all of whose lines are wanted.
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
        let some = "INFO, ottla_coordinator::group=DEBUG";
        assert_eq!(log_filter(some).as_deref(), Ok("info,ottla_core::group=debug,openraft=off"));
        assert_eq!(log_filter("info,openraft=debug").as_deref(), Ok("info,openraft=debug"));
        assert_eq!(log_filter("ottla_core").as_deref(), Ok("ottla_core"));
    }

    #[test]
    fn a_word_that_is_no_level_is_named() {
        assert_eq!(log_filter("verbose"), Err("verbose"));
        assert_eq!(log_filter("info,loud"), Err("loud"));
        assert_eq!(log_filter("ottla_core=loud"), Err("ottla_core=loud"));
        assert_eq!(log_filter(""), Err(""));
    }
}
