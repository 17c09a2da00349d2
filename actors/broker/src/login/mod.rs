//! SASL on this node's listeners. The mechanisms and the state machine are in `ottla-sasl`.
//!
//! | file | provides |
//! |---|---|
//! | `load` | [`Logins`] from the settings and the files that they name |
//! | `frames` | `ConnectionLogin`: sees each frame of a connection before the dispatcher does |
//! | `keys` | an identity provider's public keys, and the actor that keeps them current |
//! | `failures` | the rate-limited log of failed logins |

mod failures;
mod frames;
pub(crate) mod groups_claim;
mod keys;
mod load;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
pub(crate) use frames::{Completed, ConnectionLogin, LOGIN_TIMEOUT, StoredLogin, Verdict};
use ottla_config::SecurityProtocol;
use ottla_metadata::{MetadataImage, ScramChange, StoredCredential};
use ottla_runtime::Supervisor;
use ottla_sasl::{Credentials, ListenerConfig, ScramCredential};

use self::failures::FailureLog;
use self::keys::Keys;

/// The SASL configuration of a node. It is empty if no listener uses SASL.
#[derive(Default)]
pub struct Logins {
    /// The SASL listeners that this node opens, by name.
    listeners: BTreeMap<String, Arc<ListenerLogin>>,
    /// What this node logs in with at other nodes, by the name of their listener.
    own: BTreeMap<String, Credentials>,
    /// The first SCRAM users of a cluster that has never had any.
    bootstrap_users: Arc<[ScramChange]>,
    /// The metadata on the node's disk, until it has caught up with the quorum. The voters must log
    /// in to each other before they can commit and apply anything.
    pub(crate) previous_image: Arc<ArcSwapOption<MetadataImage>>,
    pub(crate) sign_on_failures: FailureLog,
    /// Stands in for a SASL listener, so that HTTP can check passwords without one.
    scram_only: OnceLock<Arc<ListenerLogin>>,
}

/// What the connections of one listener share.
#[derive(Default)]
struct ListenerLogin {
    name: String,
    config: Arc<ListenerConfig>,
    /// Present if OAUTHBEARER is enabled.
    keys: Option<Arc<Keys>>,
    failures: FailureLog,
}

impl Logins {
    /// The login state for a new connection, if its listener uses SASL. `image` has the SCRAM
    /// users.
    pub(crate) fn begin(
        &self,
        listener: &str,
        protocol: SecurityProtocol,
        image: &Arc<ArcSwap<MetadataImage>>,
    ) -> Option<Box<ConnectionLogin>> {
        uses_sasl(protocol).then(|| {
            // The default admits nobody, so an unknown listener is not left open.
            let listener = self.listeners.get(listener).cloned().unwrap_or_default();
            Box::new(ConnectionLogin::new(
                listener,
                Arc::clone(image),
                Arc::clone(&self.previous_image),
            ))
        })
    }

    /// The state for checking the password of a SCRAM user in `image`, without a listener.
    pub(crate) fn begin_scram(&self, image: &Arc<ArcSwap<MetadataImage>>) -> Box<ConnectionLogin> {
        let listener = Arc::clone(self.scram_only.get_or_init(|| {
            let config = Arc::new(ListenerConfig::scram_only());
            Arc::new(ListenerLogin { config, ..ListenerLogin::default() })
        }));
        Box::new(ConnectionLogin::new(
            listener,
            Arc::clone(image),
            Arc::clone(&self.previous_image),
        ))
    }

    /// What this node logs in with at the listener of this name on other nodes, if it uses SASL.
    pub(crate) fn own(&self, listener: &str) -> Option<&Credentials> {
        self.own.get(listener)
    }

    pub(crate) fn bootstrap_users(&self) -> Arc<[ScramChange]> {
        Arc::clone(&self.bootstrap_users)
    }

    /// Starts an actor for each listener that needs an identity provider's keys.
    pub(crate) fn start_key_refresh(&self, supervisor: &Supervisor) {
        for (name, listener) in &self.listeners {
            if let Some(keys) = &listener.keys {
                keys::start_refresh(supervisor, name, keys);
            }
        }
    }
}

pub(crate) fn uses_sasl(protocol: SecurityProtocol) -> bool {
    matches!(protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
}

/// The metadata that logins are checked against: that from the disk while the node starts, unless
/// it has none there.
pub(crate) fn users_image(
    current: &ArcSwap<MetadataImage>,
    previous: &ArcSwapOption<MetadataImage>,
) -> Arc<MetadataImage> {
    let on_disk = previous.load_full().filter(|it| it.brokers().next().is_some());
    on_disk.unwrap_or_else(|| current.load_full())
}

/// Whether another node has registered, and so may log in to this one.
pub(crate) fn has_other_nodes(image: &MetadataImage) -> bool {
    image.brokers().nth(1).is_some()
}

/// Converts a credential for the metadata log.
pub(crate) fn to_stored(credential: ScramCredential) -> StoredCredential {
    let ScramCredential { salt, stored_key, server_key, iterations } = credential;
    StoredCredential { salt, stored_key, server_key, iterations }
}

pub(crate) fn from_stored(credential: StoredCredential) -> ScramCredential {
    let StoredCredential { salt, stored_key, server_key, iterations } = credential;
    ScramCredential { salt, stored_key, server_key, iterations }
}
