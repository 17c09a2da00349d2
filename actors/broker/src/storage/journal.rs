//! The actor that writes a log directory's journal.
//!
//! Whatever arrives while one group is being synced forms the next. No timer delays a group, so a
//! lone writer waits for exactly one fsync.

use std::sync::Arc;

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, WrapFuture};
use ottla_log::storage::{Flushed, JournalJob, StorageError};
use ottla_runtime::{
    Child, ExitNotice, InFlight, LastResort, ReplyPort, Route, Supervisor, blocking, random,
};
use ottla_wire::base::TopicId;

use super::StorageDir;

/// Sent by a storage actor to the journal actor, with `tell`: make these records durable. The reply
/// is `None` if the log must be fsynced instead. Each log has at most one in flight.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct FlushToJournal {
    pub(super) topic_id: TopicId,
    pub(super) job: JournalJob,
    pub(super) reply: ReplyPort<Option<Flushed>>,
}

/// Sent by a storage actor to the journal actor, with `tell`: flushes have found no room, so create
/// the journal or free some. No reply.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct MaintainJournal;

/// Writes the groups of one directory's journal, and has its segments synced in time.
///
/// Runs on the first core, whose thread is always active; owned by the supervisor; never blocks.
/// After a panic the waiting logs are fsynced instead, and the journal goes on where it was.
pub(super) struct JournalActor {
    dir: Arc<StorageDir>,
    jobs: Vec<(TopicId, JournalJob)>,
    /// The reply port of each of `jobs`.
    replies: Vec<ReplyPort<Option<Flushed>>>,
    is_writing: bool,
    /// The maintenance that this actor or a predecessor has started.
    maintenance: InFlight,
    _exit_notice: ExitNotice,
}

pub(super) fn start(supervisor: &Supervisor, dir: &Arc<StorageDir>) {
    let name = format!("journal {}", dir.log_dir().path().display());
    let (owner, published, maintenance) = (Arc::clone(dir), Arc::clone(dir), InFlight::default());
    let child = Child::new(name, 0, LastResort::KeepTrying, move |_, exit_notice| JournalActor {
        dir: Arc::clone(&owner),
        jobs: Vec::new(),
        replies: Vec::new(),
        is_writing: false,
        maintenance: maintenance.clone(),
        _exit_notice: exit_notice,
    });
    let publish = move |route: Route<JournalActor>| published.journal.store(Some(route.addr));
    supervisor.start(child.publish(publish));
}

impl Actor for JournalActor {
    type Context = Context<Self>;
}

impl Handler<FlushToJournal> for JournalActor {
    type Result = ();

    fn handle(&mut self, msg: FlushToJournal, ctx: &mut Context<Self>) {
        self.jobs.push((msg.topic_id, msg.job));
        self.replies.push(msg.reply);
        if !std::mem::replace(&mut self.is_writing, true) {
            self.gather_group(ctx);
        }
    }
}

impl Handler<MaintainJournal> for JournalActor {
    type Result = ();

    fn handle(&mut self, _: MaintainJournal, ctx: &mut Context<Self>) {
        self.maintain(ctx);
    }
}

impl JournalActor {
    /// Lets the thread's other actors run once before the next group is formed. A log that has just
    /// been answered may have more records, which would otherwise wait for a further fsync.
    fn gather_group(&mut self, ctx: &mut Context<Self>) {
        ctx.spawn(tokio::task::yield_now().into_actor(self).map(|(), actor, ctx| {
            actor.is_writing = !actor.jobs.is_empty();
            if actor.is_writing {
                actor.write_group(ctx);
            }
        }));
    }

    fn write_group(&mut self, ctx: &mut Context<Self>) {
        let (jobs, replies) = (std::mem::take(&mut self.jobs), std::mem::take(&mut self.replies));
        let log_dir = Arc::clone(self.dir.log_dir());
        let watched = self.dir.slow_disk_detector().watch_sync();
        let written = blocking(move || log_dir.write_journal(jobs));
        ctx.spawn(written.into_actor(self).map(move |written, actor, ctx| {
            drop(watched);
            // The spawned future first runs after the replies below have been sent.
            actor.gather_group(ctx);
            let Ok(written) = written else { return actor.job_panicked() };
            replies.into_iter().zip(written.flushed).for_each(|(reply, done)| reply.send(done));
            if written.needs_maintenance {
                actor.maintain(ctx);
            }
        }));
    }

    fn maintain(&mut self, ctx: &mut Context<Self>) {
        if !self.maintenance.is_empty() {
            return;
        }
        let (log_dir, running) = (Arc::clone(self.dir.log_dir()), self.maintenance.begin());
        let salt = random().cast_signed();
        let maintained = blocking(move || {
            let _running = running;
            log_dir.maintain_journal(salt)
        });
        ctx.spawn(maintained.into_actor(self).map(|maintained, actor, _| match maintained {
            Ok(Ok(())) => {}
            // The directory reports a failed disk, and later flushes ask again.
            Ok(Err(error)) => tracing::debug!(%error, "cannot maintain the journal"),
            Err(_) => actor.job_panicked(),
        }));
    }

    /// Takes the directory offline, because the state of the file is unknown.
    fn job_panicked(&self) {
        let (log_dir, source) = (self.dir.log_dir(), std::io::Error::other("a job panicked"));
        let path = log_dir.path().to_owned();
        log_dir.health().fail(StorageError::Io { action: "write the journal of", path, source });
    }
}
