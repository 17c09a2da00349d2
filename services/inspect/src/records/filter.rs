//! Decides which records match a request.

use std::cell::LazyCell;
use std::io::ErrorKind;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cel::{Context, Value};
use ottla_client::ConsumerRecord;
use ottla_registry::Part;
use serde::Deserialize;
use tokio::time::Instant;
use utoipa::IntoParams;

use super::contains::SearchText;
use super::decode::{DataFormat, Decoded, Decoder, field};
use super::error::{Error, Result, invalid};
use super::expression::{self, Expression, Fields};
use super::prefilter::{Prefilter, Verdict};
use super::times;

/// How long an expression may take for the records of one fetch.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// What a search looks for. An empty criterion selects all records.
#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
pub struct Criteria {
    /// Partitions, separated by commas; by default, all.
    pub partition: String,
    /// Text that the decoded key, the decoded value or a header's value must contain.
    pub contains: String,
    /// Whether `contains` treats upper and lower case alike.
    pub ignore_case: bool,
    /// The whole decoded key.
    pub key: String,
    /// A CEL expression over `key`, `value`, `headers`, `partition`, `offset` and `timestamp`.
    pub filter: String,
    /// `read_committed`, the default, or `read_uncommitted`.
    pub isolation: Option<String>,
}

/// The criteria and the decoder of a request.
pub struct Filter {
    /// Decodes what the criteria are compared with.
    pub decoder: Decoder,
    /// Empty for all partitions.
    pub partitions: Vec<i32>,
    /// The name of the isolation level, if one was given.
    pub isolation: Option<String>,
    key: String,
    text: Option<SearchText>,
    expression: Option<Expression>,
    prefilter: Option<Prefilter>,
    /// The first error of the expression. Its record does not match.
    failure: OnceLock<String>,
    /// The first key or value that was searched although it could not be decoded.
    undecoded: OnceLock<String>,
}

impl Filter {
    /// Fails if the expression or the list of partitions is invalid.
    pub fn new(criteria: Criteria, decoder: Decoder) -> Result<Self> {
        let Criteria { partition, contains, ignore_case, key, filter, isolation } = criteria;
        let partitions = partition.split_terminator(',').map(|it| it.trim().parse::<i32>());
        let partitions: Result<_, _> = partitions.collect();
        let expression = (!filter.trim().is_empty()).then(|| Expression::parse(&filter));
        let expression = expression.transpose().map_err(|error| match error.kind() {
            ErrorKind::InvalidInput => Error::new(400, error).at("invalid filter"),
            _ => Error::new(503, error),
        })?;
        Ok(Self {
            decoder,
            partitions: partitions.map_err(|error| Error::new(400, error).at("partition"))?,
            isolation,
            key,
            text: (!contains.is_empty()).then(|| SearchText::new(&contains, ignore_case)),
            prefilter: expression.as_ref().and_then(|it| Prefilter::of(it.tree().clone())),
            expression,
            failure: OnceLock::new(),
            undecoded: OnceLock::new(),
        })
    }

    /// Why matches may have been missed.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.undecoded.get().into_iter().chain(self.failure.get()).cloned()
    }

    fn decode<'a>(&self, record: &'a ConsumerRecord, part: Part) -> Option<Decoded<'a>> {
        let decoded = self.decoder.decode(record, part)?;
        if let Some(error) = &decoded.error {
            let ConsumerRecord { partition, offset, .. } = record;
            self.undecoded.get_or_init(|| {
                format!(
                    "cannot decode the {part} at partition {partition}, offset {offset}: {error}"
                )
            });
        }
        Some(decoded)
    }

    /// Whether the record has the wanted key, if there is one. It runs on a worker.
    pub fn has_key(&self, record: &ConsumerRecord) -> bool {
        self.key.is_empty() || self.decode(record, Part::Key).is_some_and(|it| it.text == self.key)
    }

    /// Returns the test of text and expression, for the records of one fetch. It runs on a worker.
    pub fn matcher(self: &Arc<Self>) -> impl Fn(&ConsumerRecord) -> Result<bool> + use<> {
        let (filter, deadline) = (Arc::clone(self), Instant::now() + TIME_LIMIT);
        let context = self.expression.as_ref().map(Expression::context);
        move |record| {
            let has_text = filter.text.as_ref().is_none_or(|it| filter.contains(record, it));
            let Some(context) = context.as_ref().filter(|_| has_text) else { return Ok(has_text) };
            let matches = filter.satisfies(record, context, deadline);
            match Instant::now() < deadline {
                true => Ok(matches),
                false => Err(timed_out()),
            }
        }
    }

    fn contains(&self, record: &ConsumerRecord, text: &SearchText) -> bool {
        let is_in = |bytes: &[u8]| text.is_in(bytes);
        let is_in_part = |part| match self.decoder.format(record, part) {
            DataFormat::Auto | DataFormat::Text | DataFormat::Json => {
                field(record, part).is_some_and(|it| is_in(it))
            }
            _ => self.decode(record, part).is_some_and(|decoded| {
                let undecoded = field(record, part).filter(|_| decoded.error.is_some());
                is_in(decoded.text.as_bytes()) || undecoded.is_some_and(|it| is_in(it))
            }),
        };
        is_in_part(Part::Value)
            || is_in_part(Part::Key)
            || record.headers.iter().any(|header| header.value.as_deref().is_some_and(is_in))
    }

    fn satisfies(
        &self,
        record: &ConsumerRecord,
        context: &Context<'_, '_>,
        deadline: Instant,
    ) -> bool {
        let Some(expression) = &self.expression else { return true };
        let value = LazyCell::new(|| self.decode(record, Part::Value));
        if let Some(prefilter) = &self.prefilter {
            let json = match self.decoder.format(record, Part::Value) {
                DataFormat::Auto | DataFormat::Json => record.value.as_deref(),
                _ => (*value).as_ref().filter(|it| it.is_structured()).map(|it| it.text.as_bytes()),
            };
            match prefilter.test(context, json.unwrap_or_default()) {
                Verdict::NoMatch => return false,
                Verdict::Fails if self.failure.get().is_some() => return false,
                Verdict::Fails | Verdict::MayMatch => {}
            }
        }
        let result = expression.test(context, deadline, |name, fields| match name {
            "value" => (*value).as_ref().map(|it| to_variable(it, fields)).into(),
            _ => self.variable(record, name, fields),
        });
        result.unwrap_or_else(|error| {
            let ConsumerRecord { partition, offset, .. } = record;
            self.failure.get_or_init(|| {
                let error = expression::explain(&error);
                format!("the filter failed at partition {partition}, offset {offset}: {error:.200}")
            });
            false
        })
    }

    fn variable(&self, record: &ConsumerRecord, name: &str, fields: &Fields) -> Value {
        match name {
            "key" => self.decode(record, Part::Key).map(|it| to_variable(&it, fields)).into(),
            "partition" => Value::Int(record.partition.into()),
            "offset" => Value::Int(record.offset.0),
            "timestamp" => Value::Int(record.timestamp),
            times::RECORD_TIMES => {
                let parts = [Part::Key, Part::Value].into_iter();
                times::of_record(parts.filter_map(|it| self.decoder.times(record, it)).flatten())
            }
            _ => expression::map(record.headers.iter().map(|header| {
                let value = header.value.as_ref().map(|it| Decoded::guess(it).text.into_owned());
                (String::from_utf8_lossy(&header.key).into_owned(), value.into())
            })),
        }
    }
}

fn to_variable(decoded: &Decoded<'_>, fields: &Fields) -> Value {
    let json = decoded.is_structured().then(|| expression::from_json(&decoded.text, fields));
    json.flatten().unwrap_or_else(|| decoded.text.to_string().into())
}

fn timed_out() -> Error {
    if ottla_schema::budget::has_waited() {
        return Error::new(503, "the filter has waited too long for memory: retry later");
    }
    invalid("the filter takes too long: use fewer loops")
}
