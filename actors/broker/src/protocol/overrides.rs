//! Resolves the hosts in `max.connections.per.ip.overrides`, which may be names.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_config::{SettingError, Settings};
use ottla_runtime::monotonic_ms;

/// The name of the setting.
pub(crate) const OVERRIDES: &str = "max.connections.per.ip.overrides";
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a name that did not resolve is tried again.
const RETRY_MS: u64 = 60_000;

/// The limits of single addresses.
#[derive(Default)]
pub(super) struct Overrides {
    configured: BTreeMap<String, i32>,
    pub(super) by_address: BTreeMap<IpAddr, i32>,
    /// A host without an address, if there is one.
    unresolved: Option<String>,
    retry_at_ms: Option<u64>,
}

impl Overrides {
    /// Gives every address of a name that name's limit, unless the address is listed itself.
    async fn resolve(settings: &Settings) -> Self {
        let configured = &settings.max_connections_per_ip_overrides;
        let lookups = configured.iter().map(|(host, limit)| async move {
            let host = host.trim_matches(['[', ']']);
            let found =
                tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
            (host, *limit, Vec::from_iter(found.into_iter().flatten().flatten()))
        });
        let mut hosts = join_all(lookups).await;
        hosts.sort_by_key(|(host, ..)| host.parse::<IpAddr>().is_ok());
        let mut overrides = Self { configured: configured.clone(), ..Self::default() };
        for (host, limit, addresses) in hosts {
            overrides.by_address.extend(addresses.iter().map(|it| (it.ip().to_canonical(), limit)));
            if addresses.is_empty() {
                overrides.unresolved = Some(host.to_owned());
            }
        }
        overrides
    }

    /// The overrides under `settings`; `None` if these are still current.
    pub(super) async fn successor(&self, settings: &Settings) -> Option<Self> {
        if self.configured == settings.max_connections_per_ip_overrides
            && self.retry_at_ms.is_none_or(|at_ms| monotonic_ms() < at_ms)
        {
            return None;
        }
        let mut next = Self::resolve(settings).await;
        if let Some(host) = &next.unresolved {
            tracing::error!(host, "cannot resolve a host in {OVERRIDES}; retrying in a minute");
            next.retry_at_ms = Some(monotonic_ms() + RETRY_MS);
        }
        Some(next)
    }
}

/// Checks that every host in the overrides has an address.
///
/// # Errors
/// One has none, so that its limit would not apply.
pub(crate) async fn resolve_overrides(settings: &Settings) -> Result<(), SettingError> {
    let Some(host) = Overrides::resolve(settings).await.unresolved else { return Ok(()) };
    Err(SettingError::Conflict {
        key: OVERRIDES.to_owned(),
        value: settings.get(OVERRIDES).unwrap_or_default().to_owned(),
        reason: format!("{host} is neither an IP address nor a name that resolves"),
    })
}
