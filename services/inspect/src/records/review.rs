//! Warns of records that load, but probably do not mean what they were meant to.
//!
//! None is refused: each finding has an innocent cause too, such as records that are copied before
//! their schemas.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use ottla_client::NewRecord;
use ottla_registry::{Framed, Part, Registry, RegistryError, SchemaId, api};
use ottla_schema::iso_timestamp;
use tokio::runtime::Handle;

use super::encode::framed;

const MAX_WARNINGS: usize = 10;
/// Each id costs a round trip, and binary data can look like any number of them.
const MAX_IDS: usize = 256;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The years 1973 to 2286 in Unix seconds. As milliseconds, they end in April 1970.
const SECONDS: Range<i64> = 100_000_000..10_000_000_000;

/// The warnings about one load.
pub struct Review {
    registry: Registry,
    runtime: Handle,
    /// Receives each warning at once, because a pipe may never end. Without it, they are kept.
    pub report: Option<fn(&str)>,
    pub(super) kept: Vec<String>,
    /// What the warnings so far were about.
    subjects: BTreeSet<String>,
    /// The ids that are checked, by the header of their part.
    ids: BTreeMap<&'static str, BTreeSet<i32>>,
    has_given_up: bool,
}

impl Review {
    pub(super) fn new(registry: Registry) -> Self {
        Self {
            registry,
            runtime: Handle::current(),
            report: None,
            kept: Vec::new(),
            subjects: BTreeSet::new(),
            ids: BTreeMap::new(),
            has_given_up: false,
        }
    }

    /// Warns once about `subject`.
    pub(super) fn warn(&mut self, subject: &str, warning: &str) {
        if self.subjects.len() < MAX_WARNINGS && self.subjects.insert(subject.to_owned()) {
            match self.report {
                Some(report) => report(warning),
                None => self.kept.push(format!("Warning: {warning}.")),
            }
        }
    }

    pub(super) fn check_timestamp(&mut self, ms: i64) {
        // Whole days are more likely dates of 1970.
        let is_early = SECONDS.contains(&ms) && ms % 86_400_000 != 0;
        // This is the year 10000.
        if is_early || ms >= 253_402_300_800_000 {
            let time = iso_timestamp(ms).unwrap_or_else(|| "a time after the year 9999".to_owned());
            let warning = format!(
                "the timestamp {ms} means {time}, because timestamps count milliseconds: convert \
                 them, or give the records new ones (--new-timestamps)"
            );
            self.warn("timestamp", &warning);
        }
    }

    /// Checks the first record with each schema id against the registry. `origin` is the topic that
    /// it was read from, or empty; `None` if its decoded text has already vouched for the id.
    pub(super) fn check_id(&mut self, record: &NewRecord, part: Part, origin: Option<&str>) {
        let bytes = if part == Part::Key { &record.key } else { &record.value };
        let Some(bytes) = bytes.as_ref().filter(|_| !self.has_given_up) else { return };
        // A GUID means the same everywhere, and a small 64-bit number looks like id 0.
        let Some(framed @ Framed { id: SchemaId::Id(id @ 1..), .. }) =
            framed(bytes, part, &record.headers)
        else {
            return;
        };
        let ids = self.ids.entry(part.header()).or_default();
        if ids.len() >= MAX_IDS || !ids.insert(id) {
            return;
        }
        let subject = part.subject(&record.topic);
        let expected = origin.map(|origin| [subject, part.subject(origin)]);
        let may_be_number = bytes.len() == size_of::<i64>();
        let finding = self.finding(&framed, expected.as_ref(), may_be_number);
        let finding = self.runtime.block_on(async {
            let found = tokio::time::timeout(LOOKUP_TIMEOUT, finding).await;
            found.map_err(|it| it.to_string())?.map_err(|it| it.to_string())
        });
        let warning = match finding {
            Ok(None) => return,
            Ok(Some(finding)) => format!(
                "{part}s name the schema id {id}, which {finding}. If they come from another \
                 registry, readers will fail or see other fields: copy its schemas with `ottla \
                 schemas import`, or load decoded JSON with --schema"
            ),
            Err(error) => {
                self.has_given_up = true;
                format!("cannot check what the schema id {id} means here: {error}")
            }
        };
        self.warn(&format!("{part} {id}"), &warning);
    }

    /// What is wrong with the id of `framed`, which should be in one of the `expected` subjects.
    async fn finding(
        &self,
        framed: &Framed<'_>,
        expected: Option<&[String; 2]>,
        may_be_number: bool,
    ) -> Result<Option<String>, RegistryError> {
        let problem = match self.registry.schema(framed.id).await {
            Ok(schema) => {
                schema.validate(framed).err().map(|it| format!("does not fit them ({it})"))
            }
            Err(error) if error.status() == 404 => Some("this registry lacks".to_owned()),
            Err(error) => return Err(error),
        };
        let Some(expected) = expected.filter(|_| problem.is_none()) else {
            return Ok(problem.filter(|_| !may_be_number));
        };
        let subjects = self.registry.call(api::SUBJECTS_OF_ID.call().with("id", framed.id)).await?;
        let subjects = subjects.as_array().into_iter().flatten().filter_map(|it| it.as_str());
        // A subject of a context is written `:.context:subject`.
        let is_expected =
            |name: &str| expected.iter().any(|it| name.rsplit(':').next() == Some(it));
        let other = subjects.clone().next().filter(|_| !subjects.clone().any(is_expected));
        Ok(other.map(|other| format!("here belongs to {other:.100}, not to {}", expected[0])))
    }
}
