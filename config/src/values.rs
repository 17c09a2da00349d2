//! The configured values of each layer, and the effective value of each key.

use std::collections::BTreeMap;
use std::fmt;

use crate::definition::Definition;
use crate::error::SettingError;
use crate::layers::Source;
use crate::table;
use crate::value::Value;

/// The source of a value. Later variants take precedence, except that `--override` on a broker's
/// command line also beats the dynamic settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Layer {
    /// The built-in default.
    Default,
    /// The property file.
    File,
    /// The environment: `KAFKA_*`, then `OTTLA_*`.
    Environment,
    /// `--override` on the command line.
    Override,
    /// A dynamic cluster-wide default, stored in the metadata log.
    DynamicDefaultBroker,
    /// A dynamic setting of this broker, stored in the metadata log.
    DynamicBroker,
}

impl Layer {
    pub(crate) const ALL: [Self; 6] = [
        Self::Default,
        Self::File,
        Self::Environment,
        Self::Override,
        Self::DynamicDefaultBroker,
        Self::DynamicBroker,
    ];

    /// The name that `ottla config` prints for this layer.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::File => "file",
            Self::Environment => "environment",
            Self::Override => "override",
            Self::DynamicDefaultBroker => "dynamic-default-broker",
            Self::DynamicBroker => "dynamic-broker",
        }
    }
}

/// An explicitly configured value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Given {
    /// The text, as written.
    pub text: String,
    /// The layer that set the value.
    pub layer: Layer,
}

/// All configured values, static and dynamic.
#[derive(Clone, PartialEq, Eq)]
pub struct Values {
    /// The table's defaults, and those that depend on other settings.
    defaults: Source,
    /// The static settings (those read at startup), including the keys derived from them.
    start: Source,
    /// The static settings, sorted by key.
    fixed: BTreeMap<String, Given>,
    /// The broker's command line overrides. They beat dynamic settings, so that an operator on the
    /// host can always undo a change.
    pinned: Source,
    /// Each derived key, with the keys that it is derived from.
    causes: BTreeMap<String, Vec<String>>,
    /// Each static key that a config provider resolved, with its text as written.
    resolved: BTreeMap<String, String>,
    cluster: BTreeMap<String, String>,
    broker: BTreeMap<String, String>,
    /// The dynamic settings that are stored but do not apply, by key and layer.
    pub(crate) inactive: BTreeMap<(String, Layer), String>,
    /// The effective values: all layers merged over the defaults.
    effective: Source,
}

/// Hides passwords, and the values of unknown keys, which may be passwords too.
impl fmt::Debug for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |(key, text)| (key, crate::shown_value(key, text));
        f.debug_map().entries(self.every().map(shown)).finish()
    }
}

impl Default for Values {
    fn default() -> Self {
        Self::of([], Source::default())
    }
}

impl Values {
    /// Merges the configuration layers that are read at startup, later ones taking precedence.
    /// `pinned` holds the command line overrides, which beat all of `layers` and also the dynamic
    /// settings.
    pub(crate) fn of(layers: impl IntoIterator<Item = Source>, pinned: Source) -> Self {
        let start = Source::merge(layers.into_iter().chain([pinned.clone()]));
        let mut values = Self {
            defaults: Source::defaults(),
            start,
            fixed: BTreeMap::new(),
            pinned,
            causes: BTreeMap::new(),
            resolved: BTreeMap::new(),
            cluster: BTreeMap::new(),
            broker: BTreeMap::new(),
            inactive: BTreeMap::new(),
            effective: Source::default(),
        };
        values.merge_layers();
        values
    }

    /// Merges all layers again after one has changed.
    fn merge_layers(&mut self) {
        let given = |(text, layer): (&str, Layer)| Given { text: text.to_owned(), layer };
        self.fixed = self.start.iter().map(|(key, it)| (key.to_owned(), given(it))).collect();
        self.effective = Source::merge([
            self.defaults.clone(),
            self.start.clone(),
            Source::new(Layer::DynamicDefaultBroker, None, &self.cluster),
            Source::new(Layer::DynamicBroker, None, &self.broker),
            self.pinned.clone(),
        ]);
    }

    /// Adds settings that override the property file, but no higher layer.
    pub(crate) fn insert_above_file(&mut self, mut source: Source) {
        source.retain(|key| self.fixed.get(key).is_none_or(|given| given.layer <= Layer::File));
        if source.iter().next().is_some() {
            self.resolved.retain(|key, _| source.get(key).is_none());
            self.start = Source::merge([self.start.clone(), source]);
            self.merge_layers();
        }
    }

    /// Removes these keys and the keys derived from them.
    pub(crate) fn without(mut self, keys: &[&str]) -> Self {
        let causes = std::mem::take(&mut self.causes);
        let is_meant = |key: &str| keys.contains(&key);
        let follows = |key: &str| {
            causes.get(key).is_some_and(|causes| causes.iter().any(|cause| is_meant(cause)))
        };
        self.start.retain(|key| !is_meant(key) && !follows(key));
        self.pinned.retain(|key| !is_meant(key));
        self.causes = causes;
        self.merge_layers();
        self
    }

    /// Sets an unconfigured key to a value derived from the keys in `causes`.
    pub(crate) fn set_derived(&mut self, key: &str, text: &str, causes: &[&str]) {
        let latest = causes.iter().max_by_key(|cause| self.fixed.get(**cause).map(|it| it.layer));
        let Some(latest) = latest else { return };
        self.start.set_derived(key, text, latest);
        self.causes.insert(key.to_owned(), causes.iter().map(|&cause| cause.to_owned()).collect());
        self.merge_layers();
    }

    /// Replaces the default of `key`.
    pub(crate) fn set_default(&mut self, key: &str, text: &str) {
        if self.default_of(key) != Some(text) {
            let own = Source::new(Layer::Default, None, [(key, text)]);
            self.defaults = Source::merge([self.defaults.clone(), own]);
            self.merge_layers();
        }
    }

    /// The value that `key` has if it is not set.
    #[doc(hidden)]
    #[must_use]
    pub fn default_of(&self, key: &str) -> Option<&str> {
        self.defaults.get(key).map(|(text, _)| text)
    }

    /// Replaces the static value of `key`, which has placeholders, by its resolved `text`.
    pub(crate) fn set_resolved(&mut self, key: &str, text: &str) {
        let Some(written) = self.fixed.get(key) else { return };
        self.resolved.insert(key.to_owned(), written.text.clone());
        self.start.set_derived(key, text, key);
        if self.is_pinned(key) {
            self.pinned.set_derived(key, text, key);
        }
        self.merge_layers();
    }

    /// The keys whose effective value comes from a config provider, with their text as written.
    pub(crate) fn provided(&self) -> impl Iterator<Item = (&String, &String)> {
        let is_static = |key: &str| self.given(key).is_some_and(|(_, it)| it <= Layer::Override);
        self.resolved.iter().filter(move |(key, _)| is_static(key))
    }

    /// Every key whose value was set literally, not by a config provider, with that value.
    pub(crate) fn literal(&self) -> impl Iterator<Item = (&str, &str)> {
        let fixed = self.fixed().filter(|(key, _)| !self.resolved.contains_key(*key));
        let dynamic = self.cluster.iter().chain(&self.broker);
        fixed
            .map(|(key, given)| (key, given.text.as_str()))
            .chain(dynamic.map(|(key, text)| (key.as_str(), text.as_str())))
    }

    /// Makes an error about a resolved key quote the placeholder: the value may be a secret.
    pub(crate) fn redact(&self, mut error: SettingError) -> SettingError {
        use SettingError::{Conflict, Invalid};
        if let Invalid { key, value, .. } | Conflict { key, value, .. } = &mut error
            && let Some(written) = self.resolved.get(key.as_str())
        {
            *value = crate::error::shown(key, written.clone());
        }
        error
    }

    /// The keys that `key` is derived from, if it was not set explicitly. For example, `listeners`
    /// is derived from `advertised.listeners`.
    #[must_use]
    pub fn causes(&self, key: &str) -> &[String] {
        self.causes.get(key).map_or(&[], Vec::as_slice)
    }

    /// Rewrites an error about a derived key so that it names the key that the user set.
    pub(crate) fn attribute_error(&self, error: SettingError) -> SettingError {
        let (key, why) = match &error {
            SettingError::Invalid { key, allowed, .. } => (key, format!("expected {allowed}")),
            SettingError::Conflict { key, reason, .. } => (key, reason.clone()),
            _ => return error,
        };
        let Some(cause) = self.causes(key).first() else { return error };
        let text = |key: &str| self.text(key).unwrap_or_default();
        let reason = format!("it implies {key}={}: {why}", text(key));
        self.attribute_error(SettingError::conflict(cause, text(cause), reason))
    }

    /// Whether the broker's command line sets this key, so that dynamic settings are ignored.
    #[must_use]
    pub fn is_pinned(&self, key: &str) -> bool {
        self.pinned.get(key).is_some()
    }

    /// Lets dynamic settings beat `--override` for `key`.
    pub(crate) fn unpin(mut self, key: &str) -> Self {
        self.pinned.retain(|pinned| pinned != key);
        self.merge_layers();
        self
    }

    /// Unpins the command line overrides, so that dynamic settings take precedence.
    pub(crate) fn unpinned(mut self) -> Self {
        self.pinned = Source::default();
        self.merge_layers();
        self
    }

    /// Replaces the static value of `key` by one from the static settings of other nodes.
    pub(crate) fn with_cluster_default(&self, key: &str, text: &str) -> Self {
        let mut values = self.clone();
        let imposed = Source::new(Layer::File, None, [(key, text)]);
        values.start = Source::merge([values.start, imposed]);
        values.resolved.remove(key);
        values.unpin(key)
    }

    /// Replaces the dynamic settings.
    pub(crate) fn with_dynamic(
        &self,
        cluster: &BTreeMap<String, String>,
        broker: &BTreeMap<String, String>,
    ) -> Self {
        let mut values = Self { cluster: cluster.clone(), broker: broker.clone(), ..self.clone() };
        values.inactive.clear();
        values.pinned.retain(|key| !is_decided_by_cluster(key));
        // Kafka reloads a store when its placeholder is set again. Any other placeholder stays
        // invalid, because it would let a client read the broker's files.
        let is_tls = |key: &str| key.starts_with("ssl.") || key.contains(".ssl.");
        values.broker.retain(|key, text| !is_tls(key) || self.resolved.get(key) != Some(text));
        values.merge_layers();
        values
    }

    /// The text that is stored for `key` in a dynamic `layer`, if it does not apply.
    #[doc(hidden)]
    #[must_use]
    pub fn inactive(&self, key: &str, layer: Layer) -> Option<&str> {
        let mut entries = self.inactive.iter();
        entries.find(|((name, at), _)| name == key && *at == layer).map(|(_, text)| text.as_str())
    }

    /// The keys of all dynamic settings, also of those that do not apply.
    #[doc(hidden)]
    pub fn dynamic_keys(&self) -> impl Iterator<Item = &str> {
        let inactive = self.inactive.keys().map(|(key, _)| key);
        self.cluster.keys().chain(self.broker.keys()).chain(inactive).map(String::as_str)
    }

    /// The explicitly configured value of `key` and its layer, if any.
    #[must_use]
    pub fn given(&self, key: &str) -> Option<(&str, Layer)> {
        self.effective.get(key).filter(|(_, layer)| *layer != Layer::Default)
    }

    /// Describes where the effective value of `key` was set: `in server.properties`, `by
    /// --override`. `None` if the key is not set.
    #[must_use]
    pub fn place(&self, key: &str) -> Option<String> {
        self.given(key).and_then(|_| self.effective.describe_origin(key))
    }

    /// All configured values of `key`, the effective one first.
    #[must_use]
    pub fn chain(&self, key: &str) -> Vec<(&str, Layer)> {
        let broker = self.broker.get(key).map(|text| (text.as_str(), Layer::DynamicBroker));
        let cluster =
            self.cluster.get(key).map(|text| (text.as_str(), Layer::DynamicDefaultBroker));
        let fixed = self.start.get(key);
        let (first, last) = if self.is_pinned(key) { (fixed, None) } else { (None, fixed) };
        [first, broker, cluster, last].into_iter().flatten().collect()
    }

    /// The effective raw value of `key`: the configured value or the default.
    #[must_use]
    pub fn text(&self, key: &str) -> Option<&str> {
        self.effective.get(key).map(|(text, _)| text)
    }

    /// The statically configured keys, sorted by name.
    pub fn fixed(&self) -> impl Iterator<Item = (&str, &Given)> {
        self.fixed.iter().map(|(key, given)| (key.as_str(), given))
    }

    /// Every configured key with its raw value. Keys that Ottla derived come after the static keys
    /// that the user set, so that validation first reports an error for the key that the user set.
    pub(crate) fn every(&self) -> impl Iterator<Item = (&str, &str)> {
        let (given, following): (Vec<_>, Vec<_>) =
            self.fixed.iter().partition(|(key, _)| self.causes(key).is_empty());
        let fixed = given.into_iter().chain(following);
        let fixed = fixed.map(|(key, given)| (key.as_str(), given.text.as_str()));
        let dynamic = self.cluster.iter().chain(&self.broker);
        fixed.chain(dynamic.map(|(key, text)| (key.as_str(), text.as_str())))
    }

    /// The configured value of `name`, parsed with the definition of `key`.
    pub(crate) fn read_as<T: FromValue>(
        &self,
        name: &str,
        key: &str,
    ) -> Result<Option<T>, SettingError> {
        let Some((text, _)) = self.given(name) else { return Ok(None) };
        T::from_text(name, table::broker(key), Some(text)).map(Some)
    }

    /// The effective value of `key`, parsed.
    pub(crate) fn read<T: FromValue>(&self, key: &str) -> Result<T, SettingError> {
        let definition = table::broker(key);
        T::from_text(key, definition, self.text(key))
    }
}

/// Whether all nodes must act on one value of `key`, so that the cluster-wide one beats their own.
pub(crate) fn is_decided_by_cluster(key: &str) -> bool {
    key.starts_with("ottla.balancer.") || key == crate::UNCLEAN_ELECTION
}

/// A Rust type that the value of a key can be parsed into.
pub trait FromValue: Sized {
    /// Converts a value that has passed the key's rule.
    fn from_value(value: Value) -> Option<Self>;

    /// The representation of Kafka's null, if the type has one.
    #[must_use]
    fn null() -> Option<Self> {
        None
    }

    /// Parses `text` with the key's definition.
    ///
    /// # Errors
    /// [`SettingError`] if the text is missing or invalid.
    fn from_text(
        key: &str,
        definition: Option<&Definition>,
        text: Option<&str>,
    ) -> Result<Self, SettingError> {
        let missing = || SettingError::conflict(key, "null", "a value is required");
        let Some(text) = text else {
            return Self::null().ok_or_else(missing);
        };
        let definition = definition
            .ok_or_else(|| SettingError::Unknown { scope: "broker", key: key.to_owned() })?;
        let value = definition.parse_as(key, text)?;
        let allowed = definition.allowed();
        Self::from_value(value).ok_or_else(|| SettingError::invalid(key, text, allowed))
    }
}

macro_rules! from_value {
    ($($type:ty: $pattern:pat => $result:expr,)*) => {$(
        impl FromValue for $type {
            fn from_value(value: Value) -> Option<Self> {
                match value {
                    $pattern => Some($result),
                    _ => None,
                }
            }
        }
    )*};
}

from_value! {
    bool: Value::Boolean(v) => v,
    i16: Value::Short(v) => v,
    i32: Value::Int(v) => v,
    i64: Value::Long(v) => v,
    f64: Value::Double(v) => v,
    String: Value::Text(v) => v,
    Vec<String>: Value::List(v) => v,
}

impl<T: FromValue> FromValue for Option<T> {
    fn from_value(value: Value) -> Option<Self> {
        T::from_value(value).map(Some)
    }

    fn null() -> Option<Self> {
        Some(None)
    }
}
