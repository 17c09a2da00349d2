//! Startup notices about keys that Ottla does not act on.

use std::fmt;

use super::misspelling::is_misspelt;
use super::providers::is_provider_key;
use crate::definition::{Scope, Standing};
use crate::settings::{Settings, definition_of};
use crate::table::notes::NO_JAVA;
use crate::table::{self};
use crate::values::{Layer, Values};

const STRAY_LINES: &str = "followed by lines that are not settings, which are ignored and not \
                           shown; to continue a value, end each of its lines with a backslash.";

/// A one-line notice about a setting, for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The key is unknown to Ottla and to every Kafka release.
    Unknown {
        /// The key.
        key: String,
        /// The layer that set the key.
        layer: Layer,
        /// A similar key to suggest.
        like: Option<&'static str>,
    },
    /// Ottla knows the key and does not act on it.
    Noted {
        /// The key.
        key: String,
        /// The explanation of why the key has no effect.
        said: &'static str,
    },
    /// The key exists only in older Kafka releases.
    Old {
        /// The key.
        key: String,
        /// The explanation of why the key has no effect.
        said: &'static str,
    },
    /// All ZooKeeper keys that have no effect, in one notice.
    ZooKeeper {
        /// The keys.
        keys: Vec<String>,
    },
    /// Legacy keys were translated to a current key.
    Replaced {
        /// The legacy keys.
        keys: Vec<String>,
        /// The current key.
        by: String,
        /// The value given to the current key.
        value: String,
    },
    /// Legacy keys are ignored because the current key is set too.
    Overruled {
        /// The legacy keys.
        keys: Vec<String>,
        /// The current key.
        by: String,
    },
    /// A KRaft controller listener is not opened.
    Controller {
        /// The listeners.
        listeners: Vec<String>,
    },
}

impl Notice {
    /// Returns the notice's key if the key has no effect only because Ottla does not need it,
    /// rather than because a feature is missing. Files written for Kafka have many such keys, and
    /// ignoring them loses nothing.
    #[must_use]
    pub fn not_needed(&self) -> Option<&str> {
        match self {
            Self::Noted { key, said } => {
                // The operator may miss the key's effect if its notice says "yet" (a missing
                // feature), or if it names a Java class, which may have enforced a policy.
                let missed = said.contains("yet") || [NO_JAVA, STRAY_LINES].contains(said);
                (!missed).then_some(key)
            }
            _ => None,
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // A popular Kafka container image creates topics from `KAFKA_CREATE_TOPICS`. Ottla does
            // not, so say how to create them.
            Self::Unknown { key, layer: Layer::Environment, .. } if key == "create.topics" => f
                .write_str(
                    "KAFKA_CREATE_TOPICS has no effect; create topics with ottla topics --create",
                ),
            Self::Unknown { key, layer, like } => {
                let place = layer.name();
                write!(f, "setting {key} ({place}): unknown key, it has no effect")?;
                match like {
                    Some(like) => write!(f, "; did you mean {like}?"),
                    None => Ok(()),
                }
            }
            Self::Noted { key, said } => write!(f, "setting {key}: {said}"),
            Self::Old { key, said } => {
                write!(f, "setting {key} (older Kafka releases): {said}")
            }
            Self::ZooKeeper { keys } => write!(
                f,
                "ZooKeeper settings ({}): no effect; Ottla uses only zookeeper.connect and the \
                 session and connection timeouts",
                keys.join(", ")
            ),
            Self::Replaced { keys, by, value } => write!(
                f,
                "setting {} (older Kafka releases): read as {by}={value}; please set {by}",
                keys.join(", ")
            ),
            Self::Overruled { keys, by } => write!(
                f,
                "setting {} (older Kafka releases): no effect, because {by} is set",
                keys.join(", ")
            ),
            Self::Controller { listeners } => write!(
                f,
                "controller listener {}: not opened, because no other node connects to it",
                listeners.join(", ")
            ),
        }
    }
}

/// Removes the lines of a property file that look like parts of a value, as when a PEM key is
/// pasted without backslashes. They would count as unknown keys, whose names are logged.
pub(super) fn remove_stray_lines(pairs: &mut Vec<(String, String)>, notices: &mut Vec<Notice>) {
    let (mut previous, mut follows_secret) = (Some("(start of the file)".to_owned()), false);
    pairs.retain(|(key, value)| {
        let definition = definition_of(key);
        // The padding of base64 reads as a separator.
        let is_bare = value.trim_matches(['=', ' ']).is_empty();
        let is_plain =
            key.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-'));
        let is_suspect = match key.contains('.') {
            true => is_bare && (follows_secret || !is_plain),
            false => is_bare || follows_secret,
        };
        if definition.is_none() && is_suspect && suggest_key(key).is_none() {
            notices.extend(previous.take().map(|key| Notice::Noted { key, said: STRAY_LINES }));
            return false;
        }
        follows_secret = definition.is_some_and(|(_, it)| it.sensitive());
        previous = Some(key.clone());
        true
    });
}

/// Adds a notice for each configured key that Ottla does not act on, and one for all ZooKeeper
/// keys. A misspelt key gets an error instead.
pub(super) fn about_keys(values: &Values, notices: &mut Vec<Notice>) {
    let mut zookeeper = Vec::new();
    for (key, given) in values.fixed() {
        let definition = definition_of(key).map(|(_, definition)| definition);
        let key = key.to_owned();
        match definition.map(|definition| definition.standing) {
            Some(Standing::Honoured | Standing::Translated) => {}
            Some(Standing::Noted(said)) => notices.push(Notice::Noted { key, said }),
            Some(Standing::Old(said)) => notices.push(Notice::Old { key, said }),
            Some(Standing::ZooKeeper) => zookeeper.push(key),
            None if is_provider_key(&key) || is_misspelt(values, &key) => {}
            None if key.starts_with("zookeeper.") => zookeeper.push(key),
            None => {
                let like = suggest_key(&key);
                notices.push(Notice::Unknown { key, layer: given.layer, like });
            }
        }
    }
    if !zookeeper.is_empty() {
        notices.push(Notice::ZooKeeper { keys: zookeeper });
    }
}

/// Adds the notices that depend on the resolved listeners and quorum.
pub(super) fn about_cluster(settings: &Settings, notices: &mut Vec<Notice>) {
    if settings.quorum.is_none() {
        let keys =
            ["controller.quorum.bootstrap.servers", "controller.quorum.voters", "process.roles"];
        let given = keys.into_iter().filter(|key| settings.values().given(key).is_some());
        notices.extend(given.map(|key| Notice::Noted {
            key: key.to_owned(),
            said: "no effect; a standalone broker is its own controller.",
        }));
    }
    let listeners = settings.controller_listeners.clone();
    if !listeners.is_empty() {
        notices.push(Notice::Controller { listeners });
    }
}

/// The key that was probably intended: if `key` is a topic-level key, its broker-level equivalent;
/// otherwise a known key with a similar spelling.
pub(super) fn suggest_key(key: &str) -> Option<&'static str> {
    if let Some(definition) = table::lookup(Scope::Topic, key) {
        return definition.synonyms.first().map(|synonym| synonym.name);
    }
    let known = table::definitions().filter(|definition| {
        matches!(definition.standing, Standing::Honoured | Standing::Noted(_))
    });
    closest(key, known.map(|definition| definition.name))
}

/// Finds the name that `word` is probably a typo of, within an edit distance of two.
#[must_use]
pub fn closest<'a>(word: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let similar = names.into_iter().filter(|name| name.len().abs_diff(word.len()) <= 2);
    let near = similar.map(|name| (strsim::levenshtein(word, name), name)).min()?;
    // A very short word is close to everything, so it gets no suggestion.
    (near.0 <= 2 && near.0 * 2 < word.chars().count()).then_some(near.1)
}
