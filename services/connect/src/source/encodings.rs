//! Keeps the encodings in a source task's report up to date with its records.

use ottla_wire::base::HashMap;

use crate::status::Monitor;
use crate::{Config, FieldEncoding, Record, Result, Schema, Text, TopicEncodings};

/// Keeps a report within the size of a record. Further topics are left out.
const MAX_ENTRIES: usize = 5000;

pub(super) struct EncodingReporter {
    binary: FieldEncoding,
    /// The schema of each topic's last record.
    schemas: HashMap<Text, Schema>,
    /// The timestamp of the last record.
    last_time: i64,
    /// The last timestamp that was raised, below which no later record may fall.
    min_time: i64,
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
            last_time: i64::MIN,
            min_time: i64::MIN,
            has_news: false,
        })
    }

    /// A sink tells encodings apart by timestamps. So a record that changes one is stamped later
    /// than the record before it, unless its source has chosen the time.
    pub(super) fn note(&mut self, monitor: &Monitor, record: &mut Record, has_own_time: bool) {
        let mut time = record.timestamp.unwrap_or(0);
        if has_own_time {
            self.note_schema(monitor, record, time, time);
            return;
        }
        time = time.max(self.min_time);
        let change_time = time.max(self.last_time.saturating_add(1));
        if self.note_schema(monitor, record, time, change_time) && change_time > time {
            time = change_time;
            self.min_time = time;
        }
        self.last_time = time;
        record.timestamp = Some(time);
    }

    /// Returns whether the encodings of a known topic change at `change_time`. Those of a new topic
    /// begin at `time`.
    fn note_schema(
        &mut self,
        monitor: &Monitor,
        record: &Record,
        time: i64,
        change_time: i64,
    ) -> bool {
        let Some(schema) = record.value.schema.as_ref().filter(|it| !it.fields().is_empty()) else {
            return false;
        };
        match self.schemas.get(&record.topic) {
            Some(last) if last.is_same(schema) => return false,
            None if self.schemas.len() >= MAX_ENTRIES => self.schemas.clear(),
            _ => {}
        }
        self.schemas.insert(record.topic.clone(), schema.clone());
        let topics = &mut monitor.0.lock().encodings;
        if let Some(topic) = topics.get_mut(&*record.topic) {
            let has_changed = topic.note(schema, self.binary, change_time);
            self.has_news |= has_changed;
            return has_changed;
        }
        if topics.values().map(TopicEncodings::entries).sum::<usize>() < MAX_ENTRIES {
            let topic = topics.entry(record.topic.to_string()).or_default();
            self.has_news |= topic.note(schema, self.binary, time);
        }
        false
    }

    /// Lets the other workers know of new encodings, before their records are committed.
    pub(super) async fn publish(&mut self, config: &Config) -> Result<()> {
        match &config.reports {
            Some(reports) if std::mem::take(&mut self.has_news) => reports.0.publish().await,
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Data, Field, Type, Value};

    #[test]
    fn records_of_one_millisecond_keep_their_own_scales() {
        let config = Config::new(&[], [("value.converter.schemas.enable", "false")]);
        let mut reporter = EncodingReporter::new(&config).unwrap();
        let monitor = Monitor::default();
        let scales = [2, 2, 4, 4, 2];
        let times = scales.map(|scale| {
            let row = Schema::new(Type::Struct(vec![Field::new("price", Schema::decimal(scale))]));
            let mut record = Record::new("t", Data::new(row, Value::Null));
            record.timestamp = Some(10);
            reporter.note(&monitor, &mut record, false);
            record.timestamp.unwrap()
        });
        assert_eq!(times, [10, 10, 11, 11, 12]);
        let found = times.map(|time| monitor.0.lock().encodings["t"].field("price", time));
        assert_eq!(found, [2, 2, 4, 4, 2].map(|scale| Some(FieldEncoding::Decimal(scale))));
    }
}
