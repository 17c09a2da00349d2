//! The settings of a broker that registers in ZooKeeper.

use super::Settings;
use crate::error::SettingError;
use crate::values::Values;

/// Kafka's default for `zookeeper.session.timeout.ms`.
const SESSION_TIMEOUT_MS: u64 = 18_000;

/// The ZooKeeper ensemble of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ZooKeeperSettings {
    /// `zookeeper.connect`: `host:port` of each server, then an optional chroot.
    pub connect: String,
    /// `zookeeper.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// `zookeeper.connection.timeout.ms`, else the session timeout.
    pub connection_timeout_ms: u64,
    /// A key that asks for TLS or for ACLs on the znodes. Ottla has neither, so it does not use the
    /// ensemble at all.
    pub unsupported: Option<&'static str>,
}

impl ZooKeeperSettings {
    pub(super) fn of(values: &Values) -> Result<Option<Self>, SettingError> {
        let connect = values.read::<Option<String>>("zookeeper.connect")?.unwrap_or_default();
        if connect.trim().is_empty() {
            return Ok(None);
        }
        let timeout = |key: &str, default: u64| -> Result<u64, SettingError> {
            let given = values.read::<Option<i32>>(key)?;
            Ok(given.and_then(|ms| ms.try_into().ok()).unwrap_or(default))
        };
        let session_timeout_ms = timeout("zookeeper.session.timeout.ms", SESSION_TIMEOUT_MS)?;
        let is_on =
            |key: &&str| values.text(key).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
        Ok(Some(Self {
            connect: connect.trim().to_owned(),
            session_timeout_ms,
            connection_timeout_ms: timeout("zookeeper.connection.timeout.ms", session_timeout_ms)?,
            unsupported: ["zookeeper.ssl.client.enable", "zookeeper.set.acl"]
                .into_iter()
                .find(is_on),
        }))
    }
}

impl Settings {
    /// `reserved.broker.max.id`, if the settings leave the broker's id to ZooKeeper.
    #[doc(hidden)]
    #[must_use]
    pub fn generates_id_above(&self) -> Option<i32> {
        let values = &self.values;
        let has_id = values.given("node.id").is_some() && values.causes("node.id").is_empty()
            || values.read::<i32>("broker.id").ok()? >= 0;
        let is_enabled = self.quorum.as_ref()?.uses_zookeeper()
            && values.read::<bool>("broker.id.generation.enable").ok()?;
        values.read("reserved.broker.max.id").ok().filter(|_| is_enabled && !has_id)
    }

    /// These settings with an id that ZooKeeper has generated, now or at an earlier start.
    #[doc(hidden)]
    #[must_use]
    pub fn with_generated_id(&self, node_id: i32) -> Self {
        let mut settings = Self { node_id, ..self.clone() };
        settings.values.set_derived("node.id", &node_id.to_string(), &["zookeeper.connect"]);
        settings
    }
}

#[cfg(test)]
mod tests {
    use crate::Settings;

    #[test]
    fn the_controller_listener_follows_the_inter_broker_listener() {
        let quorum = |more: &[(&str, &str)]| {
            let pairs = [("zookeeper.connect", "zk:1")].into_iter().chain(more.iter().copied());
            Settings::with(pairs).unwrap().quorum.unwrap()
        };
        let (inner, outer) = ("PLAINTEXT://10.0.0.1:1", "PLAINTEXT://b:2");
        let derived = quorum(&[("listeners", inner), ("advertised.listeners", outer)]);
        assert!(derived.uses_zookeeper());
        assert_eq!(derived.listener.unwrap().to_string(), "CONTROLLER://10.0.0.1:0");
        assert_eq!(derived.advertised, Some(("b".to_owned(), 0)));
        let both = ("listeners", "PLAINTEXT://:1,PEERS://:2");
        let names = ("controller.listener.names", "PEERS");
        assert_eq!(quorum(&[both, names]).listener.unwrap().to_string(), "PEERS://:2");
        let servers = ("controller.quorum.bootstrap.servers", "a:2");
        assert!(!quorum(&[both, names, servers]).uses_zookeeper());
    }
}
