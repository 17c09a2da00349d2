//! Metrics of the authorizer and of client quotas. A series appears with its first event.

use std::fmt;

use ottla_metadata::quota::QuotaKind;

use super::Page;
use crate::metrics::gather::Broker;

impl Page<'_> {
    pub(super) fn access(&mut self, broker: &Broker) -> fmt::Result {
        self.counters(
            "ottla_access_denied",
            "Operations that the authorizer denied, whether they were logged or not.",
            broker.denials.iter().map(|((kind, operation), count)| {
                ([("resource", kind.to_string()), ("operation", operation.to_string())], *count)
            }),
        )?;
        let paused = QuotaKind::ALL.into_iter().zip(broker.throttled_seconds);
        self.counters(
            "ottla_quota_throttle_seconds",
            "The time for which client quotas have paused connections.",
            paused
                .filter(|(_, seconds)| *seconds > 0.0)
                .map(|(kind, seconds)| ([("quota", kind.key())], seconds)),
        )
    }
}
