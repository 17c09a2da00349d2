//! A client's credentials, read from Java's or librdkafka's property names.

use std::sync::Arc;

use crate::jaas::Module;
use crate::scram::ScramCredential;
use crate::scram::client::ScramPassword;
use crate::{ConfigError, JaasFile, Lookup, Mechanism, Secret};

pub(crate) const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// The keys that name Java classes with a part in a client's login.
const CLASS_KEYS: [&str; 4] = [
    "sasl.login.class",
    "sasl.login.callback.handler.class",
    "sasl.client.callback.handler.class",
    "sasl.oauthbearer.jwt.retriever.class",
];

/// Kafka's classes whose behaviour is built in.
const BUILT_IN_CLASSES: [&str; 13] = [
    "ClientCredentialsJwtRetriever",
    "DefaultJwtRetriever",
    "DefaultJwtValidator",
    "BrokerJwtValidator",
    "DefaultLogin",
    "FileJwtRetriever",
    "OAuthBearerLoginCallbackHandler",
    "OAuthBearerRefreshingLogin",
    "OAuthBearerSaslClientCallbackHandler",
    "OAuthBearerValidatorCallbackHandler",
    "PlainServerCallbackHandler",
    "SaslClientCallbackHandler",
    "ScramServerCallbackHandler",
];

/// What a client, or a node towards other nodes, logs in with.
#[derive(Clone, Debug)]
pub struct Credentials(pub(crate) Kind);

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Plain { user: String, password: Secret },
    Scram { user: String, password: Arc<ScramPassword> },
    OAuthBearer { source: TokenSource, extensions: Vec<(String, String)> },
}

/// Where a client gets its OAuth tokens.
#[derive(Clone, Debug)]
pub enum TokenSource {
    /// The file at this path, which another program keeps current.
    File(String),
    /// An identity provider.
    Endpoint(TokenEndpoint),
}

/// An identity provider's endpoint for the client credentials grant (RFC 6749, 4.4).
#[derive(Clone, Debug)]
pub struct TokenEndpoint {
    /// The `http:` or `https:` URL.
    pub url: String,
    /// The client id.
    pub client_id: String,
    /// The client secret.
    pub client_secret: Secret,
    /// The scope to request.
    pub scope: Option<String>,
    /// The `ssl.*` options of the login module, for the connection to the provider.
    pub tls: Vec<(String, Secret)>,
}

impl Credentials {
    /// Whether this is a SCRAM login whose password `stored` was derived from.
    #[must_use]
    pub fn has_password_of(&self, stored: &ScramCredential) -> bool {
        let Kind::Scram { password: own, .. } = &self.0 else { return false };
        let (mechanism, password) = (own.mechanism, own.password.expose());
        let derived =
            ScramCredential::from_password(mechanism, password, &stored.salt, stored.iterations);
        derived.stored_key == stored.stored_key
    }

    /// Reads a client's properties. `jaas_file` is called only if they contain no credentials; its
    /// section `KafkaClient` is then used.
    ///
    /// # Errors
    /// The mechanism is not supported, or the credentials are missing or malformed.
    pub fn from_properties(
        get: Lookup<'_>,
        jaas_file: impl FnOnce() -> Result<Option<JaasFile>, ConfigError>,
    ) -> Result<Self, ConfigError> {
        let name = get("sasl.mechanism").or_else(|| get("sasl.mechanisms"));
        let mechanism = Mechanism::from_setting(name.as_deref())
            .map_err(|reason| ConfigError::new("sasl.mechanism", reason))?;
        let modules = match get(JAAS) {
            Some(text) => vec![Module::from_setting(JAAS, &text)?],
            None if get("sasl.username").or_else(|| get(TOKEN_URL)).is_some() => Vec::new(),
            None => match jaas_file()? {
                Some(file) => file.modules(&["KafkaClient"])?.to_vec(),
                None => Vec::new(),
            },
        };
        Self::new(mechanism, get, &modules, JAAS)
    }

    /// `jaas_key` is the setting that an error asks for if `modules` lack the credentials.
    pub(crate) fn new(
        mechanism: Mechanism,
        get: Lookup<'_>,
        modules: &[Module],
        jaas_key: &str,
    ) -> Result<Self, ConfigError> {
        check_classes(get, &CLASS_KEYS)?;
        // In Java, the user name and password of one module serve the other mechanisms too.
        let own = modules.iter().filter(|module| module.is_for(mechanism));
        if mechanism == Mechanism::OAuthBearer {
            return oauth(get, own.into_iter().next()).map(Self);
        }
        let module = own.chain(modules).find(|module| module.option("username").is_some());
        let option = |name: &str| module.and_then(|it| it.option(name)).map(str::to_owned);
        if option("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Err(ConfigError::new(jaas_key, "delegation tokens are not supported"));
        }
        let user = option("username").or_else(|| get("sasl.username"));
        let password = option("password").or_else(|| get("sasl.password")).map(Secret::new);
        let Some((user, password)) = user.zip(password) else {
            let reason = format!(
                "a login with {mechanism} needs a user name and a password: set it to {} required \
                 username=\"NAME\" password=\"PASSWORD\";",
                mechanism.login_module()
            );
            return Err(ConfigError::new(jaas_key, reason));
        };
        Ok(Self(match mechanism {
            Mechanism::Scram(hash) => {
                Kind::Scram { user, password: Arc::new(ScramPassword::new(hash, password)) }
            }
            _ => Kind::Plain { user, password },
        }))
    }

    /// The mechanism.
    #[must_use]
    pub fn mechanism(&self) -> Mechanism {
        match &self.0 {
            Kind::Plain { .. } => Mechanism::Plain,
            Kind::Scram { password, .. } => Mechanism::Scram(password.mechanism),
            Kind::OAuthBearer { .. } => Mechanism::OAuthBearer,
        }
    }

    /// The user name, unless it comes from a token.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match &self.0 {
            Kind::Plain { user, .. } | Kind::Scram { user, .. } => Some(user),
            Kind::OAuthBearer { .. } => None,
        }
    }

    /// Where tokens come from, if the mechanism needs one.
    #[must_use]
    pub fn token_source(&self) -> Option<&TokenSource> {
        if let Kind::OAuthBearer { source, .. } = &self.0 { Some(source) } else { None }
    }
}

fn oauth(get: Lookup<'_>, module: Option<&Module>) -> Result<Kind, ConfigError> {
    let Some(url) = get(TOKEN_URL) else {
        let reason = "OAUTHBEARER needs the URL of a token endpoint, or a file: URL of a token; \
                      unsigned tokens are not supported";
        return Err(ConfigError::new(TOKEN_URL, reason));
    };
    let extensions = module.into_iter().flat_map(|module| module.prefixed("extension_"));
    let extensions = extensions.map(|(key, value)| (key.to_owned(), value.expose().to_owned()));
    let listed = get("sasl.oauthbearer.extensions").unwrap_or_default();
    let listed = listed.split(',').filter_map(|pair| pair.trim().split_once('='));
    let extensions =
        extensions.chain(listed.map(|(key, value)| (key.to_owned(), value.to_owned()))).collect();
    if let Some(path) = file_path(TOKEN_URL, &url)? {
        return Ok(Kind::OAuthBearer { source: TokenSource::File(path), extensions });
    }
    let option = |name: &str| module.and_then(|it| it.option(name)).map(str::to_owned);
    let client = |name: &str, in_jaas: &str| {
        let key = format!("sasl.oauthbearer.client.credentials.client.{name}");
        let found = get(&key).or_else(|| get(&format!("sasl.oauthbearer.client.{name}")));
        let reason = "the token endpoint needs it; assertions are not supported";
        found.or_else(|| option(in_jaas)).ok_or_else(|| ConfigError::new(key, reason))
    };
    let endpoint = TokenEndpoint {
        url: url.trim().to_owned(),
        client_id: client("id", "clientId")?,
        client_secret: Secret::new(client("secret", "clientSecret")?),
        scope: get("sasl.oauthbearer.scope").or_else(|| option("scope")),
        tls: tls_options(module),
    };
    Ok(Kind::OAuthBearer { source: TokenSource::Endpoint(endpoint), extensions })
}

/// The options with which Kafka configures TLS towards an identity provider.
pub(crate) fn tls_options(module: Option<&Module>) -> Vec<(String, Secret)> {
    let options = module.into_iter().flat_map(|module| module.prefixed("ssl."));
    options.map(|(name, value)| (format!("ssl.{name}"), value.clone())).collect()
}

/// The path of a `file:` URL, or `None` for HTTP and HTTPS.
pub(crate) fn file_path(key: &str, url: &str) -> Result<Option<String>, ConfigError> {
    match url.trim().split_once(':') {
        Some(("file", path)) => Ok(Some(path.strip_prefix("//").unwrap_or(path).to_owned())),
        Some(("http" | "https", _)) => Ok(None),
        _ => Err(ConfigError::new(key, "expected a URL that starts with https:, http: or file:")),
    }
}

/// Rejects a class that is not Kafka's own: it may admit other users than the built-in code would.
pub(crate) fn check_classes(get: Lookup<'_>, keys: &[&str]) -> Result<(), ConfigError> {
    for key in keys {
        let Some(class) = get(key).filter(|class| !class.trim().is_empty()) else { continue };
        let name = class.trim().strip_prefix("org.apache.kafka.common.security.");
        if !name
            .and_then(|it| it.rsplit('.').next())
            .is_some_and(|it| BUILT_IN_CLASSES.contains(&it))
        {
            let reason = format!("Ottla cannot run the Java class {class}: remove this setting");
            return Err(ConfigError::new(*key, reason));
        }
    }
    Ok(())
}
