//! The options with which a command finds its cluster.

use std::cell::OnceCell;

use ottla_client::ClientConfig;
use ottla_tools::kit::{Cluster, Properties, Stop, Target, remember_cluster};

use crate::failure::Failure;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Connection {
    /// Bootstrap servers [default: those of --command-config or the context, else localhost:9092]
    #[arg(long, short, global = true, value_name = "HOST:PORT", alias = "broker-list")]
    pub(super) bootstrap_server: Option<String>,
    /// The cluster to connect to, as named in `ottla context list`
    #[arg(long, global = true, value_name = "NAME")]
    pub(super) context: Option<String>,
    /// A client properties file with the address, the TLS settings and the login
    #[arg(long, global = true, value_name = "FILE")]
    pub(super) command_config: Option<String>,
    /// The file's settings are kept, because a pipe can be read only once.
    #[arg(skip)]
    file: OnceCell<Box<Properties>>,
}

impl Connection {
    /// The settings of `--command-config`.
    pub(super) fn file(&self) -> Result<&Properties, Stop> {
        if let Some(file) = self.file.get() {
            return Ok(file);
        }
        let file = self.command_config.as_deref().map(Properties::file).transpose()?;
        Ok(self.file.get_or_init(|| Box::new(file.unwrap_or_default())))
    }

    pub(super) fn cluster(&self) -> Result<Cluster, Stop> {
        let address = self.bootstrap_server.as_deref();
        Cluster::resolve(address, self.context.as_deref(), self.file()?.clone())
    }

    pub(super) fn client(&self) -> Result<ClientConfig, Failure> {
        Ok(self.cluster()?.client()?)
    }

    /// The cluster, for the guard.
    pub(super) fn targets(&self) -> Result<Vec<Target>, Stop> {
        let mut config = self.cluster()?.client()?;
        remember_cluster(&mut config);
        Ok(vec![Target::Brokers(Box::new(config))])
    }
}
