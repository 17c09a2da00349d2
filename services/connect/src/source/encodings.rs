//! States the encodings of a source's records: in the task's report, or else in their headers.

use ottla_wire::base::HashMap;

use crate::encodings::{HEADER, row_position};
use crate::status::Monitor;
use crate::{
    Config, Data, FieldEncoding, Record, Result, RowEncodings, Schema, Text, TopicEncodings, Value,
};

/// Keeps a report within the size of a record. Further topics are left out.
const MAX_ENTRIES: usize = 5000;

/// Which records of one schema get a header.
struct HeaderRule {
    schema: Schema,
    /// The timestamp from which on they need none; `None` if all need one.
    needless_since: Option<i64>,
    header: Option<Text>,
}

pub(super) struct EncodingReporter {
    binary: FieldEncoding,
    is_durable: bool,
    /// By topic, for its last row.
    rows: HashMap<Text, HeaderRule>,
    /// By topic, for the key of its last tombstone.
    keys: HashMap<Text, HeaderRule>,
    has_news: bool,
}

fn struct_schema(data: &Data) -> Option<&Schema> {
    data.schema.as_ref().filter(|it| !it.fields().is_empty())
}

impl EncodingReporter {
    /// `None` if the records' schemas tell a sink everything.
    pub(super) fn new(config: &Config) -> Option<Self> {
        let binary = config.get("binary.handling.mode").unwrap_or("bytes");
        let schemas = config.string("value.converter.schemas.enable").trim();
        (schemas.eq_ignore_ascii_case("false") || binary != "bytes").then(|| Self {
            binary: FieldEncoding::of_binary_mode(binary),
            is_durable: config.reports.as_ref().is_none_or(|it| it.0.is_durable()),
            rows: HashMap::default(),
            keys: HashMap::default(),
            has_news: false,
        })
    }

    /// Reports the encodings of a new topic, and adds a header if the report does not describe
    /// `record`. `now` is the worker's time.
    pub(super) fn note(&mut self, monitor: &Monitor, record: &mut Record, now: i64) {
        let row = struct_schema(&record.value);
        if row.is_none() && !record.value.value.is_null() {
            return;
        }
        let key = struct_schema(&record.key).filter(|_| row.is_none());
        let is_key = key.is_some();
        // A tombstone whose key has no fields goes by the topic's last row.
        if let Some(schema) = row.or(key)
            && self.rules(is_key).get(&record.topic).is_none_or(|it| !it.schema.is_same(schema))
        {
            if !is_key {
                self.report(monitor, &record.topic, schema, now);
            }
            let rule = self.rule(monitor.0.lock().encodings.get(&*record.topic), schema);
            let rules = self.rules(is_key);
            if rules.len() > MAX_ENTRIES {
                rules.clear();
            }
            rules.insert(record.topic.clone(), rule);
        }
        let binary = self.binary;
        if let Some(rule) = self.rules(is_key).get_mut(&record.topic)
            && rule.needless_since.is_none_or(|since| record.timestamp.unwrap_or(now) < since)
        {
            let build = || RowEncodings::new(&rule.schema, binary).to_header(&record.topic);
            let header = rule.header.get_or_insert_with(build).clone();
            record.headers.push((Text::from_static(HEADER), Value::String(header).into()));
        }
    }

    fn rules(&mut self, is_key: bool) -> &mut HashMap<Text, HeaderRule> {
        if is_key { &mut self.keys } else { &mut self.rows }
    }

    fn report(&mut self, monitor: &Monitor, topic: &str, schema: &Schema, now: i64) {
        let topics = &mut monitor.0.lock().encodings;
        if !topics.contains_key(topic)
            && topics.values().map(TopicEncodings::entries).sum::<usize>() < MAX_ENTRIES
        {
            // A report that is lost in a restart must say the same after it.
            let row = if self.is_durable {
                RowEncodings::new(schema, self.binary)
            } else {
                RowEncodings::default()
            };
            topics.insert(topic.to_owned(), TopicEncodings { since: now, row });
            self.has_news = true;
        }
    }

    fn rule(&self, reported: Option<&TopicEncodings>, schema: &Schema) -> HeaderRule {
        // A sink that knows nothing reads such a row correctly.
        let is_plain = row_position(schema).is_none()
            && RowEncodings::default().describes(schema, self.binary);
        let needless_since = match reported {
            Some(topic) if !topic.row.describes(schema, self.binary) => None,
            _ if is_plain => Some(i64::MIN),
            Some(topic) if self.is_durable => Some(topic.since),
            _ => None,
        };
        HeaderRule { schema: schema.clone(), needless_since, header: None }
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
    use crate::FieldEncoding::Decimal;
    use crate::{Field, Type};

    const NOW: i64 = 10;

    fn reporter() -> EncodingReporter {
        let config = Config::new(&[], [("value.converter.schemas.enable", "false")]);
        EncodingReporter::new(&config).unwrap()
    }

    fn row(scale: i64) -> Record {
        let price = Field::new("price", Schema::decimal(scale));
        Record::new("t", Data::new(Schema::new(Type::Struct(vec![price])), Value::Null))
    }

    /// The encoding of the price, if the record gets a header.
    fn send(
        reporter: &mut EncodingReporter,
        monitor: &Monitor,
        mut record: Record,
    ) -> Option<FieldEncoding> {
        reporter.note(monitor, &mut record, NOW);
        let header = RowEncodings::header(&record)?;
        Some(RowEncodings::from_header(header, "t").unwrap().field("price"))
    }

    #[test]
    fn records_of_one_millisecond_keep_their_own_scales() {
        let mut reporter = reporter();
        let monitor = Monitor::default();
        let found = [2, 2, 4, 4, 2].map(|scale| send(&mut reporter, &monitor, row(scale)));
        assert_eq!(found, [None, None, Some(Decimal(4)), Some(Decimal(4)), None]);
        assert_eq!(monitor.0.lock().encodings["t"].at(NOW).unwrap().field("price"), Decimal(2));
    }

    #[test]
    fn a_record_that_is_older_than_the_report_has_a_header() {
        let old = Record { timestamp: Some(NOW - 1), ..row(2) };
        assert_eq!(send(&mut reporter(), &Monitor::default(), old), Some(Decimal(2)));
    }

    #[test]
    fn a_standalone_worker_does_not_rely_on_its_report() {
        let mut reporter = EncodingReporter { is_durable: false, ..reporter() };
        assert_eq!(send(&mut reporter, &Monitor::default(), row(2)), Some(Decimal(2)));
    }

    #[test]
    fn a_tombstone_has_the_scale_of_its_key_after_a_restart() {
        let monitor = Monitor::default();
        assert_eq!(send(&mut reporter(), &monitor, row(2)), None);
        for (scale, expected) in [(2, None), (4, Some(Decimal(4)))] {
            let tombstone =
                Record { topic: "t".into(), key: row(scale).value, ..Record::default() };
            assert_eq!(send(&mut reporter(), &monitor, tombstone), expected);
        }
    }
}
