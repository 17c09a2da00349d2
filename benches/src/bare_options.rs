//! The options of the bare server, which are parsed even on systems that cannot run it.

use std::path::PathBuf;

/// Run the bare server: a performance baseline for brokers, not a broker itself.
///
/// One thread does only the kernel work that every broker needs: receive, verify checksums, append,
/// replicate, respond. It supports only the requests of `bench produce`, `e2e`, `conns` and
/// `topics`, and of librdkafka without a group. It listens on loopback, trusts its client, offers
/// no durability, serves only the newest batches, and removes its data on exit.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct BareOptions {
    /// Port on 127.0.0.1; 0 picks a free port
    #[arg(long, value_name = "PORT", default_value_t = 0)]
    pub port: u16,
    /// The ports of all servers of a cluster, including --port; each replicates every partition
    #[arg(long, value_name = "PORT,PORT,…", value_delimiter = ',', requires = "port")]
    pub cluster: Vec<u16>,
    /// Write the address to this file once the server is listening
    #[arg(long, value_name = "FILE")]
    pub port_file: Option<PathBuf>,
    /// Parent of the data directory, which is removed on exit [default: the system's temporary
    /// directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}
