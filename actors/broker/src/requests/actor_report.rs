//! Builds the [`ActorReport`] that DescribeCluster carries on request.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::reports::{ActorReport, ReportedActor, ReportedExit, ReportedKind};
use ottla_runtime::{Activity, Supervisor};

/// The maximum number of listed actors of one kind.
const MAX_LISTED: usize = 50;
/// How long the report waits for its probes. A pending probe reports its wait so far.
const PROBE_TIME: Duration = Duration::from_millis(50);

/// Probes and reports the actors whose names contain `filter`.
pub(super) async fn take(supervisor: &Supervisor, filter: &str) -> ActorReport {
    let (kinds, failures) = supervisor.view();
    let all = supervisor.activities();
    let chosen = kinds.into_iter().map(|view| {
        let mut actors: Vec<_> = all.iter().filter(|it| it.kind() == view.kind).collect();
        let kind = ReportedKind {
            kind: view.kind,
            running: view.running,
            restarts: view.restarted,
            failed: view.failed_permanently,
            polls: actors.iter().map(|it| it.polls()).sum(),
            actors: Vec::new(),
        };
        actors.retain(|it| it.name.contains(filter));
        // The counts change meanwhile, so each is read once.
        actors.sort_by_cached_key(|it| Reverse((it.restarts(), it.polls())));
        actors.truncate(MAX_LISTED);
        (kind, actors)
    });
    let chosen: Vec<_> = chosen.collect();
    chosen.iter().flat_map(|(_, actors)| actors).for_each(|it| it.probe());
    tokio::time::sleep(PROBE_TIME).await;
    let kinds = chosen.into_iter().map(|(kind, actors)| ReportedKind {
        actors: actors.into_iter().map(actor).collect(),
        ..kind
    });
    let failures = failures.iter().map(|it| ReportedExit {
        name: it.name.to_string(),
        reason: it.reason.to_string(),
        time_ms: it.wall_ms,
    });
    ActorReport { kinds: kinds.collect(), failures: failures.collect() }
}

fn actor(activity: &Arc<Activity>) -> ReportedActor {
    ReportedActor {
        name: activity.name.to_string(),
        core: activity.core,
        running: activity.is_running(),
        restarts: activity.restarts(),
        polls: activity.polls(),
        mailbox_capacity: activity.mailbox,
        mailbox_wait_us: activity.mailbox_wait().as_micros().try_into().unwrap_or(u64::MAX),
    }
}
