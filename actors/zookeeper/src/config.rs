//! The settings in `zookeeper.properties`.

use std::path::PathBuf;
use std::str::FromStr;
use std::{error, fmt};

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

/// The settings of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `dataDir`.
    pub data_dir: PathBuf,
    /// `dataLogDir`, which is only checked for the files of Apache ZooKeeper.
    pub(crate) data_log_dir: PathBuf,
    /// `clientPortAddress`; `None` means all addresses.
    pub(crate) host: Option<String>,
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The offending key.
    pub key: String,
    problem: &'static str,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.key, self.problem)
    }
}

impl error::Error for ConfigError {}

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
            port: 2181,
            tick_ms: 3_000,
            min_session_timeout_ms: -1,
            max_session_timeout_ms: -1,
            max_client_connections: 60,
            four_letter_words: vec!["*".to_owned()],
            ignored: Vec::new(),
        };
        properties.iter().try_for_each(|(key, value)| config.set(key, value.trim()))?;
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
            "4lw.commands.whitelist" => {
                self.four_letter_words = value.split(',').map(|it| it.trim().to_owned()).collect();
            }
            _ if key.starts_with("server.") || key == "dynamicConfigFile" => {
                let problem = "describes an ensemble, but this is a single server: run Apache \
                               ZooKeeper for an ensemble, or remove the line";
                return Err(invalid(key, problem));
            }
            _ if SECURITY_KEYS.iter().any(|it| key.starts_with(it)) && value != "false" => {
                let problem = "asks for TLS or SASL, which this server lacks: run Apache \
                               ZooKeeper, or remove the line";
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
    fn what_cannot_be_honoured_is_refused_by_name() {
        let refused = ["server.1=a:2888:3888", "secureClientPort=2182", "authProvider.1=x"];
        let invalid = ["clientPort=70000", "tickTime=0", "minSessionTimeout=90000", "dataDir="];
        for pair in refused.into_iter().chain(invalid) {
            let error = Config::of(&format!("dataDir=/d {pair}")).unwrap_err();
            assert!(pair.starts_with(&error.key), "{error}");
        }
    }
}
