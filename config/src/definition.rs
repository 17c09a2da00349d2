//! The definition of a key: its type, default, validation rule, description, and whether Ottla acts
//! on it.

use crate::error::SettingError;
use crate::value::Value;

/// The type of a key's value, under the names of Kafka's `ConfigDef.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// `true` or `false`.
    Boolean,
    /// Free text.
    String,
    /// A 32-bit number.
    Int,
    /// A 16-bit number.
    Short,
    /// A 64-bit number.
    Long,
    /// A floating point number.
    Double,
    /// A comma-separated list.
    List,
    /// The name of a Java class.
    Class,
    /// Sensitive text that is never displayed.
    Password,
}

impl Kind {
    /// The name Kafka uses in its messages and documentation.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        }
    }

    /// The code of this type in DescribeConfigs responses (KIP-569).
    #[must_use]
    pub fn wire_code(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::String => 2,
            Self::Int => 3,
            Self::Short => 4,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
            Self::Class => 8,
            Self::Password => 9,
        }
    }
}

/// The validation rule that a value must satisfy in addition to its type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Rule {
    /// No constraint.
    Any,
    /// A number with this minimum.
    AtLeast(i64),
    /// A number in this inclusive range.
    Between(i64, i64),
    /// A floating point number in this inclusive range.
    Fraction(f64, f64),
    /// A number in the inclusive range of the first two values, or equal to the third.
    BetweenOr(i64, i64, i64),
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// One of these words, ignoring case.
    OneOfAnyCase(&'static [&'static str]),
    /// Text of at least one character.
    NonEmptyText,
    /// A list of non-empty items from these words (any item, if no words are given). The second
    /// field says whether the list may be empty.
    Members(&'static [&'static str], MayBeEmpty),
    /// `*`, an empty list, or `partition:broker` pairs (KIP-73).
    ThrottledReplicas,
    /// `earliest`, `latest` or `by_duration:` with an ISO-8601 duration (KIP-932).
    ShareOffsetReset,
}

/// Whether a list may be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MayBeEmpty {
    /// An empty list is valid.
    Yes,
    /// At least one item is required.
    No,
}

/// The importance of a key, as rated in Kafka's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Importance {
    /// A key that an operator should review first.
    High,
    /// A key that is sometimes worth tuning.
    Medium,
    /// A key that is rarely changed.
    Low,
}

/// The dynamic update mode of a key (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// Changing the key requires a restart.
    ReadOnly,
    /// Can be updated for an individual broker.
    PerBroker,
    /// Can be updated for one broker or as a cluster-wide default.
    ClusterWide,
}

impl Update {
    /// The name of this mode in Kafka's documentation.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadOnly => "read-only",
            Self::PerBroker => "per-broker",
            Self::ClusterWide => "cluster-wide",
        }
    }
}

/// The kind of resource that a key configures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scope {
    /// A broker: property file, environment, `--override`, or a broker's dynamic settings.
    Broker,
    /// A broker, but only as a dynamic setting (replication quotas).
    DynamicBroker,
    /// A topic.
    Topic,
    /// A group.
    Group,
    /// A user or client id (quotas).
    Client,
    /// A client IP address.
    Ip,
    /// A client metrics subscription (KIP-714).
    ClientMetrics,
}

/// Ottla's level of support for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Ottla acts on the key.
    Honoured,
    /// A Kafka 4.4 key that Ottla validates but does not act on. Holds the notice that is logged
    /// when the key is set.
    Noted(&'static str),
    /// A key of older Kafka releases that has no effect. Holds the notice that is logged when the
    /// key is set.
    Old(&'static str),
    /// A key of older Kafka releases that Ottla still acts on, mostly by translating it.
    Translated,
    /// A ZooKeeper key that has no effect. All such keys share one notice.
    ZooKeeper,
}

/// The definition of one configuration key.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// The property name.
    pub name: &'static str,
    /// The value type.
    pub kind: Kind,
    /// The default value; `None` is Kafka's null.
    pub default: Option<&'static str>,
    /// The validation rule.
    pub rule: Rule,
    /// The importance rating.
    pub importance: Importance,
    /// The dynamic update mode.
    pub update: Update,
    /// The kind of resource that the key configures.
    pub scope: Scope,
    /// Whether Ottla acts on the key.
    pub standing: Standing,
    /// The help text.
    pub doc: &'static str,
    /// Whether the key is internal: Kafka omits it from its documentation and from described
    /// configs.
    pub internal: bool,
    /// The broker keys to fall back on when this key is not set, in order of precedence.
    pub synonyms: &'static [Synonym],
}

/// A broker key that supplies the fallback value of another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The broker key.
    pub name: &'static str,
    /// The factor that converts the broker key's value to the other key's unit.
    pub factor: i64,
}

/// A fallback broker key whose value has the same unit as the key that falls back on it.
pub(crate) const fn same(name: &'static str) -> Synonym {
    Synonym { name, factor: 1 }
}

/// A fallback broker key whose value is in minutes, for a key in milliseconds.
pub(crate) const fn minutes(name: &'static str) -> Synonym {
    Synonym { name, factor: 60_000 }
}

/// A fallback broker key whose value is in hours, for a key in milliseconds.
pub(crate) const fn hours(name: &'static str) -> Synonym {
    Synonym { name, factor: 3_600_000 }
}

/// Starts the definition of a key that Ottla honours.
pub(crate) const fn key(name: &'static str, kind: Kind, doc: &'static str) -> Definition {
    Definition {
        name,
        kind,
        default: None,
        rule: Rule::Any,
        importance: Importance::Medium,
        update: Update::ReadOnly,
        scope: Scope::Broker,
        standing: Standing::Honoured,
        doc,
        internal: false,
        synonyms: &[],
    }
}

/// Marks all these keys as having no effect in Ottla. `said` is the notice that is logged when one
/// of them is set.
pub(crate) const fn all_noted<const N: usize>(
    said: &'static str,
    mut keys: [Definition; N],
) -> [Definition; N] {
    let mut rest: &mut [Definition] = &mut keys;
    while let [first, more @ ..] = rest {
        first.standing = Standing::Noted(said);
        rest = more;
    }
    keys
}

/// Defines a key of older Kafka releases that has no effect. `said` is the notice that is logged
/// when the key is set.
pub(crate) const fn old(
    name: &'static str,
    kind: Kind,
    doc: &'static str,
    said: &'static str,
) -> Definition {
    let mut it = key(name, kind, doc).low();
    it.standing = Standing::Old(said);
    it
}

/// Defines a key of older releases that Ottla still acts on.
pub(crate) const fn translated(name: &'static str, kind: Kind, doc: &'static str) -> Definition {
    let mut it = key(name, kind, doc).low();
    it.standing = Standing::Translated;
    it
}

/// Defines a ZooKeeper key.
pub(crate) const fn zookeeper(name: &'static str, kind: Kind, doc: &'static str) -> Definition {
    let mut it = key(name, kind, doc).low();
    it.standing = Standing::ZooKeeper;
    it
}

impl Definition {
    pub(crate) const fn default(mut self, text: &'static str) -> Self {
        self.default = Some(text);
        self
    }

    pub(crate) const fn rule(mut self, rule: Rule) -> Self {
        self.rule = rule;
        self
    }

    pub(crate) const fn at_least(self, least: i64) -> Self {
        self.rule(Rule::AtLeast(least))
    }

    pub(crate) const fn between(self, least: i64, most: i64) -> Self {
        self.rule(Rule::Between(least, most))
    }

    pub(crate) const fn high(mut self) -> Self {
        self.importance = Importance::High;
        self
    }

    pub(crate) const fn low(mut self) -> Self {
        self.importance = Importance::Low;
        self
    }

    pub(crate) const fn per_broker(mut self) -> Self {
        self.update = Update::PerBroker;
        self
    }

    pub(crate) const fn cluster_wide(mut self) -> Self {
        self.update = Update::ClusterWide;
        self
    }

    pub(crate) const fn scope(mut self, scope: Scope) -> Self {
        self.scope = scope;
        self
    }

    pub(crate) const fn noted(mut self, said: &'static str) -> Self {
        self.standing = Standing::Noted(said);
        self
    }

    pub(crate) const fn internal(mut self) -> Self {
        self.internal = true;
        self
    }

    pub(crate) const fn synonyms(mut self, synonyms: &'static [Synonym]) -> Self {
        self.synonyms = synonyms;
        self
    }

    /// Whether the value must never be displayed.
    #[must_use]
    pub fn sensitive(&self) -> bool {
        self.kind == Kind::Password
    }

    /// Whether changing the key requires a restart.
    #[must_use]
    pub fn read_only(&self) -> bool {
        self.update == Update::ReadOnly
    }

    /// Parses and validates `text` as a value of this key.
    ///
    /// # Errors
    /// [`SettingError::Invalid`] when the text is not of the key's type or breaks its rule.
    pub fn parse(&self, text: &str) -> Result<Value, SettingError> {
        self.parse_as(self.name, text)
    }

    /// Like [`Definition::parse`], but errors use `name`, for example a key with a listener prefix.
    ///
    /// # Errors
    /// [`SettingError::Invalid`] when the text is not of the key's type or breaks its rule.
    pub fn parse_as(&self, name: &str, text: &str) -> Result<Value, SettingError> {
        let value = Value::parse(self.kind, name, text)?;
        crate::value::check(self.rule, name, text, &value)?;
        Ok(value)
    }

    /// The parsed default value.
    #[must_use]
    pub fn default_value(&self) -> Option<Value> {
        self.default.and_then(|text| Value::parse(self.kind, self.name, text).ok())
    }

    /// A human-readable description of the valid values.
    #[must_use]
    pub fn allowed(&self) -> String {
        crate::value::allowed(self.kind, self.rule)
    }
}
