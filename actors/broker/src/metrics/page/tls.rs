//! TLS metrics: the time that each listener's certificate has left, and failures.

use std::fmt;

use super::Page;
use crate::tls::TlsView;

impl Page<'_> {
    pub(super) fn tls(&mut self, views: &[TlsView]) -> fmt::Result {
        let labelled = || views.iter().map(|view| ([("listener", view.listener.as_str())], view));
        self.gauges(
            "ottla_tls_certificate_expiry_days",
            "Days until the first certificate in the listener's chain expires.",
            labelled().filter_map(|(labels, view)| Some((labels, view.days_left?))),
        )?;
        self.gauges(
            "ottla_tls_reload_failed",
            "1 while the listener's changed stores cannot be loaded; the log says why.",
            labelled().map(|(labels, view)| (labels, i64::from(view.has_failed_reload))),
        )?;
        self.counters(
            "ottla_tls_handshake_failures",
            "TLS handshakes that failed or timed out.",
            labelled().map(|(labels, view)| (labels, view.failed_handshakes)),
        )
    }
}
