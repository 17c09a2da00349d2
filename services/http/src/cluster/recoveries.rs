//! Recovers topics from the backup, as `ottla backup recover` does.

use actix_web::web::{Json, Path};
use ottla_inspect::recoveries::{self, TopicRecovery};
use ottla_metadata::reports::{RecoveryOptions, RecoveryReport, RecoveryRequest};
use serde::Deserialize;
use utoipa::ToSchema;

use super::{Done, Reply, done};
use crate::{Access, Body, Caller, Operation, Route};

pub(super) fn routes() -> Vec<Route> {
    use Operation::{Alter, Describe};
    let all = "/api/recoveries";
    vec![
        Route::get(all, Access::Cluster(Describe), "Lists the unfinished recoveries", list)
            .returns_list::<TopicRecovery>(),
        Route::post(all, Access::Cluster(Alter), "Recovers a topic from the backup", start)
            .body::<NewRecovery>()
            .returns::<TopicRecovery>()
            .example(r#"{"topic":"invoices","dry_run":true}"#),
        Route::delete(
            "/api/recoveries/{topic}",
            Access::Cluster(Alter),
            "Cancels a recovery",
            cancel,
        ),
    ]
}

/// A topic to recover from the backup.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewRecovery {
    topic: String,
    /// Another name for the new topic.
    name: Option<String>,
    /// The latest time of the restore point; by default, that of the topic's deletion.
    #[serde(default, deserialize_with = "ottla_inspect::spelled::zoned_time")]
    time_ms: Option<i64>,
    #[serde(default)]
    dry_run: bool,
}

async fn list(caller: Caller) -> Reply<Vec<TopicRecovery>> {
    let all = recoveries::list_masked(&caller.admin().await?).await?;
    Ok(Json(all.into_iter().map(TopicRecovery::from).collect()))
}

async fn start(caller: Caller, Body(body): Body<NewRecovery>) -> Reply<TopicRecovery> {
    let NewRecovery { topic, name, time_ms, dry_run } = body;
    let name = name.unwrap_or_else(|| topic.clone());
    let start = RecoveryRequest::Start(RecoveryOptions { topic, name, time_ms, dry_run });
    let report: RecoveryReport = recoveries::request(&caller.admin().await?, &start).await?;
    Ok(Json(report.into()))
}

async fn cancel(caller: Caller, name: Path<String>) -> Done {
    let cancel = RecoveryRequest::Cancel { name: name.into_inner() };
    done(recoveries::request(&caller.admin().await?, &cancel).await)
}
