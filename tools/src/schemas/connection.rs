//! Finds a command's registry, and reads schemas from files.

use std::path::Path;

use ottla_client::{Admin, Client, ClientConfig};
use ottla_registry::{Definition, Format, Reference, Registry};
use serde_json::Value;

use crate::kit::{Kind, ParsedArgs, Properties, Spec, Stop};

const URL: &str = "schema.registry.url";

impl Spec {
    pub(crate) fn schema_registry(self) -> Self {
        let about = "The schema registry. Default: schema.registry.url, or the topic _schemas.";
        self.value("schema-registry", Kind::Text, "url", about).ottla_only()
    }
}

impl ParsedArgs {
    /// The registry at a URL, or else in the cluster's topic. Nothing is sent before its first use.
    pub(super) fn registry(&self) -> Result<Registry, Stop> {
        let properties = self.properties()?;
        let Some(url) = self.value("schema-registry")?.or(properties.get(URL)) else {
            return Ok(Registry::from_client(&Client::from_config(self.client_with(&properties)?)));
        };
        remote(url, &properties)
    }

    /// The registry, if one is configured or the user can see its topic.
    pub(super) async fn existing_registry(&self, config: &ClientConfig) -> Option<Registry> {
        if self.has("schema-registry") || self.properties().ok()?.get(URL).is_some() {
            return self.registry().ok();
        }
        // Asking for the topic by name would make the broker log a denial for most users.
        let topics = Admin::start(config.clone()).ok()?.list_topics().await.ok()?;
        let mut names = topics.iter().filter_map(|topic| topic.name.as_ref());
        let exists = names.any(|name| name.as_str() == "_schemas");
        exists.then(|| Registry::from_client(&Client::from_config(config.clone())))
    }
}

/// The registry at `url`, with the login and the TLS settings in `properties`.
pub(super) fn remote(url: &str, properties: &Properties) -> Result<Registry, Stop> {
    let resolved = properties.iter().filter_map(|(key, _)| Some((key, properties.get(key)?)));
    Registry::from_properties(resolved.chain([(URL, url)])).map_err(Stop::error)
}

/// The format that a file's name stands for.
pub(super) fn format_of(path: &str) -> Option<Format> {
    match Path::new(path).extension()?.to_ascii_lowercase().to_str()? {
        "avsc" | "avro" => Some(Format::Avro),
        "proto" => Some(Format::Protobuf),
        "json" => Some(Format::Json),
        _ => None,
    }
}

pub(super) fn read(path: &str, format: Option<Format>) -> Result<Definition, Stop> {
    let text = ottla_config::read_text(Path::new(path));
    let text = text.map_err(|error| Stop::error(format!("cannot read {path}: {error}")))?;
    // Avro schemas are often saved as .json.
    let is_avro = serde_json::from_str::<Value>(&text).is_ok_and(|it| it["type"] == "record");
    let format = format.or(is_avro.then_some(Format::Avro)).or(format_of(path));
    let unknown = || Stop::error(format!("the format of {path} is unknown: give --type"));
    Ok(Definition::new(format.ok_or_else(unknown)?, text))
}

/// Splits `subject[:version]`.
pub(super) fn versioned(text: &str) -> (&str, Option<i32>) {
    let numbered =
        text.rsplit_once(':').and_then(|(name, it)| Some((name, Some(it.parse().ok()?))));
    numbered.unwrap_or((text.strip_suffix(":latest").unwrap_or(text), None))
}

/// Parses `[name=]subject[:version]`.
pub(super) fn reference(text: &str) -> Reference {
    let (names, version) = versioned(text);
    let (name, subject) = names.split_once('=').unwrap_or((names, names));
    Reference::new(name, subject, version.unwrap_or(-1))
}
