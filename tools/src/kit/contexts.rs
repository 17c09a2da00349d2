//! The contexts file: named clusters, and which one is current.
//!
//! The file is `$XDG_CONFIG_HOME/ottla/contexts.json` or `~/.config/ottla/contexts.json`. A context
//! supplies defaults for `--bootstrap-server` and for client settings.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::Properties;
use super::Stop;

/// The address of a broker with default settings.
pub const DEFAULT_ADDRESS: &str = "localhost:9092";
const FILE: &str = "contexts.json";

/// The connection details of a named cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context {
    /// The bootstrap servers.
    pub bootstrap_server: String,
    /// A client properties file.
    pub command_config: Option<String>,
    /// The URL for `ottla connect`, if it is not the one that the brokers report.
    pub url: Option<String>,
    /// Whether commands need confirmation before they change or delete anything.
    pub protected: bool,
}

impl Context {
    /// Reads the context's properties file. Returns empty properties if it has none.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed.
    pub fn properties(&self) -> Result<Properties, Stop> {
        Ok(self.command_config.as_deref().map(Properties::file).transpose()?.unwrap_or_default())
    }
}

/// The contents of the contexts file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contexts {
    /// The context that is used when none is named.
    pub current: Option<String>,
    /// All contexts, by name.
    pub all: BTreeMap<String, Context>,
}

impl Contexts {
    /// Reads the file. A missing file means no contexts.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is malformed.
    pub fn load() -> Result<Self, String> {
        let Some(path) = config_path(FILE) else { return Ok(Self::default()) };
        match ottla_config::read_text(&path) {
            Ok(text) => Self::parse(&text)
                .ok_or_else(|| format!("{} is not a valid contexts file", path.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(format!("cannot read {}: {error}", path.display())),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let value: Value = serde_json::from_str(text).ok()?;
        let mut all = BTreeMap::new();
        for (name, found) in value.get("contexts")?.as_object()? {
            let text = |key| Some(found.get(key)?.as_str()?.to_owned());
            let bootstrap_server = text("bootstrap-server")?;
            let protected = found.get("protected").and_then(Value::as_bool).unwrap_or(false);
            let command_config = text("command-config");
            let context = Context { bootstrap_server, command_config, url: text("url"), protected };
            all.insert(name.clone(), context);
        }
        let current = value.get("current").and_then(|name| Some(name.as_str()?.to_owned()));
        Some(Self { current, all })
    }

    fn text(&self) -> String {
        let contexts: serde_json::Map<String, Value> = self
            .all
            .iter()
            .map(|(name, context)| {
                let (server, config) = (&context.bootstrap_server, &context.command_config);
                let object = json!({
                    "bootstrap-server": server,
                    "command-config": config,
                    "url": context.url,
                    "protected": context.protected,
                });
                (name.clone(), object)
            })
            .collect();
        format!("{:#}\n", json!({"current": self.current, "contexts": contexts}))
    }

    /// Writes the file.
    ///
    /// # Errors
    /// Fails if the file cannot be written, or no home directory is set.
    pub fn save(&self) -> Result<(), String> {
        write_config(FILE, &self.text())
    }
}

/// Writes a file of the configuration directory under a temporary name, and renames it.
pub(super) fn write_config(file: &str, text: &str) -> Result<(), String> {
    let path = config_path(file).ok_or("neither XDG_CONFIG_HOME nor HOME is set")?;
    let cannot = |error| format!("cannot write {}: {error}", path.display());
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).map_err(cannot)?;
    }
    let unfinished = path.with_extension(format!("{}", std::process::id()));
    let written = fs::write(&unfinished, text);
    written.and_then(|()| fs::rename(&unfinished, &path)).map_err(cannot)
}

pub(super) fn config_path(file: &str) -> Option<PathBuf> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let config = set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")))?;
    Some(config.join("ottla").join(file))
}

/// Returns the named context, or else the current one if there is one, together with its name.
///
/// # Errors
/// Fails if the file cannot be read or has no such context.
pub fn resolve(named: Option<&str>) -> Result<Option<(String, Context)>, String> {
    let mut contexts = Contexts::load()?;
    let Some(name) = named.or(contexts.current.as_deref()).map(str::to_owned) else {
        return Ok(None);
    };
    let found = contexts.all.remove(&name);
    let context = found.ok_or(format!("there is no context '{name}': see `ottla context list`"))?;
    Ok(Some((name, context)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_read_as_it_was_written() {
        let mut contexts = Contexts::default();
        let bootstrap_server = "a:1,b:2".to_owned();
        let command_config = Some("/c".into());
        let context = Context {
            bootstrap_server,
            command_config,
            url: Some("http://a:3".into()),
            protected: true,
        };
        contexts.all.insert("one \"two\"".into(), context);
        contexts.current = Some("one \"two\"".into());
        assert_eq!(Contexts::parse(&contexts.text()), Some(contexts));
        assert_eq!(Contexts::parse("{}"), None);
    }
}
