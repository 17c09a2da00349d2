//! Finds a command's registry, and reads schemas from files.

use std::path::Path;

use ottla_client::{Client, ClientConfig};
use ottla_metadata::reports::HttpReport;
use ottla_registry::{Definition, Format, Reference, Registry};
use serde_json::Value;

use crate::kit::http_access::{
    HttpServer, basic_authorization, find_report, is_private, origin, sasl_login,
};
use crate::kit::{Kind, ParsedArgs, Properties, Spec, Stop, Target, block_on};

const URL: &str = "schema.registry.url";
const USER_INFO: &str = "basic.auth.user.info";

/// What a command does with the registry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

impl Spec {
    pub(crate) fn schema_registry(self) -> Self {
        let about = "The schema registry. Default: schema.registry.url, or the topic _schemas.";
        self.value("schema-registry", Kind::Text, "url", about).ottla_only()
    }
}

impl ParsedArgs {
    /// The registry at a URL, or else the cluster's own: its topic if the user has the rights for
    /// that, and its REST API if not.
    pub(super) async fn registry(&self, access: Access) -> Result<Registry, Stop> {
        let (url, properties) = self.registry_settings(access).await?;
        match url {
            Some(url) => remote(&url, &properties),
            None => Ok(Registry::from_client(&Client::from_config(self.client_with(&properties)?))),
        }
    }

    /// The registry's URL unless its topic is used, and the settings with the login for it.
    async fn registry_settings(
        &self,
        access: Access,
    ) -> Result<(Option<String>, Properties), Stop> {
        let mut properties = self.properties()?;
        let config = |properties: &Properties| self.client_with(properties).ok();
        let url = find_url(self.value("schema-registry")?, &mut properties, config, access).await;
        Ok((url, properties))
    }
}

/// The registry's URL unless its topic is used. Adds the login for it to `properties`.
pub(super) async fn find_url(
    given: Option<&str>,
    properties: &mut Properties,
    config: impl FnOnce(&Properties) -> Option<ClientConfig>,
    access: Access,
) -> Option<String> {
    let mut url = given.or(properties.get(URL)).map(str::to_owned);
    let has_own_login = properties
        .iter()
        .any(|(key, _)| key.ends_with(USER_INFO) || key.ends_with("bearer.auth.token"));
    if let Some(login) = sasl_login(properties).filter(|_| !has_own_login)
        && let Some(config) = config(properties)
        && let Some(own) = own_url(config, url.as_deref(), access).await
    {
        properties.set(USER_INFO, &login);
        url.get_or_insert(own);
    }
    url
}

/// What a change of the registry is aimed at, for the guard.
pub(super) fn targets(given: &ParsedArgs) -> Result<Vec<Target>, Stop> {
    if !given.has("schema-registry") && given.properties()?.get(URL).is_none() {
        return Ok(vec![given.brokers_target()?]);
    }
    let mut targets = Vec::new();
    // A registry in a cluster's client settings belongs to it; one on the command line need not.
    if !given.has("schema-registry") && !given.has_default_address() {
        targets.push(given.brokers_target()?);
    }
    let (urls, properties) = block_on(given.registry_settings(Access::Write))?;
    let mut settings = properties.clone();
    for (key, _) in properties.iter() {
        if let Some((own, value)) = key.strip_prefix("schema.registry.").zip(properties.get(key)) {
            settings.set(own, value);
        }
    }
    for url in urls.unwrap_or_default().split(',') {
        // The command itself reports a URL that is invalid.
        let Some((url, login)) = ottla_registry::split_login(url) else { continue };
        let basic = login.as_deref().or(settings.get(USER_INFO)).map(basic_authorization);
        let bearer = settings.get("bearer.auth.token").map(|token| format!("Bearer {token}"));
        let server = HttpServer::new(&url, &settings, basic.or(bearer)).map_err(Stop::error)?;
        targets.push(Target::Http(Box::new(server)));
    }
    Ok(targets)
}

/// The URL of a broker's REST API, if it is the `given` one, or if the user cannot do without it.
/// The SASL password goes to no other server.
async fn own_url(config: ClientConfig, given: Option<&str>, access: Access) -> Option<String> {
    let uses_topic = |it: &HttpReport| {
        given.is_none() && it.may_read_schemas && (access == Access::Read || it.may_write_schemas)
    };
    let fits = |url: &str| is_private(url) && given.is_none_or(|it| origin(it) == origin(url));
    let report = find_report(config, |it| uses_topic(it) || it.url.as_deref().is_some_and(fits));
    report.await.filter(|it| !uses_topic(it))?.url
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
