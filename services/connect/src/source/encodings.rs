//! Keeps the encodings in a source task's report up to date with its records.

use ottla_wire::base::HashMap;

use crate::task::Task;
use crate::{Config, FieldEncoding, Record, Result, Schema, Text, TopicEncodings};

/// Keeps a report within the size of a record. Further topics are left out.
const MAX_ENTRIES: usize = 5000;

pub(super) struct EncodingReporter {
    binary: FieldEncoding,
    /// The schema of each topic's last record.
    schemas: HashMap<Text, Schema>,
    has_news: bool,
}

impl EncodingReporter {
    /// `None` if the records' schemas tell a sink everything.
    pub(super) fn new(config: &Config) -> Option<Self> {
        let binary = config.get("binary.handling.mode").unwrap_or("bytes");
        let schemas = config.string("value.converter.schemas.enable").trim();
        (schemas.eq_ignore_ascii_case("false") || binary != "bytes").then(|| Self {
            binary: FieldEncoding::of_binary_mode(binary),
            schemas: HashMap::default(),
            has_news: false,
        })
    }

    pub(super) fn note(&mut self, task: &Task, record: &Record) {
        let Some(schema) = record.value.schema.as_ref().filter(|it| !it.fields().is_empty()) else {
            return;
        };
        match self.schemas.get(&record.topic) {
            Some(last) if last.is_same(schema) => return,
            None if self.schemas.len() >= MAX_ENTRIES => self.schemas.clear(),
            _ => {}
        }
        self.schemas.insert(record.topic.clone(), schema.clone());
        let topics = &mut task.monitor.0.lock().encodings;
        if topics.contains_key(&*record.topic)
            || topics.values().map(TopicEncodings::entries).sum::<usize>() < MAX_ENTRIES
        {
            let topic = topics.entry(record.topic.to_string()).or_default();
            self.has_news |= topic.note(schema, self.binary, record.timestamp.unwrap_or(0));
        }
    }

    /// Lets the other workers know of new encodings, before their records are committed.
    pub(super) async fn publish(&mut self, config: &Config) -> Result<()> {
        match &config.reports {
            Some(reports) if std::mem::take(&mut self.has_news) => reports.0.publish().await,
            _ => Ok(()),
        }
    }
}
