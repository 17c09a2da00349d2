//! Finds a cluster's HTTP API, and the login for it, from the settings of a Kafka client.

use std::net::IpAddr;
use std::time::Duration;

use kafka_protocol::messages::DescribeClusterRequest;
use ottla_client::{Admin, ClientConfig, Route};
use ottla_metadata::reports::HttpReport;

use super::Properties;

/// How long the brokers may take to name their HTTP listeners.
const TIMEOUT: Duration = Duration::from_secs(10);

/// `NAME:PASSWORD` from a client's properties, in Java's form or librdkafka's.
#[must_use]
pub fn sasl_login(file: &Properties) -> Option<String> {
    let option = |name: &str| -> Option<String> {
        let Some(jaas) = file.get("sasl.jaas.config") else {
            return file.get(&format!("sasl.{name}")).map(str::to_owned);
        };
        let pattern = regex::Regex::new(&format!(r#"\s{name}\s*=\s*("(?:[^"\\]|\\.)*")"#)).ok()?;
        serde_json::from_str(pattern.captures(jaas)?.get(1)?.as_str()).ok()
    };
    Some(format!("{}:{}", option("username")?, option("password")?))
}

/// Asks the brokers in turn, until one gives a report that `is_enough`. Other kinds of brokers
/// give none.
pub(crate) async fn find_report(
    config: ClientConfig,
    is_enough: impl Fn(&HttpReport) -> bool,
) -> Option<HttpReport> {
    let find = async {
        let admin = Admin::start(config).ok()?;
        for broker in admin.describe_cluster().await.ok()?.brokers {
            let request = DescribeClusterRequest::default()
                .with_unknown_tagged_field(HttpReport::TAG, bytes::Bytes::new());
            let route = Route::Broker(ottla_wire::base::BrokerId(broker.broker_id.0));
            let Ok(response) = admin.ask(route, request).await else { continue };
            let field = response.unknown_tagged_fields.get(&HttpReport::TAG)?;
            let report = serde_json::from_slice(field).ok().filter(&is_enough);
            if report.is_some() {
                return report;
            }
        }
        None
    };
    tokio::time::timeout(TIMEOUT, find).await.ok()?
}

/// The scheme, host and port of a URL, with one name for all loopback addresses.
pub(crate) fn origin(url: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = url.split_once("://").filter(|_| !url.contains(','))?;
    let authority = rest.split('/').next()?;
    let (host, port) = authority.rsplit_once(':').unwrap_or((authority, ""));
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    Some((scheme, if address.is_ok_and(|it| it.is_loopback()) { "localhost" } else { host }, port))
}

/// Whether no network can read a password that is sent to `url`.
pub(crate) fn is_private(url: &str) -> bool {
    matches!(origin(url), Some(("https", ..) | (_, "localhost", _)))
}
