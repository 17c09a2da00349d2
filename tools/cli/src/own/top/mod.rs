//! `ottla top`: shows a cluster's current topic throughput, consumer lag and busiest partitions.
//!
//! Rates are offset differences over the last samples. On a terminal it runs until `q` or Ctrl-C;
//! with `--once` or `--output json` it prints text for scripts. `--once` exits with 1 if the
//! controller quorum is lost, because the figures are then outdated.

mod draw;
mod rates;
mod terminal;

use std::future::{Future, poll_fn};
use std::io::IsTerminal;
use std::process::ExitCode;
use std::task::Poll;
use std::time::Duration;

use ottla_client::{Admin, ClientError, Tcp};
use ottla_inspect::sample::{self, Sample};
use ottla_tools::kit::{block_on, interrupted, remember_cluster};

use self::rates::{History, View};
use super::connection::Connection;
use crate::failure::Failure;
use crate::output::print;

/// How often to poll the keyboard.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// Seconds between samples
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0, value_parser = seconds)]
    interval: f64,
    /// Print one result and exit
    #[arg(long)]
    once: bool,
    /// The number of rows per table
    #[arg(long, value_name = "N", default_value_t = 10)]
    rows: usize,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Output {
    /// Human-readable tables
    Table,
    /// One JSON object per sample, each on its own line
    Json,
}

fn seconds(text: &str) -> Result<f64, String> {
    let seconds: f64 = text.parse().map_err(|_| "not a number".to_owned())?;
    if (0.05..=3_600.0).contains(&seconds) {
        Ok(seconds)
    } else {
        Err("use 0.05 to 3600 seconds".to_owned())
    }
}

/// Samples the cluster and shows the results until stopped.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let live = !arguments.once && arguments.output == Output::Table;
    if live && !std::io::stdout().is_terminal() {
        return Err(Failure::NoTerminal);
    }
    let mut config = arguments.connection.client()?;
    let bootstrap = config.bootstrap.join(",");
    if !live {
        // Let connection problems be diagnosed on stderr only for plain text or JSON output. The
        // full-screen display has its own line for errors.
        remember_cluster(&mut config);
    }
    block_on(async {
        config.client_id = "ottla-top".to_owned();
        config.api_timeout = Duration::from_secs(10);
        let admin = Admin::start(config).map_err(Failure::Client)?;
        let first = sample::take(&admin, &Tcp).await.map_err(Failure::Client)?;
        if !live {
            return write(arguments, &admin, History::new(first)).await;
        }
        show(arguments, &bootstrap, &admin, first).await?;
        Ok(ExitCode::SUCCESS)
    })
}

fn interval(arguments: &Arguments) -> Duration {
    Duration::from_secs_f64(arguments.interval)
}

/// Samples the cluster at each interval and prints the rates as text or JSON, until interrupted or,
/// with `--once`, after the first result.
async fn write(
    arguments: &Arguments,
    admin: &Admin,
    mut history: History,
) -> Result<ExitCode, Failure> {
    let stopped = interrupted();
    tokio::pin!(stopped);
    loop {
        tokio::select! {
            () = tokio::time::sleep(interval(arguments)) => {}
            () = &mut stopped => return Ok(ExitCode::SUCCESS),
        }
        let view = history.add(sample::take(admin, &Tcp).await.map_err(Failure::Client)?);
        match arguments.output {
            Output::Table => print(&view.text(arguments.rows))?,
            Output::Json => print(&format!("{}\n", view.json(arguments.rows)))?,
        }
        if arguments.once {
            return Ok(ExitCode::from(u8::from(view.health.quorum_lost)));
        }
    }
}

/// Draws each result until a key or a signal stops it. The terminal is always restored.
async fn show(
    arguments: &Arguments,
    bootstrap: &str,
    admin: &Admin,
    first: Sample,
) -> Result<(), Failure> {
    let stopped = interrupted();
    tokio::pin!(stopped);
    // Poll `stopped` once to install its signal handlers before entering full-screen mode.
    // Otherwise a signal could kill the process without restoring the terminal.
    if poll_fn(|context| Poll::Ready(stopped.as_mut().poll(context).is_ready())).await {
        return Ok(());
    }
    let mut screen = terminal::Screen::enter().map_err(Failure::Terminal)?;
    let mut view = View::between(&first, &first);
    let mut history = History::new(first);
    let mut trouble: Option<ClientError> = None;
    let mut paused = false;
    let mut keys = tokio::time::interval(KEY_POLL_INTERVAL);
    loop {
        let title = draw::Title {
            bootstrap,
            interval: arguments.interval,
            paused,
            error: trouble.as_ref(),
        };
        screen.draw(|frame| draw::draw(frame, &title, &view)).map_err(Failure::Terminal)?;
        let next = async {
            tokio::time::sleep(interval(arguments)).await;
            sample::take(admin, &Tcp).await
        };
        tokio::pin!(next);
        let found = loop {
            tokio::select! {
                found = &mut next => break found,
                () = &mut stopped => return Ok(()),
                _ = keys.tick() => match terminal::pressed().map_err(Failure::Terminal)? {
                    Some(terminal::Key::Quit) => return Ok(()),
                    Some(terminal::Key::Pause) => paused = !paused,
                    Some(key @ (terminal::Key::Resized | terminal::Key::Stop)) => {
                        if key == terminal::Key::Stop {
                            screen.stop().map_err(Failure::Terminal)?;
                        }
                        screen.draw(|frame| draw::draw(frame, &title, &view))
                            .map_err(Failure::Terminal)?;
                    }
                    None => {}
                },
            }
        };
        match found {
            Ok(now) => {
                let newest = history.add(now);
                if !paused {
                    view = newest;
                }
                trouble = None;
            }
            // Brokers may come back, so keep the last view on the screen.
            Err(error) => trouble = Some(error),
        }
    }
}
