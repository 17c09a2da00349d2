//! The bare server: a baseline that does only the kernel work that every broker needs.
//!
//! One thread receives complete requests, verifies each batch's checksum, and appends the batch to
//! its partition's file. All requests read by one `recv` call are answered with one `send` call.
//! The benchmarks load this server like a broker, so its CPU time is the minimum that any broker
//! would need for the same load on this machine.

mod fetch;
mod protocol;
mod replication;
mod server;
mod topics;

use std::io;
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::Path;

use replication::Cluster;
use server::Server;
use tokio::task::JoinHandle;

use crate::BareOptions;
use crate::error::BenchError;
use crate::scratch::Scratch;
use crate::stop::Stop;

/// Serves until SIGINT or SIGTERM. Must be called inside a running actix system.
///
/// # Errors
/// Binding the port or another system call fails.
pub async fn bare(options: &BareOptions) -> Result<(), BenchError> {
    ottla_runtime::raise_file_limit();
    let stop = Stop::listen();
    let scratch = Scratch::new(options.dir.as_deref(), "bare")?;
    let port = options.port;
    let listener = TcpListener::bind(("127.0.0.1", port));
    let listener = listener.map_err(BenchError::system(format!("cannot listen on port {port}")))?;
    let Serving { address, stop_tx, mut server } =
        Serving::start(listener, &options.cluster, &scratch.0)?;
    if let Some(path) = &options.port_file {
        write_atomically(path, &address).map_err(BenchError::system(path.display().to_string()))?;
    }
    eprintln!("bare server (a baseline, not a broker) listening on {address}; Ctrl-C to stop");
    let outcome = tokio::select! {
        outcome = &mut server => outcome,
        () = stop.wait() => {
            drop(stop_tx);
            server.await
        }
    };
    let outcome = outcome.unwrap_or_else(|panic| Err(io::Error::other(panic)));
    outcome.map_err(BenchError::system("bare server"))
}

/// Writes the file atomically by renaming, so that a waiting reader never sees partial content.
fn write_atomically(path: &Path, address: &str) -> io::Result<()> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(format!(".{}", std::process::id()));
    std::fs::write(&unfinished, format!("{address}\n"))?;
    std::fs::rename(&unfinished, path)
}

/// A server running on its own thread.
struct Serving {
    address: String,
    /// Dropping this socket stops the server.
    stop_tx: UnixStream,
    server: JoinHandle<io::Result<()>>,
}

impl Serving {
    /// Without `ports`, the server has no followers.
    fn start(listener: TcpListener, ports: &[u16], dir: &Path) -> Result<Self, BenchError> {
        let failed = || BenchError::system("cannot start the bare server");
        let address = listener.local_addr().map_err(failed())?;
        let ports = if ports.is_empty() { vec![address.port()] } else { ports.to_vec() };
        let own = ports.iter().position(|port| *port == address.port());
        let own = own.ok_or_else(|| BenchError::options("--cluster must include --port"))?;
        let (stop_tx, stop_rx) = UnixStream::pair().map_err(failed())?;
        let server = Server::new(listener, stop_rx, dir, Cluster { ports, own });
        let (address, server) = (address.to_string(), server.map_err(failed())?);
        Ok(Self { address, stop_tx, server: tokio::task::spawn_blocking(|| server.run()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Report;

    fn under_load(test: &str, words: &str) -> Report {
        cluster_under_load(test, 1, words).0
    }

    /// Returns the result, and the bytes that each server still stores.
    fn cluster_under_load(test: &str, nodes: usize, words: &str) -> (Report, Vec<u64>) {
        actix::System::new().block_on(async {
            let listeners: Vec<_> =
                (0..nodes).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
            let ports: Vec<_> =
                listeners.iter().map(|it| it.local_addr().unwrap().port()).collect();
            let dirs: Vec<_> =
                (0..nodes).map(|at| Scratch::new(None, &format!("{test}-{at}")).unwrap()).collect();
            let servers = listeners.into_iter().zip(&dirs);
            let servers: Vec<_> =
                servers.map(|(it, dir)| Serving::start(it, &ports, &dir.0).unwrap()).collect();
            let words = format!("{words} --bootstrap-server {}", servers[0].address);
            let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
            let bench = crate::Bench::parse(&words).unwrap();
            let report = bench.run_until(&Stop::listen(), None).await.unwrap();
            let entries = |dir: &Path| std::fs::read_dir(dir).unwrap().map(Result::unwrap);
            let stored = dirs.iter().map(|dir| {
                let is_kept = words.iter().any(|word| word == "--keep");
                assert_eq!(
                    entries(&dir.0).count(),
                    usize::from(is_kept),
                    "a run deletes its topics"
                );
                let files = entries(&dir.0).flat_map(|topic| entries(&topic.path()));
                files.map(|file| file.metadata().unwrap().len()).sum()
            });
            let stored = stored.collect();
            for Serving { stop_tx, server, .. } in servers {
                drop(stop_tx);
                server.await.unwrap().unwrap();
            }
            (report, stored)
        })
    }

    #[test]
    fn every_replica_stores_what_a_consumer_gets() {
        for nodes in [1, 3] {
            let words = "e2e --seconds 0.2 --warmup 0 --pairs 3 --acks all --keep";
            let (report, stored) = cluster_under_load("bare-e2e", nodes, words);
            let result = report.json();
            assert!(report.is_valid() && result["delivered_ok"] == true, "{result}");
            assert!(stored[0] > 0 && stored.iter().all(|it| *it == stored[0]), "{stored:?}");
        }
    }

    #[test]
    fn acknowledged_records_are_stored() {
        for more in ["", "--acks 0", "--record-size 1000 --batch-records 1000 --in-flight 2"] {
            let time = "--seconds 0.2 --warmup 0 --partitions 4 --prime --parts-per-request 3";
            let result = under_load("bare-produce", &format!("produce {time} {more}")).json();
            assert_eq!(result["stored_ok"], true, "{result}");
            assert_eq!(result["errors"], 0, "{result}");
            assert!(result["stored_msgs"].as_i64() > Some(0), "{result}");
        }
    }

    #[test]
    fn it_holds_connections_and_makes_topics() {
        let result =
            under_load("bare-conns", "conns --connections 50 --concurrency 5 --hold 0").json();
        assert_eq!(result["n"], 50, "{result}");
        let result = under_load("bare-topics", "topics --partitions 250").json();
        assert_eq!(result["stored_ok"], true, "{result}");
    }
}
