//! Recovers topics from the backup, and shows how far that is.

use ottla_client::{Admin, Route};
use ottla_metadata::reports::{RecoveryReport, RecoveryRequest, RecoveryState};
use serde::Serialize;
use serde::de::DeserializeOwned;
use utoipa::ToSchema;

use crate::Error;
use crate::hidden::Hidden;

/// Sends a request about recoveries. Each [`RecoveryRequest`] names the type of its response.
pub async fn request<T: DeserializeOwned>(
    admin: &Admin,
    request: &RecoveryRequest,
) -> Result<T, Error> {
    Ok(admin.operation(Route::Any, RecoveryRequest::TAG, request).await??)
}

/// Lists the recoveries that have not finished.
pub async fn list(admin: &Admin) -> Result<Vec<RecoveryReport>, Error> {
    request(admin, &RecoveryRequest::List).await
}

/// Like [`list`], without the names of the topics that the caller may not describe.
pub async fn list_masked(admin: &Admin) -> Result<Vec<RecoveryReport>, Error> {
    let mut all = list(admin).await?;
    if !all.is_empty() {
        let mut hidden = Hidden::of(admin).await;
        hidden.look_up(admin, &Vec::from_iter(all.iter().map(|it| it.topic.clone())), &[]).await;
        for RecoveryReport { topic, name, problem, warnings, .. } in &mut all {
            hidden.mask([topic, name].into_iter().chain(problem).chain(warnings));
        }
    }
    Ok(all)
}

/// What to do about a blocked recovery.
#[must_use]
pub fn advice(report: &RecoveryReport) -> String {
    format!(
        "repair the bucket, or run `ottla backup recover {} --cancel` and try another --time; a \
         drill with `ottla restore --skip-damaged` has the intact records",
        report.name
    )
}

/// The recovery of a topic from the backup.
#[derive(Debug, Serialize, ToSchema)]
pub struct TopicRecovery {
    /// The topic's name in the backup.
    topic: String,
    /// The name of the new topic.
    name: String,
    /// The time of the restore point.
    point_ms: i64,
    /// `planned`, `running`, `blocked` or `finished`.
    #[schema(value_type = String)]
    state: RecoveryState,
    /// The log end offset of each partition at the restore point.
    end_offsets: Vec<i64>,
    bytes: u64,
    copied_bytes: u64,
    /// Why the recovery does not advance.
    problem: Option<String>,
    warnings: Vec<String>,
}

impl From<RecoveryReport> for TopicRecovery {
    fn from(report: RecoveryReport) -> Self {
        Self {
            topic: report.topic,
            name: report.name,
            point_ms: report.point.time_ms,
            state: report.state,
            end_offsets: report.end_offsets,
            bytes: report.bytes,
            copied_bytes: report.copied_bytes,
            problem: report.problem,
            warnings: report.warnings,
        }
    }
}
