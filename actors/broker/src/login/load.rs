//! Reads a node's SASL configuration from its settings and the files that they name.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_config::{SettingError, Settings, definition_of, read_text};
use ottla_metadata::ScramChange;
use ottla_runtime::{is_simulated, new_id};
use ottla_sasl::{
    BootstrapUsers, ConfigError, Credentials, ITERATIONS, JaasFile, ListenerConfig,
    ListenerSettings, ScramCredential, ScramMechanism,
};

use super::keys::Keys;
use super::{ListenerLogin, Logins, to_stored, uses_sasl};

const JAAS_FILE: &str = "ottla.jaas.file";
const BOOTSTRAP_FILE: &str = "ottla.scram.bootstrap.file";
const BOOTSTRAP_USERS: &str = "ottla.scram.bootstrap.users";
const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";
const INTER_BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";

/// A node's configuration, before the keys of identity providers are loaded.
#[derive(Default)]
struct Configured {
    listeners: Vec<(String, ListenerConfig)>,
    logins: Logins,
}

impl Logins {
    /// Reads the configuration, and loads the keys of identity providers.
    ///
    /// # Errors
    /// A setting cannot be honoured, or something that it names cannot be read.
    pub(crate) async fn load(settings: &Settings) -> Result<Self, SettingError> {
        let explain = |error| setting_error(settings, error);
        let Configured { listeners, mut logins } = Configured::read(settings).map_err(explain)?;
        for (name, config) in listeners {
            let keys = match config.key_source.clone() {
                Some(source) => Some(Arc::new(Keys::load(source).await.map_err(explain)?)),
                None => None,
            };
            let (config, failures) = (Arc::new(config), Default::default());
            let listener = ListenerLogin { name: name.clone(), config, keys, failures };
            logins.listeners.insert(name, Arc::new(listener));
        }
        Ok(logins)
    }

    /// Makes the checks of a start that need no network.
    ///
    /// # Errors
    /// A setting cannot be honoured, or a file that it names cannot be read.
    pub fn check(settings: &Settings) -> Result<(), SettingError> {
        Configured::read(settings).map(drop).map_err(|error| setting_error(settings, error))
    }
}

impl Configured {
    fn read(settings: &Settings) -> Result<Self, ConfigError> {
        let mut configured = Self::default();
        configured.logins.bootstrap_users =
            [bootstrap_users(settings)?, listed_users(settings)?].concat().into();
        let controller = settings.quorum.as_ref().and_then(|quorum| quorum.listener.as_ref());
        let opened = settings.listeners.iter().chain(controller);
        let opened: Vec<_> = opened.filter(|listener| uses_sasl(listener.protocol)).collect();
        let reached = reached_listeners(settings);
        if opened.is_empty() && reached.is_empty() {
            return Ok(configured);
        }
        let jaas_file = jaas_file(settings)?;
        let get = |key: &str| settings.values().given(key).map(|(text, _)| text.to_owned());
        let of = |name| {
            let name = settings.settings_listener(name);
            ListenerSettings { name, get: &get, jaas_file: jaas_file.as_ref() }
        };
        for listener in &opened {
            configured.listeners.push((listener.name.clone(), of(&listener.name).server()?));
            if let Some(key) = of(&listener.name).unused_jaas_key() {
                tracing::warn!(
                    "setting {key}: no effect; a broker reads only \
                     listener.name.LISTENER.MECHANISM.sasl.jaas.config"
                );
            }
        }
        for (name, mechanism_key) in reached {
            let own = match of(name).client(mechanism_key) {
                Ok(own) => own,
                // Kafka starts too, because it has nobody to connect to.
                Err(error) if is_alone(settings) => {
                    tracing::warn!("this node cannot log in to other nodes: {error}");
                    continue;
                }
                Err(error) => return Err(error),
            };
            let is_controller = controller.is_some_and(|listener| listener.name == name);
            configured.admit_nodes(name, is_controller, &own, mechanism_key)?;
            configured.logins.own.insert(name.to_owned(), own);
        }
        Ok(configured)
    }

    /// Lets other nodes log in to the listener `name` as this node does with `own`.
    fn admit_nodes(
        &mut self,
        name: &str,
        is_controller: bool,
        own: &Credentials,
        mechanism_key: &str,
    ) -> Result<(), ConfigError> {
        for (_, config) in self.listeners.iter_mut().filter(|(listener, _)| listener == name) {
            if config.mechanisms().all(|mechanism| mechanism != own.mechanism()) {
                let reason = format!("add it to sasl.enabled.mechanisms of the listener {name}");
                return Err(ConfigError { key: mechanism_key.to_owned(), reason });
            }
            config.admit_nodes(own, is_controller, new_id().as_bytes());
        }
        Ok(())
    }
}

/// The SASL listeners of other nodes that this node connects to, each with the setting that names
/// the mechanism.
fn reached_listeners(settings: &Settings) -> Vec<(&str, &'static str)> {
    let Some((controller, protocol)) = settings.controller_protocol() else { return Vec::new() };
    let inter_broker = settings.inter_broker_listener_name.as_str();
    let is_implied = settings.settings_listener(controller) != controller;
    let key = if is_implied { INTER_BROKER_MECHANISM } else { CONTROLLER_MECHANISM };
    let is_broker = !settings.listeners.is_empty();
    let to_controllers = uses_sasl(protocol).then_some((controller, key));
    let to_brokers = (is_broker && uses_sasl(settings.inter_broker_protocol()))
        .then_some((inter_broker, INTER_BROKER_MECHANISM));
    to_controllers.into_iter().chain(to_brokers).collect()
}

/// Whether the settings name no node but this one.
fn is_alone(settings: &Settings) -> bool {
    let quorum = settings.quorum.as_ref();
    quorum.is_some_and(|it| it.votes() && it.voters.len().max(it.bootstrap.len()) == 1)
}

fn jaas_file(settings: &Settings) -> Result<Option<JaasFile>, ConfigError> {
    let Some(path) = settings.get(JAAS_FILE) else { return Ok(None) };
    JaasFile::parse(JAAS_FILE, path, &read(JAAS_FILE, path.as_ref())?).map(Some)
}

fn bootstrap_users(settings: &Settings) -> Result<Vec<ScramChange>, ConfigError> {
    let formatted = || settings.metadata_log_dir.join(BootstrapUsers::FILE_NAME);
    let path = settings.get(BOOTSTRAP_FILE).map(PathBuf::from);
    // A simulated node's directory may also exist on the real disk, and belong to a real broker.
    let exists = |path: &PathBuf| !is_simulated() && path.is_file();
    let Some(path) = path.or_else(|| Some(formatted()).filter(exists)) else {
        return Ok(Vec::new());
    };
    let users = BootstrapUsers::parse(&read(BOOTSTRAP_FILE, &path)?).map_err(|why| {
        ConfigError { key: BOOTSTRAP_FILE.to_owned(), reason: format!("{}: {why}", path.display()) }
    })?;
    let changes = users.iter().map(|(user, mechanism, credential)| ScramChange {
        user: user.to_owned(),
        mechanism: mechanism.code(),
        credential: Some(to_stored(credential.clone())),
    });
    Ok(changes.collect())
}

/// The credentials of the users in [`BOOTSTRAP_USERS`], for both hash functions.
fn listed_users(settings: &Settings) -> Result<Vec<ScramChange>, ConfigError> {
    let mut changes = Vec::new();
    let pairs = settings.get(BOOTSTRAP_USERS).unwrap_or_default().split(',').map(str::trim);
    for pair in pairs.filter(|pair| !pair.is_empty()) {
        let parts = pair.split_once('=').filter(|it| !it.0.is_empty() && !it.1.is_empty());
        let Some((user, password)) = parts else {
            let reason = "expected name=password, separated by commas".to_owned();
            return Err(ConfigError { key: BOOTSTRAP_USERS.to_owned(), reason });
        };
        for hash in ScramMechanism::ALL {
            let (salt, iterations) = (new_id(), *ITERATIONS.start());
            let made = ScramCredential::from_password(hash, password, salt.as_bytes(), iterations);
            let (user, credential) = (user.to_owned(), Some(to_stored(made)));
            changes.push(ScramChange { user, mechanism: hash.code(), credential });
        }
    }
    Ok(changes)
}

fn read(key: &str, path: &Path) -> Result<String, ConfigError> {
    read_text(path).map_err(|error| ConfigError {
        key: key.to_owned(),
        reason: format!("cannot read {}: {error}", path.display()),
    })
}

/// Adds the value of the setting at fault. A URL may contain a password too.
fn setting_error(
    settings: &Settings,
    ConfigError { key, mut reason }: ConfigError,
) -> SettingError {
    let is_secret = definition_of(&key).is_none_or(|(_, definition)| definition.sensitive());
    let value = match settings.get(&key) {
        Some(text) if is_secret || text.contains('@') => "[hidden]",
        Some(text) => text,
        None => "null",
    };
    if key == JAAS_FILE {
        reason += "; -Djava.security.auth.login.config in KAFKA_OPTS sets this key too";
    }
    SettingError::Conflict { value: value.to_owned(), key, reason }
}
