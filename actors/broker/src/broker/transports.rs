//! The transports by which a node reaches the controller and inter-broker listeners of other nodes.
//! Each uses the security protocol and the settings of this node's listener of the same name.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use ottla_client::{ByteStream, Security, Tcp, Transport};
use ottla_config::{SecurityProtocol, SettingError, Settings};
use ottla_log::storage::Disk;
use ottla_tls::HandshakeError;

use super::StartError;
use super::security::{load_logins, load_tls};
use crate::login::Logins;
use crate::tls::{FALLBACK, Tls, falls_back};

/// How a node reaches the others.
#[derive(Clone)]
pub(super) struct Transports {
    pub(super) controllers: Arc<dyn Transport>,
    pub(super) brokers: Arc<dyn Transport>,
}

impl Transports {
    /// Secures the connections of `network`.
    ///
    /// # Errors
    /// The settings lack what a listener's protocol needs.
    pub(super) fn new(
        settings: &Settings,
        tls: &Tls,
        logins: &Logins,
        network: &Arc<dyn Transport>,
    ) -> Result<Self, StartError> {
        let (controllers, brokers) = (Arc::clone(network), Arc::clone(network));
        let Some((name, protocol)) = settings.controller_protocol() else {
            return Ok(Self { controllers, brokers });
        };
        let mut controllers = node_security(name, tls, logins)?.over(controllers);
        if falls_back(settings) {
            if protocol != SecurityProtocol::Ssl {
                let reason = format!("it needs SSL on the controller listener {name}");
                let (key, value) = (FALLBACK.to_owned(), "true".to_owned());
                return Err(StartError::Setting(SettingError::Conflict { key, value, reason }));
            }
            tracing::warn!("the controller listener allows PLAINTEXT until {FALLBACK} is removed");
            controllers = Arc::new(Fallback { secured: controllers, plain: Arc::clone(network) });
        }
        let brokers =
            node_security(&settings.inter_broker_listener_name, tls, logins)?.over(brokers);
        Ok(Self { controllers, brokers })
    }
}

/// The transport to the controllers, for a node that is not running.
///
/// # Errors
/// The settings of TLS or SASL cannot be used.
pub(crate) async fn controller_transport(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
) -> Result<Arc<dyn Transport>, StartError> {
    let tls = load_tls(settings, disk).await?;
    let logins = load_logins(settings, disk).await?;
    let network: Arc<dyn Transport> = Arc::new(Tcp);
    Ok(Transports::new(settings, &tls, &logins, &network)?.controllers)
}

fn node_security(listener: &str, tls: &Tls, logins: &Logins) -> Result<Security, StartError> {
    let security = tls.node_security(listener).unwrap_or_default();
    let Some(credentials) = logins.own(listener) else { return Ok(security) };
    security.with_login(credentials.clone()).map_err(|error| {
        let (key, value, reason) = (error.key, "[hidden]".to_owned(), error.reason);
        StartError::Setting(SettingError::Conflict { key, value, reason })
    })
}

/// Uses TLS, and PLAINTEXT with a node that does not respond to TLS.
struct Fallback {
    secured: Arc<dyn Transport>,
    plain: Arc<dyn Transport>,
}

impl Transport for Fallback {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        let lacks_tls = |error: &io::Error| {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<HandshakeError>());
            error.kind() == ErrorKind::InvalidData
                && matches!(cause, Some(HandshakeError::NoResponse))
        };
        Box::pin(async move {
            match self.secured.connect(host, port).await {
                Err(error) if lacks_tls(&error) => self.plain.connect(host, port).await,
                connected => connected,
            }
        })
    }

    fn probe<'a>(&'a self, host: &'a str, port: u16) -> LocalBoxFuture<'a, io::Result<()>> {
        self.plain.probe(host, port)
    }

    fn resolve<'a>(&'a self, host: &'a str) -> LocalBoxFuture<'a, io::Result<Vec<IpAddr>>> {
        self.secured.resolve(host)
    }

    fn is_local(&self, address: IpAddr) -> bool {
        self.plain.is_local(address)
    }
}
