//! Reads the settings that the metadata stores. No other code interprets their text.
//!
//! Earlier releases stored values that they could not read, and misread others. Such a value never
//! stops anything, and has a [`Remark`] for the log, the descriptions and `doctor`.

use std::collections::BTreeMap;
use std::fmt;

use crate::definition::{Definition, Scope, Standing};
use crate::error::SettingError;
use crate::settings::definition_of;
use crate::table::lookup;
use crate::value::Value;
use crate::values::FromValue;

/// The key that lets a replica outside the ISR lead.
pub const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// Keys that accept a dynamic value, as in Kafka, but that a start needs before it has one.
const READ_BEFORE_METADATA: [&str; 2] = ["config.providers", "num.recovery.threads.per.data.dir"];

/// What a set of stored settings belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Holder {
    /// All brokers.
    Cluster,
    /// One broker.
    Broker,
    /// A topic.
    Topic,
    /// A group.
    Group,
    /// A client metrics subscription.
    ClientMetrics,
}

/// Why a stored value does not do what its text suggests.
#[derive(Debug)]
#[non_exhaustive]
pub enum Remark {
    /// It is not a value of its key.
    Unreadable(SettingError),
    /// Earlier releases ignored it, and it can lose records, so it waits until it is set again.
    Held,
    /// It is set for one broker, but counts only for a topic or the cluster.
    NotPerBroker,
    /// Ottla does not act on its key, for this reason.
    NoEffect(&'static str),
    /// A broker reads its key only when it starts.
    NeedsRestart,
}

impl Remark {
    /// Whether the next layer applies in place of the value.
    #[must_use]
    pub fn is_inactive(&self) -> bool {
        matches!(self, Self::Unreadable(_) | Self::Held | Self::NotPerBroker)
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable(error) => write!(f, "is inactive: {error}"),
            Self::Held => f.write_str(
                "is inactive until it is set again: earlier releases ignored this spelling, and \
                 unclean elections can lose records",
            ),
            Self::NotPerBroker => {
                f.write_str("is inactive: it counts only for a topic or for all brokers")
            }
            Self::NoEffect(reason) => {
                let reason = reason.trim_start_matches("no effect; ").trim_end_matches('.');
                write!(f, "has no effect in Ottla: {reason}")
            }
            Self::NeedsRestart => f.write_str("is read only when a broker starts"),
        }
    }
}

impl Definition {
    /// Like [`Self::parse_as`], for a dynamic value. A throttle may also be a decimal number, which
    /// has always worked.
    ///
    /// # Errors
    /// [`SettingError::Invalid`] when the text is not of the key's type or breaks its rule.
    #[doc(hidden)]
    pub fn parse_stored(&self, key: &str, text: &str) -> Result<Value, SettingError> {
        self.parse_as(key, text).or_else(|error| match text.trim().parse::<f64>() {
            #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
            Ok(rate) if self.scope == Scope::DynamicBroker && rate >= 0.0 => {
                Ok(Value::Long(rate.ceil() as i64))
            }
            _ => Err(error),
        })
    }
}

impl Holder {
    /// The definition of a key that may be stored here.
    #[must_use]
    pub fn definition(self, key: &str) -> Option<&'static Definition> {
        match self {
            Self::Cluster | Self::Broker => definition_of(key)
                .map(|(_, definition)| definition)
                .or_else(|| lookup(Scope::DynamicBroker, key)),
            Self::Topic => lookup(Scope::Topic, key),
            Self::Group => lookup(Scope::Group, key),
            Self::ClientMetrics => lookup(Scope::ClientMetrics, key),
        }
    }

    /// The value of `key` among the `stored` settings, unless it is absent or inactive.
    #[must_use]
    pub fn value<T: FromValue>(self, stored: &BTreeMap<String, String>, key: &str) -> Option<T> {
        let (text, definition) = (stored.get(key)?, self.definition(key)?);
        let value = definition.parse_stored(key, text).ok()?;
        let remark = self.remark_on_valid(definition, text, &value);
        T::from_value(value).filter(|_| !remark.is_some_and(|it| it.is_inactive()))
    }

    /// Whether `key`, which is off by default and inherits nothing, is on.
    #[must_use]
    pub fn is_on(self, stored: &BTreeMap<String, String>, key: &str) -> bool {
        self.value(stored, key) == Some(true)
    }

    /// The text to store when `key` is set to `text`: never one that is [`Remark::Held`].
    #[must_use]
    pub fn text_to_store(self, key: &str, text: &str) -> String {
        let is_held = self.definition(key).is_some_and(|definition| {
            definition.parse_stored(key, text).is_ok_and(|value| is_held(definition, text, &value))
        });
        if is_held { "true" } else { text }.to_owned()
    }

    /// What an operator should know about `key` being stored as `text`, if anything.
    #[must_use]
    pub fn remark(self, key: &str, text: &str) -> Option<Remark> {
        let Some(definition) = self.definition(key) else {
            // The brokers keep notes of their own among the settings of a group.
            return (self != Self::Group).then_some(Remark::NoEffect("the key is unknown"));
        };
        let listener = definition_of(key).and_then(|(listener, _)| listener);
        match definition.parse_stored(key, text) {
            Ok(_) if listener.is_some_and(|name| name != name.to_ascii_lowercase()) => {
                Some(Remark::NoEffect("a listener's name is written in lower case here"))
            }
            Ok(_) if listener.is_some() && definition.name.starts_with("log.") => {
                Some(Remark::NoEffect("a listener has no such setting"))
            }
            Ok(value) => self.remark_on_valid(definition, text, &value),
            Err(error) => Some(Remark::Unreadable(error)),
        }
    }

    fn remark_on_valid(self, definition: &Definition, text: &str, value: &Value) -> Option<Remark> {
        let is_unclean = definition.name == UNCLEAN_ELECTION;
        Some(match definition.standing {
            Standing::Noted(reason) | Standing::Old(reason) => Remark::NoEffect(reason),
            _ if is_unclean && self == Self::Broker => Remark::NotPerBroker,
            _ if is_held(definition, text, value) => Remark::Held,
            _ if READ_BEFORE_METADATA.contains(&definition.name) => {
                Remark::NoEffect("only a value in the static settings counts")
            }
            _ if definition.scope == Scope::Broker && !definition.applies_while_running() => {
                Remark::NeedsRestart
            }
            _ => return None,
        })
    }
}

/// Whether `text` allows unclean elections in a spelling that releases up to 0.3.0 ignored.
fn is_held(definition: &Definition, text: &str, value: &Value) -> bool {
    definition.name == UNCLEAN_ELECTION && *value == Value::Boolean(true) && text.trim() != "true"
}

/// The items of a stored list. Unlike [`Holder::value`], this does not allocate.
pub fn stored_items<'a>(
    stored: &'a BTreeMap<String, String>,
    key: &str,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let items = stored.get(key).into_iter().flat_map(|text| text.split(','));
    items.map(str::trim).filter(|item| !item.is_empty())
}

/// Runs `check` on the `wanted` settings, which replace `existing`, so that no stored value blocks
/// the change of another key: a fault that `existing` has too is passed over.
///
/// Returns `None` if such a fault keeps `check` from finishing.
///
/// # Errors
/// The first fault that the change brings.
pub fn check_change<T>(
    wanted: &BTreeMap<String, String>,
    existing: &BTreeMap<String, String>,
    check: impl Fn(&BTreeMap<String, String>) -> Result<T, SettingError>,
) -> Result<Option<T>, SettingError> {
    let (mut wanted, mut existing) = (wanted.clone(), existing.clone());
    loop {
        let error = match check(&wanted) {
            Ok(result) => return Ok(Some(result)),
            Err(error) => error,
        };
        let is_unchanged = error.key().is_some_and(|key| wanted.get(key) == existing.get(key));
        let is_own_fault = !matches!(error, SettingError::Conflict { .. });
        let is_old = |old: SettingError| old.to_string() == error.to_string();
        if !is_unchanged
            || existing.is_empty()
            || !is_own_fault && !check(&existing).is_err_and(is_old)
        {
            return Err(error);
        }
        let key = error.key().unwrap_or_default();
        if wanted.remove(key).and(existing.remove(key)).is_none() {
            return if is_own_fault { Err(error) } else { Ok(None) };
        }
    }
}

#[cfg(test)]
#[path = "stored_tests.rs"]
mod tests;
