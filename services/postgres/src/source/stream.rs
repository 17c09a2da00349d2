//! The replication loop: reads the slot, places checkpoints, and confirms what is committed.

use std::time::Duration;

use ottla_connect::{Error, Result};
use pg_walstream::protocol::{LogicalReplicationMessage as Message, LogicalReplicationParser};
use tokio::time::Instant;

use super::decoder::Decoder;
use super::order::Order;
use super::slot::{Frame, Replication};
use super::task::Task;

/// How often the server hears from the connector, and an idle position is stored.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// A database transaction commits as a whole, unless sending it takes longer than this.
const MAX_ATOMIC: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(500);

/// The stream's goal before a snapshot is read.
#[derive(Clone, Copy)]
pub(super) struct CatchUp<'a> {
    pub(super) lsn: u64,
    /// The order of the cursor's table.
    pub(super) order: Option<&'a Order>,
}

struct Stream<'a, 'task> {
    task: &'a mut Task<'task>,
    replication: Replication,
    parser: LogicalReplicationParser,
    decoder: Decoder<'a>,
    /// `u64::MAX` unless the stream is catching up.
    until: u64,
    /// When the first record after the last checkpoint was sent.
    unsaved_since: Option<Instant>,
    /// Whether a checkpoint waits for the end of the open transaction.
    is_checkpoint_due: bool,
    confirmed_lsn: u64,
    next_status: Instant,
    next_review: Instant,
    next_heartbeat: Option<Instant>,
}

/// Sends changes up to the `goal`, or without one, until a table needs a snapshot.
pub(super) async fn run(task: &mut Task<'_>, goal: Option<CatchUp<'_>>) -> Result<()> {
    let mut replication = Replication::open(task.settings).await?;
    task.check_slot(&replication).await?;
    replication.start(&task.settings.slot, &task.publication, task.state.position.lsn).await?;
    task.context.ready();
    let now = Instant::now();
    let mut stream = Stream {
        replication,
        parser: LogicalReplicationParser::with_protocol_version(1),
        decoder: Decoder::new(task, goal.and_then(|it| it.order)),
        until: goal.map_or(u64::MAX, |it| it.lsn),
        unsaved_since: None,
        is_checkpoint_due: false,
        confirmed_lsn: 0,
        next_status: now,
        next_review: now + REVIEW_INTERVAL,
        next_heartbeat: (task.settings.config.int("heartbeat.interval.ms") > 0).then_some(now),
        task,
    };
    while !stream.read().await? {
        stream.tend().await?;
        stream.replication.wait(TICK).await?;
    }
    stream.checkpoint().await?;
    stream.replication.close().await;
    Ok(())
}

impl Stream<'_, '_> {
    /// Handles the frames that have arrived, and says whether the stream should end.
    async fn read(&mut self) -> Result<bool> {
        self.decoder.events.now_ms = ottla_runtime::now().wall_ms;
        let is_review_due = self.until == u64::MAX && Instant::now() >= self.next_review;
        loop {
            if self.task.state.position.lsn >= self.until {
                return Ok(true);
            }
            let is_between = self.decoder.transaction.is_none();
            if is_review_due && is_between && self.review().await? {
                return Ok(true);
            }
            match self.replication.buffered()? {
                None => return Ok(false),
                Some(Frame::Keepalive { lsn, wants_reply }) => {
                    // Other tables and databases write WAL too, which the slot must not hold.
                    if is_between {
                        self.advance(lsn);
                    }
                    if wants_reply {
                        self.next_status = Instant::now();
                    }
                }
                Some(Frame::Data { lsn, body }) => {
                    let parsed = self.parser.parse_wal_message_bytes(body);
                    match &parsed.as_ref().map_err(Error::fatal)?.message {
                        Message::Begin { final_lsn, .. } if *final_lsn >= self.until => {
                            self.advance(*final_lsn)
                        }
                        Message::Message { .. } if is_between && lsn > self.until => {
                            self.advance(lsn)
                        }
                        message => self.decoder.apply(self.task, lsn, message).await?,
                    }
                    self.send()?;
                    let has_ended = self.is_checkpoint_due && self.decoder.transaction.is_none();
                    if has_ended || self.task.context.is_full() {
                        self.hand_over().await?;
                    }
                }
            }
        }
    }

    fn advance(&mut self, lsn: u64) {
        let position = &mut self.task.state.position;
        position.lsn = position.lsn.max(lsn.min(self.until));
    }

    fn send(&mut self) -> Result<()> {
        for record in self.decoder.events.records.drain(..) {
            self.unsaved_since.get_or_insert_with(Instant::now);
            self.task.context.send(record)?;
        }
        Ok(())
    }

    /// Places a checkpoint now, or at the end of a short transaction.
    async fn hand_over(&mut self) -> Result<()> {
        let is_overdue = self.unsaved_since.is_some_and(|it| it.elapsed() >= MAX_ATOMIC);
        self.is_checkpoint_due = true;
        if self.decoder.transaction.is_none() || is_overdue {
            self.checkpoint().await?;
        } else if self.task.context.is_full() {
            self.task.context.flush().await?;
        }
        Ok(())
    }

    async fn checkpoint(&mut self) -> Result<()> {
        (self.unsaved_since, self.is_checkpoint_due) = (None, false);
        self.task.state.checkpoint(self.task.context).await.map(drop)
    }

    /// Does what is due before the stream waits for input.
    async fn tend(&mut self) -> Result<()> {
        let (now, config) = (Instant::now(), &self.task.settings.config);
        if self.next_heartbeat.is_some_and(|it| now >= it) {
            let interval = Duration::from_millis(config.int("heartbeat.interval.ms") as u64);
            self.next_heartbeat = Some(now + interval);
            if let Some(sql) = config.get("heartbeat.action.query") {
                self.task.db.run(&format!("SET LOCAL search_path TO DEFAULT; {sql}")).await?;
            }
            self.decoder.events.heartbeat();
            self.send()?;
        }
        let is_status_due = now >= self.next_status;
        if is_status_due || self.unsaved_since.is_some() {
            self.hand_over().await?;
        }
        let committed = self.task.state.committed_lsn(self.task.context);
        if is_status_due || committed != self.confirmed_lsn {
            (self.confirmed_lsn, self.next_status) = (committed, now + STATUS_INTERVAL);
            self.replication.confirm(committed, is_status_due).await?;
        }
        Ok(())
    }

    async fn review(&mut self) -> Result<bool> {
        let start = Instant::now();
        if start < self.next_review {
            return Ok(false);
        }
        let needs_snapshot = Box::pin(self.task.review()).await?;
        self.decoder.forget_dropped(self.task);
        // A catalog with very many tables is read less often.
        let pause = (start.elapsed() * 20).clamp(REVIEW_INTERVAL, REVIEW_INTERVAL * 12);
        self.next_review = Instant::now() + pause;
        Ok(needs_snapshot)
    }
}
