//! The settings in `zookeeper.properties`.

use std::path::PathBuf;
use std::str::FromStr;

/// The prefixes of the keys that ask for TLS or SASL.
const SECURITY_KEYS: [&str; 7] = [
    "secureClientPort",
    "ssl.",
    "client.portUnification",
    "authProvider.",
    "requireClientAuthScheme",
    "sessionRequireClientSASLAuth",
    "enforce.auth.",
];

const WHITELIST: &str = "4lw.commands.whitelist";

fn asks_for_security(key: &str, value: &str) -> bool {
    let key = key.strip_prefix("zookeeper.").unwrap_or(key);
    match value.eq_ignore_ascii_case("false") {
        true => key == "allowSaslFailedClients",
        false => SECURITY_KEYS.iter().any(|it| key.starts_with(it)),
    }
}

/// The settings of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `dataDir`.
    pub data_dir: PathBuf,
    /// `dataLogDir`, which is only checked for the files of Apache ZooKeeper.
    pub(crate) data_log_dir: PathBuf,
    /// `clientPortAddress`.
    pub(crate) host: Option<String>,
    /// Whether the server listens on all addresses, not on loopback, if it has no `host`.
    pub is_open_by_default: bool,
    pub(crate) port: u16,
    pub(crate) tick_ms: i32,
    pub(crate) min_session_timeout_ms: i32,
    pub(crate) max_session_timeout_ms: i32,
    /// `maxClientCnxns`: the limit on connections from one address, or 0 for none.
    pub(crate) max_client_connections: usize,
    /// `4lw.commands.whitelist`.
    pub(crate) four_letter_words: Vec<String>,
    /// The keys that have no effect.
    pub ignored: Vec<String>,
}

/// Why the settings cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} {problem}")]
pub struct ConfigError {
    /// The offending key.
    pub key: String,
    problem: &'static str,
}

fn invalid(key: &str, problem: &'static str) -> ConfigError {
    ConfigError { key: key.to_owned(), problem }
}

fn number<T: FromStr>(key: &str, value: &str) -> Result<T, ConfigError> {
    value.parse().map_err(|_| invalid(key, "is not a number in the allowed range"))
}

impl Config {
    /// Parses the keys and values of a properties file.
    ///
    /// # Errors
    /// A value is invalid, or the file asks for an ensemble, TLS or SASL.
    pub fn parse(properties: &[(String, String)]) -> Result<Self, ConfigError> {
        let mut config = Self {
            data_dir: PathBuf::new(),
            data_log_dir: PathBuf::new(),
            host: None,
            is_open_by_default: false,
            port: 2181,
            tick_ms: 3_000,
            min_session_timeout_ms: -1,
            max_session_timeout_ms: -1,
            max_client_connections: 60,
            four_letter_words: vec!["*".to_owned()],
            ignored: Vec::new(),
        };
        let own = properties.iter().map(|(key, _)| key).find(|key| key.starts_with("server."));
        for (key, value) in properties {
            match own == Some(key) {
                true => config.set_server(key, value)?,
                false => config.set(key, value.trim())?,
            }
        }
        if config.data_dir.as_os_str().is_empty() {
            return Err(invalid("dataDir", "is missing: name the directory for the znodes"));
        }
        if config.data_log_dir.as_os_str().is_empty() {
            config.data_log_dir.clone_from(&config.data_dir);
        }
        if config.tick_ms <= 0 {
            return Err(invalid("tickTime", "must be positive"));
        }
        if config.min_session_timeout_ms <= 0 {
            config.min_session_timeout_ms = config.tick_ms.saturating_mul(2);
        }
        if config.max_session_timeout_ms <= 0 {
            config.max_session_timeout_ms = config.tick_ms.saturating_mul(20);
        }
        if config.min_session_timeout_ms > config.max_session_timeout_ms {
            return Err(invalid("minSessionTimeout", "exceeds maxSessionTimeout"));
        }
        Ok(config)
    }

    /// Takes a `server.N=host:port:port[:role][;[host:]port]` line that names only this server.
    fn set_server(&mut self, key: &str, value: &str) -> Result<(), ConfigError> {
        let is_local = |host: &&str| value.trim().starts_with(host);
        self.is_open_by_default = !["localhost:", "127.", "[::1]"].iter().any(is_local);
        let Some((_, client)) = value.split_once(';') else { return Ok(()) };
        let (host, port) = client.trim().rsplit_once(':').unwrap_or(("", client.trim()));
        if !host.is_empty() {
            self.host.get_or_insert_with(|| host.trim_matches(['[', ']']).to_owned());
        }
        self.port = number(key, port)?;
        Ok(())
    }

    /// Whether the server listens on loopback because the settings name no address.
    #[must_use]
    pub fn is_local_by_default(&self) -> bool {
        self.host.is_none() && !self.is_open_by_default
    }

    /// Takes a system property of the JVM, by which Apache ZooKeeper is configured too.
    ///
    /// # Errors
    /// It asks for TLS or SASL.
    pub fn set_system_property(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        match name.strip_prefix("zookeeper.") {
            Some(key) if key == WHITELIST || asks_for_security(key, value) => self.set(key, value),
            _ => Ok(()),
        }
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), ConfigError> {
        match key {
            "dataDir" => self.data_dir = value.into(),
            "dataLogDir" => {
                self.data_log_dir = value.into();
                self.ignored.push(key.to_owned());
            }
            "clientPortAddress" => self.host = Some(value.to_owned()).filter(|it| !it.is_empty()),
            "clientPort" => self.port = number(key, value)?,
            "tickTime" => self.tick_ms = number(key, value)?,
            "minSessionTimeout" => self.min_session_timeout_ms = number(key, value)?,
            "maxSessionTimeout" => self.max_session_timeout_ms = number(key, value)?,
            "maxClientCnxns" => self.max_client_connections = number(key, value)?,
            WHITELIST => {
                self.four_letter_words = value.split(',').map(|it| it.trim().to_owned()).collect();
            }
            _ if key.starts_with("server.") || key == "dynamicConfigFile" => {
                let problem = "describes an ensemble, but this is a single server: run Apache \
                               ZooKeeper for an ensemble, or remove the line";
                return Err(invalid(key, problem));
            }
            _ if asks_for_security(key, value) => {
                let problem = "asks for TLS or SASL, which this server lacks: run Apache \
                               ZooKeeper, or remove it";
                return Err(invalid(key, problem));
            }
            _ => self.ignored.push(key.to_owned()),
        }
        Ok(())
    }
}

#[cfg(test)]
impl Config {
    /// Parses `key=value` pairs that are separated by spaces.
    pub(crate) fn of(pairs: &str) -> Result<Self, ConfigError> {
        let pairs = pairs.split(' ').filter_map(|pair| pair.split_once('='));
        Self::parse(&pairs.map(|(key, value)| (key.into(), value.into())).collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_timeouts_follow_the_tick() {
        let config = Config::of("dataDir=/d tickTime=100 admin.enableServer=false").unwrap();
        assert_eq!((config.min_session_timeout_ms, config.max_session_timeout_ms), (200, 2_000));
        assert_eq!(config.ignored, ["admin.enableServer"]);
    }

    #[test]
    fn a_single_server_line_may_name_the_client_address() {
        let config = Config::of("dataDir=/d server.1=a:2888:3888:participant;[::1]:7").unwrap();
        assert_eq!((config.host.as_deref(), config.port), (Some("::1"), 7));
    }

    #[test]
    fn the_server_is_local_unless_the_file_names_an_address() {
        let is_local =
            |pair| Config::of(&format!("dataDir=/d {pair}")).unwrap().is_local_by_default();
        assert!(is_local("clientPort=1") && is_local("server.1=localhost:2888:3888;2181"));
        assert!(!is_local("clientPortAddress=0.0.0.0") && !is_local("server.1=zk:2888:3888"));
    }

    #[test]
    fn system_properties_that_restrict_clients_are_applied_or_refused() {
        let mut config = Config::of("dataDir=/d").unwrap();
        config.set_system_property("zookeeper.4lw.commands.whitelist", "ruok").unwrap();
        assert_eq!(config.four_letter_words, ["ruok"]);
        config.set_system_property("zookeeper.sessionRequireClientSASLAuth", "false").unwrap();
        config.set_system_property("zookeeper.sessionRequireClientSASLAuth", "true").unwrap_err();
        config.set_system_property("zookeeper.allowSaslFailedClients", "false").unwrap_err();
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_name() {
        let refused = ["server.2=b:2888:3888", "secureClientPort=2182", "authProvider.1=x"];
        let invalid = ["clientPort=70000", "tickTime=0", "minSessionTimeout=90000", "dataDir="];
        for pair in refused.into_iter().chain(invalid) {
            let error = Config::of(&format!("dataDir=/d server.1=a:2888:3888 {pair}")).unwrap_err();
            assert!(pair.starts_with(&error.key), "{error}");
        }
    }
}
