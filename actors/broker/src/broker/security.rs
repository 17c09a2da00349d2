//! The security steps of a start: loading the TLS stores, checking that the authorizer admits the
//! other nodes, and the warning about open listeners.

use std::sync::Arc;

use ottla_config::{Definition, Holder};
use ottla_config::{SecurityProtocol, SettingError, Settings};
use ottla_log::storage::Disk;
use ottla_log::storage::start::inspect_in_use;
use ottla_metadata::ConfigResource;
use ottla_runtime::blocking;
use ottla_wire::base::BrokerId;

use super::{StartError, dirs};
use crate::access::AccessControl;
use crate::controller::settings_under;
use crate::login::{Logins, uses_sasl};
use crate::protocol::Listener;
use crate::tls::Tls;

/// Loads the TLS stores, before any listener is bound.
///
/// # Errors
/// A setting or a store cannot be used.
pub(super) async fn load_tls(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
) -> Result<Arc<Tls>, StartError> {
    if !Tls::is_used(settings) {
        return Ok(Arc::default());
    }
    let (settings, disk) = (Arc::clone(settings), Arc::clone(disk));
    let loaded = blocking(move || read_tls(&settings, &*disk)).await;
    loaded.map_err(|_| StartError::Interrupted)?.map(Arc::new).map_err(StartError::Setting)
}

/// Reads the TLS stores that a node with these settings uses, whether or not it is running. Blocks.
///
/// # Errors
/// A setting or a store cannot be used.
pub fn read_tls(settings: &Settings, disk: &dyn Disk) -> Result<Tls, SettingError> {
    if !Tls::is_used(settings) {
        return Ok(Tls::default());
    }
    // A dynamic setting may have replaced a store that has since expired or been removed. If the
    // directories cannot be read, a later step of the start says so.
    let scan = inspect_in_use(disk, &dirs::startup_settings(settings));
    Tls::load(&Arc::new(match scan.ok().and_then(|scan| scan.metadata) {
        Some(it) => settings_under(settings, &it.image, BrokerId(settings.node_id)),
        None => settings.clone(),
    }))
}

/// Checks that the authorizer, if there is one, lets the other nodes in.
///
/// # Errors
/// It does not, or the log directories cannot be read.
pub(super) async fn check_authorizer(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
) -> Result<(), StartError> {
    let control = AccessControl::new(settings).filter(|_| settings.quorum.is_some());
    let Some(control) = control else { return Ok(()) };
    let on_disk = dirs::scan_in_use(settings, disk).await?.metadata.unwrap_or_default().image;
    let settings = settings_under(settings, &on_disk, BrokerId(settings.node_id));
    control.check_start(&settings, &on_disk).map_err(StartError::Setting)
}

/// Loads the SASL configuration, before any listener is bound.
///
/// # Errors
/// A setting cannot be honoured, or something that it names cannot be read.
pub(super) async fn load_logins(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
) -> Result<Arc<Logins>, StartError> {
    // Ottla accepts no dynamic SASL settings, but a directory from Kafka may have some.
    let metadata = match settings.listeners.iter().any(|listener| uses_sasl(listener.protocol)) {
        true => dirs::scan_in_use(settings, disk).await.ok().and_then(|scan| scan.metadata),
        false => None,
    };
    let (image, id) = (metadata.unwrap_or_default().image, BrokerId(settings.node_id));
    let dynamic = image.config(&ConfigResource::broker(id)).into_iter().flat_map(|it| it.keys());
    let is_used = |key: &&str| {
        key.contains("sasl.")
            && Holder::Broker.definition(key).is_none_or(Definition::refuses_updates)
    };
    let keys: Vec<&str> = dynamic.map(String::as_str).filter(is_used).collect();
    let logins = if keys.is_empty() {
        Logins::load(settings).await
    } else {
        tracing::warn!(
            "dynamic settings take precedence over the file's; to remove them, run `ottla configs \
             --alter --broker {id} --delete-config {}` and restart",
            keys.join(",")
        );
        Logins::load(&settings_under(settings, &image, id)).await
    };
    logins.map(Arc::new).map_err(StartError::Setting)
}

/// Logs one warning if other machines can use any of these listeners without authenticating.
pub(super) fn warn_of_open_listeners<'a>(
    listeners: impl Iterator<Item = &'a Arc<Listener>>,
    tls: &Tls,
) {
    let mut open: Vec<_> = listeners.filter(|it| is_open(it, tls)).map(|it| &*it.name).collect();
    open.dedup();
    if !open.is_empty() {
        tracing::warn!(
            "other machines can connect to {} without authentication: listen on 127.0.0.1, or see \
             `ottla init --secure`",
            open.join(", ")
        );
    }
}

fn is_open(listener: &Listener, tls: &Tls) -> bool {
    let authenticates = match listener.protocol {
        SecurityProtocol::Plaintext => false,
        SecurityProtocol::Ssl => {
            tls.listener(&listener.name).is_some_and(|it| it.requires_certificate())
        }
        SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl => true,
    };
    !authenticates && !listener.is_local()
}
