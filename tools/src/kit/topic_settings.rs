//! Conveniences and warnings for the commands that change topic settings.

use kafka_protocol::protocol::StrBytes;
use ottla_client::messages::ApiVersionsRequest;
use ottla_client::{Admin, Route};

use super::{ParsedArgs, times};

/// What a user needs to know about a topic with `cleanup.policy=compact`.
pub const NOT_COMPACTED: &str =
    "log compaction is not supported yet, so records with the same key are all kept";

/// Whether a `cleanup.policy` value includes compaction.
pub fn asks_for_compaction(policy: &str) -> bool {
    policy.split(',').any(|part| part.trim() == "compact")
}

/// Whether the cluster is Ottla rather than Kafka, judging by the features that it supports.
pub async fn is_ottla(admin: &Admin) -> bool {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("ottla"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    let response = admin.ask(Route::Any, request).await;
    response.is_ok_and(|it| it.supported_features.iter().any(|it| it.name.starts_with("ottla.")))
}

impl ParsedArgs {
    /// Converts a duration such as `7d` to milliseconds, if `key` takes milliseconds and the
    /// command runs as `ottla NAME`. Returns any other value unchanged.
    pub(crate) fn setting_value(&self, key: &str, value: &str) -> String {
        let ms = times::age_ms(value).filter(|_| self.is_native() && key.ends_with(".ms"));
        ms.map_or_else(|| value.to_owned(), |ms| ms.to_string())
    }

    /// Warns if `ottla NAME` has given a topic a `cleanup.policy` that the cluster does not apply.
    pub(crate) async fn warn_of_compaction(&self, admin: &Admin, policy: Option<&str>) {
        if self.is_native() && policy.is_some_and(asks_for_compaction) && is_ottla(admin).await {
            eprintln!("WARN {NOT_COMPACTED}");
        }
    }
}
