//! Single message transforms (KIP-66) with their predicates (KIP-585).

mod cast;
mod fields;
mod headers;
mod mask;
mod nesting;
mod outbox;
mod reshape;
mod route;
mod table_router;
#[cfg(test)]
mod tests;
mod timestamp;
mod unwrap;

use crate::convert::is_class;
use crate::{Config, Data, Problem, Record, Result, Setting, Text};

/// Changes a record, given its offset in a sink, and returns whether to keep it.
type Transform = Box<dyn FnMut(&mut Record, Option<i64>) -> Result<bool>>;
type Predicate = Box<dyn Fn(&Record) -> bool>;
type Built = Result<Transform, Problem>;
type Builder = fn(Config) -> Built;

pub(crate) const CLASSES: [(&str, Builder); 30] = [
    ("io.debezium.transforms.ByLogicalTableRouter", table_router::build),
    ("io.debezium.transforms.ToLogicalTopicRouter", table_router::build),
    ("io.debezium.transforms.ExtractNewRecordState", unwrap::build),
    ("io.debezium.transforms.outbox.EventRouter", outbox::build),
    ("org.apache.kafka.connect.transforms.Cast$Key", cast::build),
    ("org.apache.kafka.connect.transforms.Cast$Value", cast::build),
    ("org.apache.kafka.connect.transforms.DropHeaders", headers::remove),
    ("org.apache.kafka.connect.transforms.ExtractField$Key", fields::extract),
    ("org.apache.kafka.connect.transforms.ExtractField$Value", fields::extract),
    ("org.apache.kafka.connect.transforms.Filter", |_| Ok(Box::new(|_, _| Ok(false)))),
    ("org.apache.kafka.connect.transforms.Flatten$Key", nesting::flatten),
    ("org.apache.kafka.connect.transforms.Flatten$Value", nesting::flatten),
    ("org.apache.kafka.connect.transforms.HeaderFrom$Key", headers::from_fields),
    ("org.apache.kafka.connect.transforms.HeaderFrom$Value", headers::from_fields),
    ("org.apache.kafka.connect.transforms.HoistField$Key", nesting::hoist),
    ("org.apache.kafka.connect.transforms.HoistField$Value", nesting::hoist),
    ("org.apache.kafka.connect.transforms.InsertField$Key", fields::insert),
    ("org.apache.kafka.connect.transforms.InsertField$Value", fields::insert),
    ("org.apache.kafka.connect.transforms.InsertHeader", headers::insert),
    ("org.apache.kafka.connect.transforms.MaskField$Key", mask::build),
    ("org.apache.kafka.connect.transforms.MaskField$Value", mask::build),
    ("org.apache.kafka.connect.transforms.RegexRouter", route::by_regex),
    ("org.apache.kafka.connect.transforms.ReplaceField$Key", fields::replace),
    ("org.apache.kafka.connect.transforms.ReplaceField$Value", fields::replace),
    ("org.apache.kafka.connect.transforms.SetSchemaMetadata$Key", fields::set_metadata),
    ("org.apache.kafka.connect.transforms.SetSchemaMetadata$Value", fields::set_metadata),
    ("org.apache.kafka.connect.transforms.TimestampConverter$Key", timestamp::build),
    ("org.apache.kafka.connect.transforms.TimestampConverter$Value", timestamp::build),
    ("org.apache.kafka.connect.transforms.TimestampRouter", route::by_timestamp),
    ("org.apache.kafka.connect.transforms.ValueToKey", fields::value_to_key),
];

pub(crate) const PREDICATES: [&str; 3] = [
    "org.apache.kafka.connect.transforms.predicates.HasHeaderKey",
    "org.apache.kafka.connect.transforms.predicates.RecordIsTombstone",
    "org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
];

/// The keys that every transform takes.
const COMMON: &[&str] = &["type", "predicate", "negate", "replace.null.with.default"];
/// Settings of Debezium's transforms that change the data there, and are not implemented.
const UNSUPPORTED: [&str; 3] =
    ["drop.fields.", "table.field.event.schema.version", "operation.header"];

/// Checks the settings of a transform. Kafka ignores unknown keys, and published configurations
/// have some. A misspelled key is refused, because `exlude` would let a private field through.
fn checked(config: Config, settings: &[Setting]) -> Result<Config, Problem> {
    let own = settings.iter().flat_map(Setting::names);
    let known = Vec::from_iter(own.chain(COMMON.iter().copied()));
    for (key, _) in config.iter().filter(|(key, _)| !known.contains(key)) {
        if UNSUPPORTED.iter().any(|prefix| key.starts_with(prefix)) {
            return Err(config.problem(key, "not supported: remove it"));
        }
        let is_meant = |name: &str| {
            config.get(name).is_none() && strsim::levenshtein(&key.to_lowercase(), name) <= 2
        };
        // Without any setting of its own, the transform would not do what was meant either.
        let is_configured =
            config.iter().any(|(key, _)| settings.iter().any(|it| it.is_called(key)));
        if known.iter().copied().any(is_meant) || !is_configured {
            let known = known.join(", ");
            return Err(config.problem(key, format!("not supported: remove it, or use {known}")));
        }
    }
    config.note_unknown(settings, COMMON);
    config.checked(settings)
}

fn names(config: &Config, key: &str) -> Vec<Text> {
    config.list(key).into_iter().map(Text::from).collect()
}

/// Selects the key or the value, by the end of the transform's class name.
fn part_of(config: &Config) -> fn(&mut Record) -> &mut Data {
    if config.string("type").ends_with("$Key") { |it| &mut it.key } else { |it| &mut it.value }
}

struct Step {
    alias: String,
    applies: Predicate,
    transform: Transform,
}

/// The transforms of a connector.
pub(crate) struct Chain {
    steps: Vec<Step>,
    /// Whether every record with a value gets a new key.
    pub(crate) replaces_keys: bool,
}

impl Chain {
    pub(crate) fn new(config: &Config) -> Result<Self, Problem> {
        let steps = config.list("transforms").into_iter().map(|alias| step(config, alias));
        let replaces_keys = config.list("transforms").into_iter().any(|alias| {
            let own = |key| config.string(&format!("transforms.{alias}.{key}")).to_owned();
            own("type").ends_with("ValueToKey") && own("predicate").is_empty()
        });
        Ok(Self { steps: steps.collect::<Result<_, _>>()?, replaces_keys })
    }

    /// Returns whether to keep the record.
    pub(crate) fn apply(&mut self, record: &mut Record, offset: Option<i64>) -> Result<bool> {
        for Step { alias, applies, transform } in &mut self.steps {
            if applies(record)
                && !transform(record, offset)
                    .map_err(|it| it.within(format!("transform {alias}")))?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn step(config: &Config, alias: &str) -> Result<Step, Problem> {
    let own = config.section(&format!("transforms.{alias}")).checked(&[
        Setting::string("type", "The class of the transform.").required(),
        Setting::boolean("negate", ""),
        Setting::boolean("replace.null.with.default", ""),
    ])?;
    let name = own.string("type");
    let Some((_, build)) = CLASSES.iter().find(|(class, _)| is_class(class, "", name)) else {
        let known = CLASSES.map(|(class, _)| class.rsplit('.').next().unwrap_or(class)).join(", ");
        return Err(own.problem("type", format!("{name} is not supported: use {known}")));
    };
    let applies: Predicate = match own.get("predicate") {
        None => Box::new(|_| true),
        Some(name) => {
            let holds = predicate(config.section(&format!("predicates.{}", name.trim())))?;
            let negate = own.boolean("negate");
            Box::new(move |record| holds(record) != negate)
        }
    };
    Ok(Step { alias: alias.to_owned(), applies, transform: build(own)? })
}

fn predicate(config: Config) -> Result<Predicate, Problem> {
    let required = |key| config.get(key).ok_or_else(|| config.problem(key, "a value is required"));
    let class = required("type")?.trim();
    Ok(match class.trim_start_matches("org.apache.kafka.connect.transforms.predicates.") {
        "RecordIsTombstone" => Box::new(|record| record.value.value.is_null()),
        "TopicNameMatches" => {
            let pattern = config.regex("pattern", required("pattern")?)?;
            Box::new(move |record| pattern.is_match(&record.topic))
        }
        "HasHeaderKey" => {
            let name = required("name")?.to_owned();
            Box::new(move |record| record.headers.iter().any(|(key, _)| **key == name))
        }
        _ => {
            let known = "TopicNameMatches, HasHeaderKey or RecordIsTombstone";
            return Err(config.problem("type", format!("{class} is not supported: use {known}")));
        }
    })
}
