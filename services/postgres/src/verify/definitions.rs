//! Compares the definition of a captured table with that of the sink's table.

use std::time::Duration;

use ottla_connect::{Record, Result};
use tokio::time::{Instant, sleep};

use super::{Report, Verifier};

/// A definition takes up to two of the source's reviews, and the sink may have to find its topic.
const DELAY: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Verifier {
    /// `None` if there is no sink that reads the table without transforms.
    pub(super) async fn compare_definition(&mut self, event: &Record) -> Result<Option<Report>> {
        let (Some(sink), Some(database)) = (&self.request.sink, &mut self.sink) else {
            return Ok(None);
        };
        let has_transforms =
            [&self.request.source, sink].iter().any(|it| it.config().get("transforms").is_some());
        if has_transforms || !sink.subscribes_to(&event.topic)? {
            return Ok(None);
        }
        let source = event.value.view().field("source");
        let origin = ["table", "schema", "db"]
            .map(|name| source.and_then(|it| it.field(name)?.value.as_str()).unwrap_or_default());
        let is_sent = self.source.sends_definitions() && database.takes_definitions();
        loop {
            let table = database.table(&event.topic, origin).await?;
            let found = database.differences(&table, event, is_sent).await?;
            let now = Instant::now();
            if found.is_empty()
                || !is_sent
                || now >= *self.definitions_due.get_or_insert(now + DELAY)
            {
                return Ok(Some(Report {
                    copy: table.quoted,
                    definition_differences: found,
                    ..Report::default()
                }));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
