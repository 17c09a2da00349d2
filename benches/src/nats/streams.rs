//! Creates, counts and deletes the streams of a run.

use std::time::Duration;

use super::client::{Client, StreamState};
use crate::clock::now;
use crate::error::BenchError;
use crate::fleet::Counts;
use crate::report::Report;

/// The streams that are written or read.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct StreamOptions {
    /// Stream name, or the name prefix of several streams; a stream that does not exist is created
    /// for the run and deleted afterwards
    #[arg(long, value_name = "NAME", value_parser = stream_name)]
    pub stream: Option<String>,
    /// Number of streams, each with one subject; each connection uses a single stream
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub streams: u16,
    /// Keep the streams that were created for the run
    #[arg(long)]
    pub keep: bool,
}

fn stream_name(text: &str) -> Result<String, &'static str> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !text.is_empty() && text.len() <= 200 && text.chars().all(allowed) {
        Ok(text.to_owned())
    } else {
        Err("only letters, digits, - and _ are allowed")
    }
}

/// The streams used by a run.
pub(super) struct RunStreams {
    pub(super) names: Vec<String>,
    created: Vec<String>,
    keep: bool,
}

impl RunStreams {
    /// Opens or creates the streams named in the options, or creates streams with generated names.
    pub(super) async fn open(
        client: &mut Client,
        options: &StreamOptions,
    ) -> Result<Self, BenchError> {
        if options.streams == 0 {
            return Err(BenchError::options("--streams must be at least 1"));
        }
        let own = format!("ottla-bench-{}-{}", std::process::id(), now() % 1_000_000_000);
        let base = options.stream.as_deref().unwrap_or(&own);
        let name = |index| match options.streams {
            1 => base.to_owned(),
            _ => format!("{base}-{index}"),
        };
        let names: Vec<String> = (0..options.streams).map(name).collect();
        let mut run = Self { names, created: Vec::new(), keep: options.keep };
        for name in run.names.clone() {
            match client.create_stream(&name).await {
                Ok(true) => run.created.push(name),
                Ok(false) => {}
                Err(error) => {
                    // report the original error, not a cleanup error
                    _ = run.close(client).await;
                    return Err(error);
                }
            }
        }
        Ok(run)
    }

    /// Returns the state of each stream.
    pub(super) async fn states(&self, client: &mut Client) -> Result<Vec<StreamState>, BenchError> {
        let mut states = Vec::with_capacity(self.names.len());
        for name in &self.names {
            states.push(client.stream(name).await?);
        }
        Ok(states)
    }

    /// Returns the total number of messages in the streams.
    pub(super) async fn messages(&self, client: &mut Client) -> Result<u64, BenchError> {
        Ok(self.states(client).await?.iter().map(|state| state.messages).sum())
    }

    /// Checks the stored message count against the acknowledgements.
    pub(super) async fn verify_stored(
        &self,
        client: &mut Client,
        before: u64,
        counts: &Counts,
        report: &mut Report,
    ) -> Result<(), BenchError> {
        let mut stored = 0;
        // poll until the stored count stops changing: messages that were unacknowledged when the
        // run ended may still be in flight
        for _ in 0..50 {
            let now = self.messages(client).await?.saturating_sub(before);
            let settled = now == stored;
            stored = now;
            if settled || stored >= counts.sent {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        report.set("acked_msgs", counts.completed);
        report.set("stored_msgs", stored);
        report.set("stored_ok", (counts.completed..=counts.sent).contains(&stored));
        Ok(())
    }

    /// Deletes the streams that were created for the run.
    pub(super) async fn close(&self, client: &mut Client) -> Result<(), BenchError> {
        if self.keep {
            return Ok(());
        }
        for name in &self.created {
            client.delete_stream(name).await?;
        }
        Ok(())
    }
}
