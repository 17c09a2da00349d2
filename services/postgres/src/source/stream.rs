//! The replication loop: reads the slot, places checkpoints, and confirms what is committed.

use std::time::Duration;

use ottla_connect::{Error, Result};
use pg_walstream::protocol::{LogicalReplicationMessage as Message, LogicalReplicationParser};
use tokio::time::Instant;

use super::decoder::Decoder;
use super::slot::{Frame, Replication, Slot};
use super::task::Task;

/// How often the server hears from the connector, and an idle position is stored.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// A database transaction commits as a whole, unless sending it takes longer than this.
const MAX_ATOMIC: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(500);
/// The least time between two confirmations that nobody has asked for.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);
/// After a longer silence, the server may have ended the connection.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// How long a session that cannot confirm holds the slot back.
const MAX_UNCONFIRMED: Duration = Duration::from_secs(30);

/// Whether the server takes any replication client for a synchronous standby.
const ANY_STANDBY: &str = "SELECT strpos(current_setting('synchronous_standby_names'), '*') > 0";

/// A started replication connection. It outlasts the chunks of a snapshot, because a new one
/// decodes the log again from the oldest open transaction on.
pub(super) struct Session {
    replication: Replication,
    parser: LogicalReplicationParser,
    pub(super) decoder: Decoder,
    confirmed_lsn: u64,
    confirmed_at: Instant,
    /// Set under [`ANY_STANDBY`]. A client that reports no flush position is never chosen, so the
    /// application's commits neither wait for it nor rely on it. The slot moves between sessions.
    withholds_flush: bool,
    unconfirmed_since: Option<Instant>,
    next_heartbeat: Option<Instant>,
}

impl Session {
    async fn open(task: &mut Task<'_>) -> Result<Self> {
        let settings = task.settings;
        let mut replication = Replication::open(settings).await?;
        task.check_slot(&replication).await?;
        let confirmed_lsn = task.state.committed_lsn(task.context);
        let withholds_flush = task.db.query_row(ANY_STANDBY, &[]).await?.flag(0);
        if withholds_flush {
            Slot::advance(&mut task.db, &settings.slot, confirmed_lsn).await?;
        }
        replication.start(&settings.slot, &task.publication, task.state.position.lsn).await?;
        task.context.ready();
        let now = Instant::now();
        Ok(Self {
            replication,
            parser: LogicalReplicationParser::with_protocol_version(1),
            decoder: Decoder::new(task),
            confirmed_lsn,
            confirmed_at: now,
            withholds_flush,
            unconfirmed_since: None,
            next_heartbeat: (settings.config.int("heartbeat.interval.ms") > 0).then_some(now),
        })
    }

    async fn resume(task: &mut Task<'_>) -> Result<Box<Self>> {
        match task.session.take() {
            Some(it) if it.confirmed_at.elapsed() < MAX_PAUSE && !it.holds_slot_back() => {
                return Ok(it);
            }
            Some(it) => it.replication.close().await,
            None => {}
        }
        Ok(Box::new(Self::open(task).await?))
    }

    fn holds_slot_back(&self) -> bool {
        self.unconfirmed_since.is_some_and(|it| it.elapsed() >= MAX_UNCONFIRMED)
    }

    async fn confirm(&mut self, task: &mut Task<'_>, lsn: u64, wants_reply: bool) -> Result<()> {
        // A server that shuts down ends this connection first, and still sends its last changes.
        if let Ok(row) = task.db.query_row(ANY_STANDBY, &[]).await {
            self.withholds_flush = row.flag(0);
        }
        if self.withholds_flush && lsn != self.confirmed_lsn {
            self.unconfirmed_since.get_or_insert_with(Instant::now);
        }
        self.confirmed_lsn = lsn;
        self.confirmed_at = Instant::now();
        let flushed = if self.withholds_flush { 0 } else { lsn };
        Ok(self.replication.confirm(lsn, flushed, wants_reply).await?)
    }
}

struct Stream<'a, 'task> {
    task: &'a mut Task<'task>,
    session: Box<Session>,
    /// `u64::MAX` unless the stream is catching up.
    until: u64,
    /// When the first record after the last checkpoint was sent.
    unsaved_since: Option<Instant>,
    /// Whether a checkpoint waits for the end of the open transaction.
    is_checkpoint_due: bool,
    next_status: Instant,
    next_review: Instant,
}

/// Sends changes up to the LSN `goal`. Without one, it returns when a table needs a snapshot or the
/// session must be renewed.
pub(super) async fn run(task: &mut Task<'_>, goal: Option<u64>) -> Result<()> {
    let mut session = Session::resume(task).await?;
    session.decoder.events.moment.previous_commit = Some(task.state.position.lsn);
    let now = Instant::now();
    let mut stream = Stream {
        session,
        until: goal.unwrap_or(u64::MAX),
        unsaved_since: None,
        is_checkpoint_due: false,
        next_status: now,
        next_review: now + REVIEW_INTERVAL,
        task,
    };
    stream.tend().await?;
    while !stream.read().await? {
        stream.tend().await?;
        stream.session.replication.wait(TICK).await?;
    }
    stream.checkpoint().await?;
    let Stream { task, session, .. } = stream;
    match task.state.position.has_streamed {
        true => task.session = Some(session),
        false => session.replication.close().await,
    }
    Ok(())
}

impl Stream<'_, '_> {
    /// Handles the frames that have arrived, and says whether the stream should end.
    async fn read(&mut self) -> Result<bool> {
        self.session.decoder.events.now_ms = ottla_runtime::now().wall_ms;
        let is_review_due = self.until == u64::MAX && Instant::now() >= self.next_review;
        loop {
            if self.task.state.position.lsn >= self.until {
                return Ok(true);
            }
            let is_between = self.session.decoder.transaction.is_none();
            if is_review_due && is_between && self.review().await? {
                return Ok(true);
            }
            match self.session.replication.buffered()? {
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
                    let copy = is_between.then(|| Frame::Data { lsn, body: body.clone() });
                    let parsed = self.session.parser.parse_wal_message_bytes(body);
                    match &parsed.as_ref().map_err(Error::fatal)?.message {
                        Message::Begin { final_lsn, .. } if *final_lsn >= self.until => {
                            self.session.replication.unread = copy;
                            self.advance(*final_lsn);
                        }
                        Message::Message { .. } if is_between && lsn > self.until => {
                            self.session.replication.unread = copy;
                            self.advance(lsn);
                        }
                        message => self.session.decoder.apply(self.task, lsn, message).await?,
                    }
                    self.send()?;
                    let has_ended =
                        self.is_checkpoint_due && self.session.decoder.transaction.is_none();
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
        for record in self.session.decoder.events.records.drain(..) {
            self.unsaved_since.get_or_insert_with(Instant::now);
            self.task.context.send(record)?;
        }
        Ok(())
    }

    /// Places a checkpoint now, or at the end of a short transaction.
    async fn hand_over(&mut self) -> Result<()> {
        let is_overdue = self.unsaved_since.is_some_and(|it| it.elapsed() >= MAX_ATOMIC);
        self.is_checkpoint_due = true;
        if self.session.decoder.transaction.is_none() || is_overdue {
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
        if self.session.next_heartbeat.is_some_and(|it| now >= it) {
            let interval = Duration::from_millis(config.int("heartbeat.interval.ms") as u64);
            self.session.next_heartbeat = Some(now + interval);
            if let Some(sql) = config.get("heartbeat.action.query") {
                self.task.db.run(&format!("SET LOCAL search_path TO DEFAULT; {sql}")).await?;
            }
            self.session.decoder.events.heartbeat();
            self.send()?;
        }
        let is_status_due = now >= self.next_status;
        if is_status_due || self.unsaved_since.is_some() {
            self.hand_over().await?;
        }
        let committed = self.task.state.committed_lsn(self.task.context);
        let has_news = committed != self.session.confirmed_lsn
            && now >= self.session.confirmed_at + CONFIRM_INTERVAL;
        if is_status_due || has_news {
            self.next_status = now + STATUS_INTERVAL;
            self.session.confirm(self.task, committed, is_status_due).await?;
        }
        Ok(())
    }

    async fn review(&mut self) -> Result<bool> {
        let start = Instant::now();
        if start < self.next_review {
            return Ok(false);
        }
        let needs_snapshot = Box::pin(self.task.review()).await?;
        self.session.decoder.forget_dropped(self.task);
        // A catalog with very many tables is read less often.
        let pause = (start.elapsed() * 20).clamp(REVIEW_INTERVAL, REVIEW_INTERVAL * 12);
        self.next_review = Instant::now() + pause;
        Ok(needs_snapshot || self.session.holds_slot_back())
    }
}
