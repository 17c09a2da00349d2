//! The registry's own thread. It starts at first use, and stops with the registry or its client.
//!
//! Parsing a schema there delays no other work of the client, and a decoder on any other thread can
//! wait for it.

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use ottla_client::task::{StopSignal, TaskHandle, spawn};
use ottla_client::{Client, ClientConfig, Error};
use tokio::sync::{OnceCell, oneshot};

use crate::error::Result;

/// What runs on the thread for as long as that exists.
pub(crate) type Main = Box<dyn FnOnce(Client, StopSignal) -> LocalBoxFuture<'static, ()> + Send>;

pub(crate) struct Worker {
    owner: Client,
    config: ClientConfig,
    main: Box<dyn Fn() -> Main + Send + Sync>,
    /// The client whose actors and jobs run on the thread.
    running: OnceCell<(Client, TaskHandle)>,
}

impl Worker {
    pub(crate) fn new(
        owner: Client,
        config: ClientConfig,
        main: impl Fn() -> Main + Send + Sync + 'static,
    ) -> Self {
        Self { owner, config, main: Box::new(main), running: OnceCell::new() }
    }

    /// A thread that only runs jobs. Its client never connects.
    pub(crate) fn without_cluster() -> Self {
        let config = ClientConfig::new("");
        let idle = || -> Main { Box::new(|_, _| std::future::pending().boxed_local()) };
        Self::new(Client::from_config(config.clone()), config, idle)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.owner.is_closed()
    }

    async fn start(&self) -> Result<(Client, TaskHandle), Error> {
        let (config, main, (started, client)) =
            (self.config.clone(), (self.main)(), oneshot::channel());
        let task = spawn(&self.owner, "ottla-schemas", async move |stop| {
            let client = Client::on_current_thread(config);
            _ = started.send(client.clone());
            tokio::select! {
                () = stop.requested() => {}
                () = main(client.clone(), stop.clone()) => {}
            }
            client.close().await;
        })?;
        Ok((client.await.map_err(|_| Error::Closed)?, task))
    }

    /// Runs a job on the thread. It continues if the result is dropped, and a panic fails only it.
    pub(crate) async fn run<T: Send + 'static, F: Future<Output = Result<T>> + 'static>(
        &self,
        job: impl FnOnce(Client) -> F + Send + 'static,
    ) -> Result<T> {
        let (client, _) = self.running.get_or_try_init(|| self.start()).await?;
        let own = client.clone();
        client.run(move || job(own).map(Ok)).await?
    }
}
