//! The configuration layers (such as the defaults, the property file and the environment), as
//! sources that the `config` crate merges.
//!
//! All keys live in one flat table, because the `config` crate treats a dot as a path separator,
//! but Kafka has keys such as `broker.id` and `broker.id.generation.enable`, which do not nest.
//! Each value has an origin string that records where it was set: the layer name, followed for a
//! file by a space and the path, and for a variable by a space and its name.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use config::{Config, ConfigError, Map, Value, ValueKind};

use crate::table;
use crate::values::Layer;

/// Keys and their values, each with its origin.
type Table = Map<String, Value>;

/// The key under which the flat table is handed to the `config` crate.
const TABLE: &str = "settings";

/// The layer of default values.
static DEFAULTS: LazyLock<Source> = LazyLock::new(|| {
    let defaults = table::definitions().filter_map(|it| Some((it.name, it.default?)));
    Source::new(Layer::Default, None, defaults)
});

/// A setting from the environment.
#[derive(Debug)]
pub(crate) struct Variable {
    /// The variable's name, unless it is obvious from the key.
    pub(crate) name: Option<String>,
    pub(crate) key: String,
    pub(crate) value: String,
}

/// The keys and values of one configuration layer (such as the property file or the environment),
/// or of several merged layers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Source(Arc<Table>);

/// Sources are equal if each key has the same value and layer. File paths are ignored.
impl PartialEq for Source {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.iter().all(|(key, it)| other.get(key) == Some(it))
    }
}

impl Eq for Source {}

impl config::Source for Source {
    fn clone_into_box(&self) -> Box<dyn config::Source + Send + Sync> {
        Box::new(self.clone())
    }

    fn collect(&self) -> Result<Table, ConfigError> {
        let table = ValueKind::Table(Table::clone(&self.0));
        Ok([(TABLE.to_owned(), Value::new(None, table))].into())
    }
}

impl Source {
    /// Builds one layer. The last value of a repeated key wins. `file` is the layer's path, if any.
    pub(crate) fn new<K: Into<String>, T: Into<String>>(
        layer: Layer,
        file: Option<&Path>,
        pairs: impl IntoIterator<Item = (K, T)>,
    ) -> Self {
        let origin = match file {
            Some(path) => format!("{} {}", layer.name(), path.display()),
            None => layer.name().to_owned(),
        };
        let value = |text: T| Value::new(Some(&origin), text.into());
        Self(Arc::new(pairs.into_iter().map(|(key, text)| (key.into(), value(text))).collect()))
    }

    /// Builds the environment's layer. The last value of a repeated key wins.
    pub(crate) fn of_variables(variables: Vec<Variable>) -> Self {
        let layer = Layer::Environment.name();
        let entries = variables.into_iter().map(|Variable { name, key, value }| {
            let origin = name.map_or_else(|| layer.to_owned(), |name| format!("{layer} {name}"));
            (key, Value::new(Some(&origin), value))
        });
        Self(Arc::new(entries.collect()))
    }

    /// Converts values with a unit, such as `7d`, to plain numbers.
    pub(crate) fn with_plain_numbers(mut self) -> Self {
        for (key, value) in Arc::make_mut(&mut self.0) {
            if let ValueKind::String(text) = &mut value.kind {
                *text = crate::spelling::setting_value(key, text).into_owned();
            }
        }
        self
    }

    /// The defaults.
    pub(crate) fn defaults() -> Self {
        DEFAULTS.clone()
    }

    /// Merges sources. The last source that has a key wins.
    pub(crate) fn merge(sources: impl IntoIterator<Item = Self>) -> Self {
        let filled = sources.into_iter().filter(|source| !source.0.is_empty());
        let builder = filled.fold(Config::builder(), |all, source| all.add_source(source));
        // Errors are ignored, because in-memory sources cannot fail. If there was no source, the
        // merged table is absent and an empty one is used.
        let laid = builder.build().and_then(|all| all.cache.into_table());
        let table = laid.ok().and_then(|mut all| all.remove(TABLE)?.into_table().ok());
        Self(Arc::new(table.unwrap_or_default()))
    }

    /// The raw value of `key` and the layer that set it.
    pub(crate) fn get(&self, key: &str) -> Option<(&str, Layer)> {
        self.0.get(key).and_then(read)
    }

    /// Every key with its raw value and layer, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, (&str, Layer))> {
        self.0.iter().filter_map(|(key, value)| Some((key.as_str(), read(value)?)))
    }

    /// A human-readable description of where `key` was set.
    pub(crate) fn describe_origin(&self, key: &str) -> Option<String> {
        let origin = self.0.get(key)?.origin()?;
        Some(match Layer::of_origin(origin) {
            Layer::File => format!("in {}", origin.split_once(' ').map_or(origin, |it| it.1)),
            Layer::Environment => match origin.split_once(' ') {
                Some((_, name)) => format!("by {name} in the environment"),
                None => "in the environment".to_owned(),
            },
            Layer::Override => "by --override".to_owned(),
            layer => format!("by {}", layer.name()),
        })
    }

    /// Sets `key` to a value derived from the key `cause`, and records it as set in the same place
    /// as `cause`.
    pub(crate) fn set_derived(&mut self, key: &str, text: &str, cause: &str) {
        let origin = self.0.get(cause).and_then(Value::origin).map(str::to_owned);
        let value = Value::new(origin.as_ref(), text);
        Arc::make_mut(&mut self.0).insert(key.to_owned(), value);
    }

    /// Keeps only the keys for which `keep` returns true.
    pub(crate) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        Arc::make_mut(&mut self.0).retain(|key, _| keep(key));
    }
}

fn read(value: &Value) -> Option<(&str, Layer)> {
    let ValueKind::String(text) = &value.kind else { return None };
    Some((text, Layer::of_origin(value.origin()?)))
}

impl Layer {
    /// The layer named by the first word of a value's origin string, such as `file
    /// /etc/server.properties`.
    fn of_origin(origin: &str) -> Self {
        let name = origin.split(' ').next();
        let found = Self::ALL.into_iter().find(|layer| Some(layer.name()) == name);
        found.unwrap_or(Self::Default)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_prefixes_of_each_other_coexist() {
        let file = Path::new("/a b/c.properties");
        let pairs = [("broker.id", "1"), ("broker.id.generation.enable", "true"), ("ü[0]", "x")];
        let low = Source::new(Layer::File, Some(file), pairs);
        let high = Source::new(Layer::Environment, None, [("broker.id", "2")]);
        let laid = Source::merge([Source::defaults(), low, high]);
        assert_eq!(laid.get("broker.id"), Some(("2", Layer::Environment)));
        assert_eq!(laid.get("broker.id.generation.enable"), Some(("true", Layer::File)));
        assert_eq!(laid.get("ü[0]"), Some(("x", Layer::File)));
        assert_eq!(laid.get("num.partitions"), Some(("1", Layer::Default)));
        assert_eq!(laid.describe_origin("ü[0]").as_deref(), Some("in /a b/c.properties"));
        assert_eq!(laid.describe_origin("broker.id").as_deref(), Some("in the environment"));
    }

    #[test]
    fn every_layer_is_known_by_its_origin() {
        for layer in Layer::ALL {
            let source = Source::new(layer, None, [("a", "1")]);
            assert_eq!(source.get("a"), Some(("1", layer)));
        }
        assert!(Source::merge([]).iter().next().is_none());
    }
}
