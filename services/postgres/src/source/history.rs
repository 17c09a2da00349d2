//! Checks that the server's log is the one that the offsets come from.
//!
//! An LSN means something only within one history. A promotion starts a timeline, which says where
//! it has left the old one. A restored disk keeps its timeline, but its slot is as old as the
//! backup: so the slot must repeat the last transaction that was sent, and no other after that.

use std::time::Duration;

use bytes::Buf;
use ottla_connect::Result;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::route::fingerprint;
use super::slot::{Frame, Replication, Slot};
use super::task::Task;

pub(super) const DIVERGED: &str =
    "is on a database that has lost transactions, as after a restore or a failover";
const TICK: Duration = Duration::from_millis(200);

/// What identifies the history up to the position.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// 0 if it is unknown. A standby changes its timeline without telling its clients.
    timeline: u32,
    /// The fingerprint of the publication's name. Another publication has other transactions.
    publication: u32,
    /// The commit LSN of the last transaction, or where the stream began if there was none.
    pub(super) commit_lsn: u64,
    /// The commit time of the last transaction.
    pub(super) commit_time: Option<i64>,
    /// Keeps a failure from passing once the new history has grown.
    pub(super) has_diverged: bool,
}

/// Notes that the position belongs to the history of this server.
pub(super) fn adopt(task: &mut Task<'_>, replication: &Replication) {
    let position = &mut task.state.position;
    let publication = fingerprint(&task.publication.name);
    if position.history.publication != publication {
        position.history = History { publication, commit_lsn: position.lsn, ..History::default() };
    }
    position.history.timeline = if replication.is_standby { 0 } else { replication.timeline };
}

/// Whether the server lacks a part of the log before the position.
pub(super) async fn has_diverged(
    task: &mut Task<'_>,
    replication: &mut Replication,
    slot: &Slot,
) -> Result<bool> {
    let position = &task.state.position;
    let history = position.history;
    let has_log = position.lsn <= replication.flushed_lsn
        && (history.commit_time.is_none() || history.commit_lsn < replication.flushed_lsn);
    if !has_log {
        return Ok(true);
    }
    if ![0, replication.timeline].contains(&history.timeline)
        && replication.end_of_timeline(history.timeline).await? < Some(position.lsn)
    {
        return Ok(true);
    }
    if !task.publication.exists || history.publication != fingerprint(&task.publication.name) {
        return Ok(false);
    }
    let replay = Replay {
        commit_lsn: history.commit_lsn,
        awaited: history.commit_time.filter(|_| slot.confirmed_lsn <= history.commit_lsn),
        end: position.lsn,
    };
    if replay.awaited.is_none() && slot.confirmed_lsn == replay.end {
        return Ok(false);
    }
    Ok(!replay.run(task).await?)
}

/// Compares the slot's transactions, from the last one sent up to `end`, with the offsets.
struct Replay {
    commit_lsn: u64,
    /// The commit time of the transaction at `commit_lsn`, until it has arrived.
    awaited: Option<i64>,
    end: u64,
}

impl Replay {
    /// Whether the history is the same, as soon as `frame` shows it.
    fn on_frame(&mut self, frame: Frame) -> Option<bool> {
        let mut body = match frame {
            Frame::Keepalive { lsn, .. } if self.awaited.is_some() => {
                return (lsn > self.commit_lsn).then_some(false);
            }
            Frame::Keepalive { lsn, .. } => return (lsn >= self.end).then_some(true),
            Frame::Data { body, .. } => body,
        };
        body.try_get_u8().ok().filter(|kind| *kind == b'B')?;
        let lsn = body.try_get_u64().ok()?;
        let time = body.try_get_i64().ok()?;
        match self.awaited.take() {
            Some(awaited) if lsn != self.commit_lsn || time != awaited => Some(false),
            Some(_) => (lsn >= self.end).then_some(true),
            None => Some(lsn >= self.end),
        }
    }

    async fn run(mut self, task: &mut Task<'_>) -> Result<bool> {
        let name = &task.settings.slot;
        let mut replication = Replication::open(task.settings).await?;
        replication.start(name, &task.publication, self.commit_lsn.min(self.end)).await?;
        let mut next_status = Instant::now();
        let is_same = loop {
            if let Some(frame) = replication.buffered()? {
                match self.on_frame(frame) {
                    Some(is_same) => break is_same,
                    None => continue,
                }
            }
            if Instant::now() >= next_status {
                next_status = Instant::now() + TICK;
                replication.confirm(0, 0, true).await?;
            }
            replication.wait(TICK).await?;
        };
        // Inside a large transaction, the server notices only a closed socket.
        _ = timeout(TICK, replication.close()).await;
        Slot::find_idle(&mut task.db, name).await?;
        Ok(is_same)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slot_must_repeat_the_last_transaction_and_no_other() {
        let begin = |lsn: u64, time: i64| {
            let body = [&b"B"[..], &lsn.to_be_bytes(), &time.to_be_bytes()].concat();
            Frame::Data { lsn, body: body.into() }
        };
        let idle = |lsn| Frame::Keepalive { lsn, wants_reply: false };
        for (frames, is_same) in [
            (vec![idle(10), begin(10, 7), idle(20)], true),
            (vec![begin(10, 7), begin(20, 8)], true),
            (vec![begin(10, 7), idle(12), begin(15, 8)], false),
            (vec![begin(10, 8)], false),
            (vec![begin(30, 7)], false),
            (vec![idle(11)], false),
        ] {
            let mut replay = Replay { commit_lsn: 10, awaited: Some(7), end: 20 };
            assert_eq!(frames.into_iter().find_map(|it| replay.on_frame(it)), Some(is_same));
        }
    }
}
