//! The list of problems that only the brokers themselves know of. `doctor`, `cluster status`, `top`
//! and the console all show it, next to what they conclude from the metadata.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use ottla_client::{Admin, ClientError, Route};
use ottla_metadata::reports::{HealthRequest, ProblemKind, ProblemSeverity, ReportedProblem};
use ottla_wire::base::BrokerId;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::Error;

/// How long a check waits for each broker, so that a paused one hides no other's problems.
const QUICK_TIMEOUT: Duration = Duration::from_secs(2);
const THOROUGH_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends `request` to one broker. `None` if it does not know the request, like Kafka.
pub(crate) async fn ask<T: DeserializeOwned>(
    admin: &Admin,
    broker: i32,
    request: &HealthRequest,
) -> Result<Option<T>, Error> {
    match admin.operation(Route::Broker(BrokerId(broker)), HealthRequest::TAG, request).await? {
        Err(refusal) if refusal.error == ResponseError::UnsupportedVersion => Ok(None),
        response => Ok(Some(response?)),
    }
}

/// Asks these brokers, and returns the worst problems first. A broker that gives no answer is a
/// note.
pub(crate) async fn collect(
    admin: &Admin,
    brokers: impl IntoIterator<Item = i32>,
    is_thorough: bool,
) -> Vec<ReportedProblem> {
    let request = HealthRequest::Problems { is_thorough };
    let limit = if is_thorough { THOROUGH_TIMEOUT } else { QUICK_TIMEOUT };
    let each = brokers.into_iter().map(async |id| {
        let asked = timeout(limit, ask(admin, id, &request)).await;
        match asked.unwrap_or_else(|_| Err(ClientError::TimedOut.into())) {
            Ok(found) => found.unwrap_or_default(),
            Err(error) => vec![ReportedProblem {
                severity: ProblemSeverity::Note,
                kind: ProblemKind::Other,
                place: format!("broker {id}"),
                what: format!("could not be asked for its problems: {error}"),
                advice: String::new(),
            }],
        }
    });
    merge(join_all(each).await.into_iter().flatten().collect())
}

/// Sorts by severity, and keeps one of the entries that several brokers report.
fn merge(mut problems: Vec<ReportedProblem>) -> Vec<ReportedProblem> {
    problems.sort_by_key(|it| (Reverse(it.severity), it.kind));
    let mut seen = BTreeSet::new();
    problems.retain(|it| seen.insert((it.place.clone(), it.what.clone())));
    problems
}

/// The problem in one sentence, without the advice.
pub fn sentence(problem: &ReportedProblem) -> String {
    match problem.place.as_str() {
        "cluster" => problem.what.clone(),
        place => format!("{place} {}", problem.what),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_all_brokers_report_is_listed_once_and_the_worst_comes_first() {
        let problem = |severity, place: &str, what: &str| ReportedProblem {
            severity,
            kind: ProblemKind::Other,
            place: place.to_owned(),
            what: what.to_owned(),
            advice: String::new(),
        };
        let shared = problem(ProblemSeverity::Error, "cluster", "new records are refused");
        let own = |place| problem(ProblemSeverity::Note, place, "is cordoned");
        let merged = merge(vec![own("broker 1"), shared.clone(), own("broker 2"), shared]);
        assert_eq!(
            Vec::from_iter(merged.iter().map(sentence)),
            ["new records are refused", "broker 1 is cordoned", "broker 2 is cordoned"]
        );
    }
}
