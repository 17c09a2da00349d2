//! Checks the ZooKeeper ensemble in which a cluster's brokers register.

use std::sync::Arc;
use std::time::Duration;

use ottla_bridge::Ensemble;
use ottla_bridge::layout::{ACL_CHANGES, OWNER};
use ottla_client::Tcp;
use ottla_client::admin::ConfigEntry;
use ottla_inspect::doctor::Section;
use ottla_log::storage::check::Severity;

const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

/// Checks the ensemble in the `settings` of the broker on `host`.
pub(super) async fn check(host: &str, settings: &[ConfigEntry], section: &mut Section) {
    let entry = settings.iter().find(|entry| entry.name == "zookeeper.connect");
    let connect = entry.and_then(|entry| entry.value.as_deref()).unwrap_or_default();
    let is_local =
        Ensemble::is_loopback(host) || rustix::system::uname().nodename().to_str() == Ok(host);
    // Another machine's loopback address cannot be checked from here.
    if connect.is_empty() || Ensemble::is_loopback(connect) && !is_local {
        return;
    }
    let place = format!("ZooKeeper {connect}");
    let session = match Ensemble::new(connect, SESSION_TIMEOUT, Arc::new(Tcp)).connect().await {
        Ok(session) => session,
        Err(error) => {
            let what = format!("cannot be reached from this machine: {error}");
            let advice = "start it if it is down: new brokers, old consumers and commands with \
                          --zookeeper need it";
            return section.add(Severity::Warning, place, what, advice);
        }
    };
    // A Kafka cluster does execute these notifications.
    let is_ottla = session.stat(OWNER).await.is_ok();
    for parent in ACL_CHANGES.into_iter().filter(|_| is_ottla) {
        if let Ok(count @ 1..) = session.stat(parent).await.map(|stat| stat.num_children) {
            let what = format!("{count} ACL change(s) that were written there are not in force");
            let advice = format!(
                "repeat them with `ottla acls --bootstrap-server`, then run `ottla \
                 zookeeper-shell {connect} deleteall {parent}`"
            );
            section.add(Severity::Error, &*place, what, advice);
        }
    }
    session.close().await;
}
