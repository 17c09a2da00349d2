//! Runs a server: the `ServerActor` owns the state machine and the files, and the `Acceptor` starts
//! a `Connection` for each client. All share one core.

mod acceptor;
mod actor;
mod connection;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;

use ottla_log::storage::Disk;
use ottla_runtime::{
    Child, Cores, ExitReason, LastResort, Registry, RestartPolicy, Supervisor, listen_on,
    listen_on_loopback, watch,
};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::acceptor::Acceptor;
use self::actor::ServerActor;
use crate::config::Config;
use crate::store::{Store, StoreError};

/// The memory for large requests that are being read or logged.
const REQUEST_MEMORY_BYTES: usize = 64 << 20;

/// Why a server did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its files cannot be used.
    #[error("{0}")]
    Store(StoreError),
    /// It cannot listen on this port.
    #[error(
        "cannot listen on port {0}: {1}; stop the program that uses it, or change clientPort or \
         clientPortAddress"
    )]
    Listen(u16, io::Error),
    /// Its thread cannot be created.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

/// What the actors of one server share.
struct Shared {
    config: Arc<Config>,
    /// Locked until a worker thread has finished its write, so that a restarted actor loads that.
    store: Arc<tokio::sync::Mutex<Store>>,
    /// The address of the current `ServerActor`.
    server: Registry<(), ServerActor>,
    request_memory: Arc<Semaphore>,
    /// Why the server cannot go on, once that is so.
    failure: watch::Sender<Option<String>>,
}

impl Shared {
    fn fail(&self, why: String) {
        self.failure.send_modify(|first| _ = first.get_or_insert(why));
    }
}

/// A running ZooKeeper server.
pub struct Server {
    address: SocketAddr,
    supervisor: Supervisor,
    failure: watch::Receiver<Option<String>>,
}

impl Server {
    /// Loads the znodes and starts to serve. Blocks.
    ///
    /// # Errors
    /// The files or the port cannot be used.
    pub fn start(mut config: Config, disk: Arc<dyn Disk>) -> Result<Self, StartError> {
        let opened = Store::open(disk, &config.data_dir, &config.data_log_dir);
        let mut store = opened.map_err(StartError::Store)?;
        let loaded = Mutex::new(Some(store.load().map_err(StartError::Store)?));
        let listening = listen(&config).and_then(|all| {
            let first = all.first().ok_or(io::ErrorKind::AddrNotAvailable)?;
            Ok((first.local_addr()?, all))
        });
        let (address, listeners) = listening.map_err(|it| StartError::Listen(config.port, it))?;
        config.port = address.port();
        let cores = Arc::new(Cores::start(1, false).map_err(StartError::Thread)?);
        let supervisor = Supervisor::new(cores, RestartPolicy::default());
        let (failure, failed) = watch::channel(None);
        let shared = Arc::new(Shared {
            config: Arc::new(config),
            store: Arc::new(store.into()),
            server: Registry::new(),
            request_memory: Arc::new(Semaphore::new(REQUEST_MEMORY_BYTES)),
            failure,
        });
        let [owner, published, stopped] = [(); 3].map(|()| Arc::clone(&shared));
        let last_resort =
            LastResort::offline(move |why: ExitReason| stopped.fail(format!("the server {why}")));
        let server = Child::new("zookeeper server", 0, last_resort, move |_, exit_notice| {
            ServerActor::new(Arc::clone(&owner), loaded.lock().take(), exit_notice)
        });
        supervisor.start(server.publish(move |route| published.server.publish((), route)));
        for listener in listeners.into_iter().map(Arc::new) {
            let shared = Arc::clone(&shared);
            supervisor.start(Child::new(
                "zookeeper acceptor",
                0,
                LastResort::KeepTrying,
                move |_, it| Acceptor::new(Arc::clone(&shared), Arc::clone(&listener), it),
            ));
        }
        Ok(Self { address, supervisor, failure: failed })
    }

    /// The address that the server listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until the server cannot go on, as when its disk is full, and returns why.
    pub async fn failure(&mut self) -> String {
        let failure = self.failure.wait_for(Option::is_some).await;
        failure.ok().and_then(|why| why.clone()).unwrap_or_else(|| "the server stopped".to_owned())
    }

    /// Closes all connections. Sessions survive until the next start.
    pub async fn stop(self) {
        self.supervisor.close();
        self.supervisor.cores().stop().await;
    }
}

fn listen(config: &Config) -> io::Result<Vec<TcpListener>> {
    let listeners = match &config.host {
        Some(host) => vec![listen_on((host.as_str(), config.port))?],
        None if config.is_local_by_default() => listen_on_loopback(config.port, &listen_on)?,
        None => match listen_on((Ipv6Addr::UNSPECIFIED, config.port)) {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                vec![listen_on((Ipv4Addr::UNSPECIFIED, config.port))?]
            }
            dual_stack => vec![dual_stack?],
        },
    };
    listeners.iter().try_for_each(|it| it.set_nonblocking(true))?;
    Ok(listeners)
}
