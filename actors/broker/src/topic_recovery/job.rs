//! One recovery on one broker: runs the tasks of the partitions that the broker leads.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use futures_util::{StreamExt, stream};
use ottla_metadata::mirror::MirroredTopic;
use ottla_runtime::sleep;
use ottla_wire::base::Backoff;
use tokio::sync::{OnceCell, Semaphore};

use super::progress::{Problem, Progress, Task, TaskKind, tasks_of};
use super::source::Source;
use super::{MAX_TASKS, RecoveryError, RecoveryHost};

/// The pause between two looks for work. It doubles after each failure.
const PAUSE: Backoff = Backoff::from_millis(100, 10_000);
/// A failure is reported once the pause has grown to this. Shorter ones are usual in an election.
const REPORTED_PAUSE: Duration = Duration::from_secs(1);
/// The pause between two checks whether all brokers have finished.
const FINISH_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Job {
    pub(super) host: RecoveryHost,
    pub(super) topic: Arc<MirroredTopic>,
    permits: Rc<Semaphore>,
    source: OnceCell<Source>,
}

impl Job {
    pub(super) fn new(
        host: RecoveryHost,
        topic: Arc<MirroredTopic>,
        permits: Rc<Semaphore>,
    ) -> Self {
        host.recoveries.progress.lock().insert(topic.id, Progress::default());
        Self { host, topic, permits, source: OnceCell::new() }
    }

    /// Runs until the actor cancels it, because any election may bring this broker new tasks.
    pub(super) async fn run(self) {
        join(self.work(), self.watch_for_completion()).await;
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Progress)) {
        if let Some(progress) = self.host.recoveries.progress.lock().get_mut(&self.topic.id) {
            change(progress);
        }
    }

    async fn watch_for_completion(&self) {
        let RecoveryHost { controller, image, broker_id, .. } = &self.host;
        loop {
            sleep(FINISH_INTERVAL).await;
            if controller.reported_id(&image.load()) == *broker_id {
                self.host.finish_if_complete(&self.topic).await;
            }
        }
    }

    async fn work(&self) {
        let mut failures = 0_u32;
        loop {
            let problem = self.run_due_tasks().await;
            failures = if problem.is_some() { failures.saturating_add(1) } else { 0 };
            let pause = PAUSE.delay(failures.saturating_add(1));
            self.report(problem.filter(|_| pause >= REPORTED_PAUSE));
            sleep(pause).await;
        }
    }

    fn report(&self, problem: Option<Problem>) {
        self.update(|progress| {
            if let Some(Problem { text, .. }) = &problem
                && progress.problem != problem
            {
                let topic = &self.topic.name;
                tracing::warn!(%topic, error = text, "cannot recover a topic, retrying");
            }
            progress.problem = problem;
        });
    }

    /// Tries each unfinished task once, and returns the gravest failure.
    async fn run_due_tasks(&self) -> Option<Problem> {
        let mut due = tasks_of(&self.host.image.load(), &self.topic);
        due.retain(|task| task.leader == self.host.broker_id.0);
        self.update(|progress| {
            progress.finished.retain(|task| due.contains(task));
            due.retain(|task| !progress.finished.contains(task));
        });
        if due.is_empty() {
            return None;
        }
        let open = || async {
            let _permit = self.permits.acquire().await;
            Source::open(self.host.bucket()?, &self.topic).await
        };
        let source = match self.source.get_or_try_init(open).await {
            Ok(source) => source,
            Err(error) => return Some(Problem::new("the restore point", &error)),
        };
        let attempts = stream::iter(due).map(|task| async move {
            let error = self.run_task(source, task).await.err()?;
            Some(Problem::new(task.topic_partition(&self.topic), &error))
        });
        let problems: Vec<_> = attempts.buffer_unordered(MAX_TASKS).collect().await;
        problems.into_iter().flatten().max()
    }

    async fn run_task(&self, source: &Source, task: Task) -> Result<(), RecoveryError> {
        let _permit = self.permits.acquire().await;
        match task.kind {
            TaskKind::Offsets => self.recover_offsets(source, task.partition).await?,
            TaskKind::ShareState => self.recover_share_state(source, task.partition).await?,
            TaskKind::Records => self.recover_records(source, task).await?,
        }
        self.update(|progress| _ = progress.finished.insert(task));
        Ok(())
    }
}
