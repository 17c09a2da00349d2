//! The SASL configuration of one listener, read from a broker's settings and its JAAS file.
//!
//! A key is looked up as `listener.name.LISTENER.MECHANISM.KEY`, then as
//! `listener.name.LISTENER.KEY`, then as itself. As in Kafka, `sasl.jaas.config` counts only in the
//! first form; without it, the JAAS file's section `LISTENER.KafkaServer` or `KafkaServer` applies.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::credentials::{JAAS, Kind, check_classes, file_path, tls_options};
use crate::jaas::Module;
use crate::oauth::TokenRules;
use crate::{
    ConfigError, Credentials, ITERATIONS, JaasFile, Lookup, Mechanism, ScramCredential,
    ScramMechanism, Secret,
};

const ENABLED: &str = "sasl.enabled.mechanisms";
const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const MAX_RECEIVE: &str = "sasl.server.max.receive.size";
const DELEGATION_KEY: &str = "delegation.token.secret.key";
const CLASS_KEYS: [&str; 3] = [
    "sasl.server.callback.handler.class",
    "sasl.login.class",
    "sasl.oauthbearer.jwt.validator.class",
];

/// The longest request before a login, unless `sasl.server.max.receive.size` is set.
pub(crate) const MAX_REQUEST_BYTES: usize = 8 * 1024;
/// The same for the request with an OAuth token, which may list many groups.
const MAX_OAUTH_REQUEST_BYTES: usize = 64 * 1024;

/// How a listener authenticates its peers. The default admits nobody.
#[derive(Debug, Default)]
pub struct ListenerConfig {
    pub(crate) enabled: Vec<Enabled>,
    /// The passwords for PLAIN, by user name.
    pub(crate) passwords: BTreeMap<String, Secret>,
    pub(crate) token_rules: Option<TokenRules>,
    /// Where the keys for OAUTHBEARER come from, if it is enabled.
    pub key_source: Option<KeySource>,
    pub(crate) node: Option<NodeLogin>,
    /// How long the response to a failed login is delayed.
    pub failure_delay_ms: u64,
}

/// An enabled mechanism and its limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Enabled {
    pub(crate) mechanism: Mechanism,
    pub(crate) max_session_ms: Option<u64>,
    pub(crate) max_request_bytes: usize,
}

/// The login that this node itself uses on the listener, by which it recognizes other nodes.
#[derive(Debug)]
pub(crate) struct NodeLogin {
    pub(crate) mechanism: Mechanism,
    pub(crate) user: String,
    /// The node's own password, if the mechanism is SCRAM. Nodes need each other to read the
    /// metadata, so their login cannot depend on it.
    pub(crate) scram: Option<ScramCredential>,
    /// Whether `scram` applies even if the metadata has a credential for `user`.
    pub(crate) overrides_metadata: bool,
}

/// The location of an identity provider's public keys.
#[derive(Clone, Debug)]
pub struct KeySource {
    /// The setting that holds `url`.
    pub key: String,
    /// The URL of the key set.
    pub url: String,
    /// The path, if `url` names a file.
    pub path: Option<String>,
    /// The `ssl.*` options of the login module, for the connection to the provider.
    pub tls: Vec<(String, Secret)>,
    /// How often the keys are loaded again.
    pub refresh_ms: u64,
    /// The first pause after a failed attempt at startup, which then doubles.
    pub backoff_ms: u64,
    /// The limit for the sum of these pauses.
    pub max_backoff_ms: u64,
}

/// A broker's settings, as they apply to one listener.
#[derive(Clone, Copy)]
pub struct ListenerSettings<'a> {
    /// The listener's name.
    pub name: &'a str,
    /// The settings that are set explicitly, without defaults.
    pub get: Lookup<'a>,
    /// The JAAS file, if there is one.
    pub jaas_file: Option<&'a JaasFile>,
}

impl ListenerSettings<'_> {
    /// The configuration for accepting logins.
    ///
    /// # Errors
    /// A setting is missing or invalid, or asks for something that is not supported.
    pub fn server(&self) -> Result<ListenerConfig, ConfigError> {
        if (self.get)(DELEGATION_KEY).is_some_and(|key| !key.is_empty()) {
            let reason = "delegation tokens are not supported: remove this setting";
            return Err(ConfigError::new(DELEGATION_KEY, reason));
        }
        let delay = self.number(None, "connection.failed.authentication.delay.ms")?;
        let mut config =
            ListenerConfig { failure_delay_ms: delay.unwrap_or(100), ..ListenerConfig::default() };
        let (key, names) = (self.key(None, ENABLED), self.value(None, ENABLED));
        for name in names.as_deref().map_or(vec![None], |it| it.split(',').map(Some).collect()) {
            let mechanism = Mechanism::from_setting(name);
            self.enable(mechanism.map_err(|reason| ConfigError::new(&key, reason))?, &mut config)?;
        }
        Ok(config)
    }

    /// The credentials with which this node logs in to the same listener of other nodes.
    /// `mechanism_key` is the setting that names the mechanism.
    ///
    /// # Errors
    /// The mechanism is not supported, or the credentials are missing or malformed.
    pub fn client(&self, mechanism_key: &str) -> Result<Credentials, ConfigError> {
        let mechanism = Mechanism::from_setting((self.get)(mechanism_key).as_deref())
            .map_err(|reason| ConfigError::new(mechanism_key, reason))?;
        let get = |key: &str| self.value(Some(mechanism), key);
        Credentials::new(mechanism, &get, &self.modules(mechanism)?, &self.jaas_key(mechanism))
            .map_err(|error| self.locate(mechanism, error))
    }

    /// The `sasl.jaas.config` that is set for this listener without a mechanism, and so is unused.
    #[must_use]
    pub fn unused_jaas_key(&self) -> Option<String> {
        self.value(None, JAAS).map(|_| self.key(None, JAAS))
    }

    fn enable(&self, mechanism: Mechanism, config: &mut ListenerConfig) -> Result<(), ConfigError> {
        let (of, modules) = (Some(mechanism), self.modules(mechanism)?);
        check_classes(&|key| self.value(of, key), &CLASS_KEYS)
            .map_err(|error| self.locate(mechanism, error))?;
        let mut own = modules.iter().filter(|module| module.is_for(mechanism));
        let mut max_request_bytes = MAX_REQUEST_BYTES;
        match mechanism {
            Mechanism::Plain => {
                // The first module that has a user decides.
                let users = own.rev().flat_map(|module| module.prefixed("user_"));
                config.passwords = users.map(|(name, it)| (name.to_owned(), it.clone())).collect();
                if !modules.iter().any(|module| module.is_for(mechanism)) {
                    let reason = format!(
                        "PLAIN has no users: set it to {} required user_NAME=\"PASSWORD\"; or \
                         put that into the section KafkaServer of the JAAS file (ottla.jaas.file)",
                        mechanism.login_module()
                    );
                    return Err(ConfigError::new(self.jaas_key(mechanism), reason));
                }
            }
            Mechanism::Scram(_) => {}
            Mechanism::OAuthBearer => {
                config.key_source = Some(self.key_source(own.next())?);
                config.token_rules = Some(self.token_rules()?);
                max_request_bytes = MAX_OAUTH_REQUEST_BYTES;
            }
        }
        let max_session_ms = self.number::<i64>(of, "connections.max.reauth.ms")?;
        config.enabled.push(Enabled {
            mechanism,
            max_session_ms: max_session_ms.filter(|ms| *ms > 0).map(i64::unsigned_abs),
            max_request_bytes: self.number(of, MAX_RECEIVE)?.unwrap_or(max_request_bytes),
        });
        Ok(())
    }

    fn key_source(&self, module: Option<&Module>) -> Result<KeySource, ConfigError> {
        let of = Some(Mechanism::OAuthBearer);
        let url = self.required(JWKS_URL, "anybody could make up a token")?;
        let key = self.key(of, JWKS_URL);
        let number =
            |name: &str| self.number(of, &format!("sasl.oauthbearer.jwks.endpoint.{name}"));
        Ok(KeySource {
            path: file_path(&key, &url)?,
            key,
            url,
            tls: tls_options(module),
            refresh_ms: number("refresh.ms")?.unwrap_or(3_600_000),
            backoff_ms: number("retry.backoff.ms")?.unwrap_or(100),
            max_backoff_ms: number("retry.backoff.max.ms")?.unwrap_or(10_000),
        })
    }

    fn token_rules(&self) -> Result<TokenRules, ConfigError> {
        let of = Some(Mechanism::OAuthBearer);
        let risk = "a token that was issued for another service would be accepted";
        let audiences = self.value(of, "sasl.oauthbearer.expected.audience").unwrap_or_default();
        let audiences = audiences.split(',').map(str::trim).filter(|it| !it.is_empty());
        let skew = self.number::<u32>(of, "sasl.oauthbearer.clock.skew.seconds")?;
        let subject = self.value(of, "sasl.oauthbearer.sub.claim.name");
        let may_lack = |claim: &str| {
            let value = self.value(of, &format!("sasl.oauthbearer.allow.unverified.{claim}"));
            value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
        };
        let issuer = self.required("sasl.oauthbearer.expected.issuer", risk);
        let audiences: Vec<_> = audiences.map(str::to_owned).collect();
        Ok(TokenRules {
            issuer: if may_lack("issuer") { issuer.ok() } else { Some(issuer?) },
            audiences: (!audiences.is_empty() || !may_lack("audience")).then_some(audiences),
            subject_claim: subject.as_deref().unwrap_or("sub").trim().to_owned(),
            clock_skew_ms: i64::from(skew.unwrap_or(30)) * 1000,
        })
    }

    fn required(&self, key: &str, risk: &str) -> Result<String, ConfigError> {
        let value = self.value(Some(Mechanism::OAuthBearer), key).map(|it| it.trim().to_owned());
        value.filter(|value| !value.is_empty()).ok_or_else(|| {
            ConfigError::new(key, format!("set it to use OAUTHBEARER: without it, {risk}"))
        })
    }

    fn modules(&self, mechanism: Mechanism) -> Result<Vec<Module>, ConfigError> {
        let key = self.jaas_key(mechanism);
        if let Some(text) = (self.get)(&key) {
            return Ok(vec![Module::from_setting(&key, &text)?]);
        }
        let section = format!("{}.KafkaServer", self.name.to_ascii_lowercase());
        let in_file = self.jaas_file.map(|file| file.modules(&[&section, "KafkaServer"]));
        Ok(in_file.transpose()?.unwrap_or_default().to_vec())
    }

    fn jaas_key(&self, mechanism: Mechanism) -> String {
        self.prefixed(Some(mechanism), JAAS)
    }

    fn prefixed(&self, mechanism: Option<Mechanism>, key: &str) -> String {
        let mechanism = mechanism.map(|it| format!("{it}.")).unwrap_or_default();
        format!("listener.name.{}.{mechanism}{key}", self.name).to_ascii_lowercase()
    }

    /// The most specific form of `key` that is set, or else `key`.
    fn key(&self, mechanism: Option<Mechanism>, key: &str) -> String {
        let forms = [self.prefixed(mechanism, key), self.prefixed(None, key)];
        forms.into_iter().find(|form| (self.get)(form).is_some()).unwrap_or_else(|| key.to_owned())
    }

    fn value(&self, mechanism: Option<Mechanism>, key: &str) -> Option<String> {
        (self.get)(&self.key(mechanism, key))
    }

    fn number<T: FromStr>(
        &self,
        mechanism: Option<Mechanism>,
        key: &str,
    ) -> Result<Option<T>, ConfigError> {
        let invalid = |_| ConfigError::new(self.key(mechanism, key), "expected a number from 0");
        self.value(mechanism, key).map(|text| text.trim().parse().map_err(invalid)).transpose()
    }

    /// Makes `error` name the form of its key that is set.
    fn locate(&self, mechanism: Mechanism, error: ConfigError) -> ConfigError {
        ConfigError { key: self.key(Some(mechanism), &error.key), ..error }
    }
}

impl ListenerConfig {
    /// Admits the SCRAM users in the metadata, and nobody else.
    #[must_use]
    pub fn scram_only() -> Self {
        let enabled = ScramMechanism::ALL.map(|hash| Enabled {
            mechanism: Mechanism::Scram(hash),
            max_session_ms: None,
            max_request_bytes: MAX_REQUEST_BYTES,
        });
        Self { enabled: enabled.into(), ..Self::default() }
    }

    /// The enabled mechanisms, in the order of the setting.
    pub fn mechanisms(&self) -> impl Iterator<Item = Mechanism> {
        self.enabled.iter().map(|enabled| enabled.mechanism)
    }

    /// Treats a peer that logs in as this node does, with `own`, as a node. If the mechanism is
    /// SCRAM, the node's password is always valid on a controller listener, and elsewhere while the
    /// metadata has other nodes but no credential for the user. `salt` must be random.
    pub fn admit_nodes(&mut self, own: &Credentials, is_controller_listener: bool, salt: &[u8]) {
        let scram = match &own.0 {
            Kind::Scram { password: it, .. } => {
                let (password, iterations) = (it.password.expose(), *ITERATIONS.start());
                Some(ScramCredential::from_password(it.mechanism, password, salt, iterations))
            }
            _ => None,
        };
        self.node = own.user().map(|user| NodeLogin {
            mechanism: own.mechanism(),
            user: user.to_owned(),
            scram,
            overrides_metadata: is_controller_listener,
        });
    }
}

#[cfg(test)]
#[path = "listener_tests.rs"]
mod tests;
