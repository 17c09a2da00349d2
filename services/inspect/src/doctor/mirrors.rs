//! Checks the mirrors of other clusters.

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_log::storage::check::Severity;

use super::report::Section;
use crate::mirrors::{self, Mirror};
use crate::{Error, counted};

/// Returns a section for each mirror.
pub(super) async fn check(admin: &Admin) -> Vec<Section> {
    // Kafka has no mirrors, and other checks report the missing right.
    let expected = [ResponseError::UnsupportedVersion, ResponseError::ClusterAuthorizationFailed];
    match mirrors::list(admin).await {
        Ok(all) => mirrors::views(admin, all).await.into_iter().map(section_of).collect(),
        Err(Error::Refused(refusal)) if expected.contains(&refusal.error) => Vec::new(),
        Err(error) => {
            let mut section = Section::new("mirrors");
            section.summary = "cannot be listed".to_owned();
            section.add(Severity::Warning, "cluster", error.to_string(), "");
            vec![section]
        }
    }
}

fn section_of(mirror: Mirror) -> Section {
    let topics = counted(mirror.topics.len(), "topic");
    let lag = mirror.lag.map_or_else(|| "unknown".to_owned(), |lag| lag.to_string());
    let time = mirror.lag_seconds.map(|it| format!(" ({it:.1} s)")).unwrap_or_default();
    Section {
        title: format!("mirror {}", mirror.name),
        summary: format!("{topics} from {}, lag {lag}{time}", mirror.from),
        findings: mirror.findings,
    }
}
