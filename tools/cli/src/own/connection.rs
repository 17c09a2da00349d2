//! The options with which a command finds its cluster.

use ottla_client::ClientConfig;
use ottla_tools::kit::{Properties, contexts};

use crate::failure::Failure;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Connection {
    /// Bootstrap servers [default: those of the current context, else localhost:9092]
    #[arg(long, short, value_name = "HOST:PORT", alias = "broker-list")]
    bootstrap_server: Option<String>,
    /// The cluster to connect to, as named in `ottla context list`
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// A properties file for the client that connects to the brokers
    #[arg(long, value_name = "FILE")]
    command_config: Option<String>,
}

impl Connection {
    /// Builds the client configuration from the command line, or else from the named or current
    /// context.
    pub(super) fn client(&self) -> Result<ClientConfig, Failure> {
        let given = self.bootstrap_server.as_deref();
        let context = match (given, &self.context) {
            (Some(_), None) => None,
            (_, named) => contexts::resolve(named.as_deref()).map_err(Failure::Context)?,
        };
        let address = given.or(context.as_ref().map(|(_, context)| &*context.bootstrap_server));
        let mut config = ClientConfig::new(address.unwrap_or(contexts::DEFAULT_ADDRESS));
        let of_context = context.and_then(|(_, context)| context.command_config);
        let mut properties = Properties::default();
        let mut files = of_context.iter().chain(&self.command_config);
        let read =
            files.try_for_each(|path| Properties::file(path).map(|it| properties.extend(it)));
        read.and_then(|()| properties.client(&mut config))
            .map_err(|error| Failure::Context(error.to_string()))?;
        Ok(config)
    }
}
