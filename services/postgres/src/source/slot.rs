//! The replication slot, and the commands and messages of a replication connection.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use postgres_protocol::escape::escape_identifier;

use super::history::DIVERGED;
use super::publication::Publication;
use super::settings::Settings;
use super::state::Position;
use crate::connection::{Connection, Row, tag};
use crate::error::{DbError, DbResult};

/// The microseconds from the Unix epoch to PostgreSQL's, the year 2000.
pub(super) const EPOCH_MICROS: i64 = 946_684_800_000_000;
/// The server writes each change by itself. After a short read, this pause lets many gather.
/// It is a tenth of the default time between two commits.
const LINGER: Duration = Duration::from_millis(10);
const SHORT_READ_BYTES: usize = 48 << 10;
const RELEASE_POLL: Duration = Duration::from_millis(100);
const RELEASE_POLLS: u32 = 50;

fn parse_lsn(text: &str) -> DbResult<u64> {
    pg_walstream::parse_lsn(text).map_err(|_| DbError::malformed())
}

/// A row of `pg_replication_slots`.
pub(super) struct Slot {
    /// Whether it decodes this database with `pgoutput`.
    pub(super) is_suitable: bool,
    pub(super) is_active: bool,
    pub(super) is_invalid: bool,
    pub(super) confirmed_lsn: u64,
}

impl Slot {
    pub(super) async fn find(db: &mut Connection, name: &str) -> DbResult<Option<Self>> {
        let sql = "SELECT plugin = 'pgoutput' AND database = current_database(), active, \
                   wal_status = 'lost', confirmed_flush_lsn - '0/0' \
                   FROM pg_replication_slots WHERE slot_name = $1";
        Ok(db.query(sql, &[name]).await?.pop().map(|row| Self {
            is_suitable: row.flag(0),
            is_active: row.flag(1),
            is_invalid: row.flag(2),
            confirmed_lsn: row.number(3),
        }))
    }

    /// Like `find`, but gives a reader that has just left a few seconds to release the slot.
    pub(super) async fn find_idle(db: &mut Connection, name: &str) -> DbResult<Option<Self>> {
        for _ in 0..RELEASE_POLLS {
            match Self::find(db, name).await? {
                Some(slot) if slot.is_active => tokio::time::sleep(RELEASE_POLL).await,
                slot => return Ok(slot),
            }
        }
        Self::find(db, name).await
    }

    /// Moves an idle slot forward to `lsn`.
    pub(super) async fn advance(db: &mut Connection, name: &str, lsn: u64) -> DbResult<()> {
        let sql = "SELECT pg_replication_slot_advance(slot_name, $2) FROM pg_replication_slots \
                   WHERE slot_name = $1 AND confirmed_flush_lsn < $2";
        db.query(sql, &[name, &pg_walstream::format_lsn(lsn)]).await.map(drop)
    }

    pub(super) async fn remove(db: &mut Connection, name: &str) -> DbResult<()> {
        let sql = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
                   WHERE slot_name = $1 AND database = current_database()";
        db.query(sql, &[name]).await.map(drop)
    }
}

/// A view of the database that holds exactly the transactions that committed before `lsn`.
pub(super) struct Exported {
    pub(super) lsn: u64,
    /// Valid until the replication connection's next command.
    pub(super) name: String,
}

pub(super) enum Frame {
    /// A message of `pgoutput`.
    Data { lsn: u64, body: Bytes },
    /// The server has decoded the log up to `lsn`.
    Keepalive { lsn: u64, wants_reply: bool },
}

pub(super) struct Replication {
    connection: Connection,
    pub(super) system: String,
    pub(super) timeline: u32,
    pub(super) flushed_lsn: u64,
    pub(super) is_standby: bool,
    pub(super) pid: u32,
    /// A frame that the reader has handed back.
    pub(super) unread: Option<Frame>,
    lingers: bool,
}

async fn command(connection: &mut Connection, text: &str) -> DbResult<Row> {
    connection.run(text).await?.pop().ok_or_else(DbError::malformed)
}

impl Replication {
    pub(super) async fn open(settings: &Settings) -> DbResult<Self> {
        let mut connection = settings.connect(&[("replication", "database")]).await?;
        let server =
            command(&mut connection, "SELECT pg_is_in_recovery(), pg_backend_pid()").await?;
        let row = command(&mut connection, "IDENTIFY_SYSTEM").await?;
        Ok(Self {
            connection,
            system: row.text(0).to_owned(),
            timeline: row.number(1),
            flushed_lsn: parse_lsn(row.text(2))?,
            is_standby: server.flag(0),
            pid: server.number(1),
            unread: None,
            lingers: false,
        })
    }

    /// Where the server's history has left `timeline`, if it was ever on that.
    pub(super) async fn end_of_timeline(&mut self, timeline: u32) -> DbResult<Option<u64>> {
        if timeline >= self.timeline {
            return Ok(None);
        }
        let file =
            command(&mut self.connection, &format!("TIMELINE_HISTORY {}", self.timeline)).await?;
        let start = format!("{timeline}\t");
        let end = file.text(1).lines().find_map(|it| it.strip_prefix(&start)?.split('\t').next());
        end.map(parse_lsn).transpose()
    }

    /// Why `slot` cannot supply every change after `position`, if it cannot.
    pub(super) fn gap(&self, slot: Option<&Slot>, position: &Position) -> Option<&'static str> {
        let Some(slot) = slot else { return Some("no longer exists") };
        if slot.is_invalid {
            Some("has lost its WAL (see max_slot_wal_keep_size)")
        } else if position.system != self.system {
            Some("is on another database cluster than before")
        } else if position.history.has_diverged {
            Some(DIVERGED)
        } else if slot.confirmed_lsn > position.lsn {
            Some(
                "is ahead of the offsets (the brokers were restored from a backup, or else the \
                 slot was created again or read by another client)",
            )
        } else {
            None
        }
    }

    /// Creates the connector's slot. Waits for all running transactions that have written.
    pub(super) async fn create_slot(&mut self, settings: &Settings) -> DbResult<Exported> {
        let options = if settings.config.boolean("slot.failover") { "(FAILOVER)" } else { "" };
        tracing::info!(slot = settings.slot, "creating a replication slot");
        self.create(&format!("\"{}\" LOGICAL pgoutput {options}", settings.slot)).await
    }

    /// Exports a snapshot through a slot that ends with this connection.
    pub(super) async fn export(&mut self) -> DbResult<Exported> {
        let pid = self.pid;
        self.create(&format!("ottla_snapshot_{pid} TEMPORARY LOGICAL pgoutput")).await
    }

    async fn create(&mut self, slot: &str) -> DbResult<Exported> {
        let row = command(&mut self.connection, &format!("CREATE_REPLICATION_SLOT {slot}")).await?;
        Ok(Exported { lsn: parse_lsn(row.text(1))?, name: row.text(2).to_owned() })
    }

    /// Asks for the transactions that commit at or after `lsn`.
    pub(super) async fn start(
        &mut self,
        slot: &str,
        publication: &Publication,
        lsn: u64,
    ) -> DbResult<()> {
        let mut names = vec![escape_identifier(&publication.name)];
        names.extend(publication.is_managed.then(|| publication.inserts()));
        let command = format!(
            "START_REPLICATION SLOT \"{slot}\" LOGICAL {} \
             (proto_version '1', publication_names '{}'{})",
            pg_walstream::format_lsn(lsn),
            names.join(",").replace('\'', "''"),
            if self.connection.version >= 140_000 { ", messages 'true'" } else { "" },
        );
        self.connection.start_copy(&command, tag::COPY_BOTH).await
    }

    /// The next frame that has already been read.
    pub(super) fn buffered(&mut self) -> DbResult<Option<Frame>> {
        if self.unread.is_some() {
            return Ok(self.unread.take());
        }
        while let Some(message) = self.connection.buffered()? {
            match message.tag {
                tag::COPY_DATA => {
                    return parse_frame(message.body).map(Some).ok_or_else(DbError::malformed);
                }
                tag::ERROR => return Err(DbError::parse(&message.body)),
                tag::NOTICE | tag::PARAMETER => {}
                _ => return Err(std::io::Error::other("the server is shutting down").into()),
            }
        }
        Ok(None)
    }

    /// Reads more frames, for at most `limit`.
    pub(super) async fn wait(&mut self, limit: Duration) -> DbResult<()> {
        if std::mem::take(&mut self.lingers) {
            tokio::time::sleep(LINGER).await;
        }
        if let Ok(count) = tokio::time::timeout(limit, self.connection.fill()).await {
            let mut count = count?;
            // TLS returns little at a time, so only an empty socket shows that a read was short.
            while count < SHORT_READ_BYTES && !self.lingers {
                tokio::select! {
                    biased;
                    Ok(more) = self.connection.fill() => count += more,
                    () = std::future::ready(()) => self.lingers = true,
                }
            }
        }
        Ok(())
    }

    /// Lets the server discard the log before `flushed`, and asks for a keepalive if `wants_reply`.
    pub(super) async fn confirm(
        &mut self,
        written: u64,
        flushed: u64,
        wants_reply: bool,
    ) -> DbResult<()> {
        let mut status = vec![b'r'];
        // The third position is the applied one.
        for lsn in [written, flushed, flushed] {
            status.put_u64(lsn);
        }
        status.put_i64(ottla_runtime::now().wall_ms * 1000 - EPOCH_MICROS);
        status.put_u8(wants_reply.into());
        self.connection.send_copy_data(&status).await
    }

    pub(super) async fn close(self) {
        self.connection.close().await;
    }
}

fn parse_frame(mut body: Bytes) -> Option<Frame> {
    let (kind, lsn) = (body.try_get_u8().ok()?, body.try_get_u64().ok()?);
    match kind {
        // The end of the log and the server's clock come before the message.
        b'w' => body.try_get_u128().ok().map(|_| Frame::Data { lsn, body }),
        b'k' => Some(Frame::Keepalive { lsn, wants_reply: *body.last()? == 1 }),
        _ => None,
    }
}
