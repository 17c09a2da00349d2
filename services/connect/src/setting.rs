//! The definitions of settings, and the check of a value against its definition.

use std::collections::BTreeMap;

use serde_json::json;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    String,
    Int,
    Boolean,
    List,
    Password,
    Path,
}

/// Settings as they were written.
pub type Properties = BTreeMap<String, String>;

/// A setting that a connector understands.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Setting {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) default: Option<&'static str>,
    pub(crate) choices: &'static [&'static str],
    pub(crate) aliases: &'static [&'static str],
    doc: &'static str,
    is_required: bool,
    min: i64,
    max: i64,
}

impl Setting {
    /// Text.
    pub const fn string(name: &'static str, doc: &'static str) -> Self {
        let (kind, min, max) = (Kind::String, i64::MIN, i64::MAX);
        let (default, is_required) = (None, false);
        Self { name, kind, default, choices: &[], aliases: &[], doc, is_required, min, max }
    }

    /// An integer.
    pub const fn int(name: &'static str, doc: &'static str) -> Self {
        Self { kind: Kind::Int, ..Self::string(name, doc) }
    }

    /// `true` or `false`.
    pub const fn boolean(name: &'static str, doc: &'static str) -> Self {
        Self { kind: Kind::Boolean, choices: &["true", "false"], ..Self::string(name, doc) }
    }

    /// Items separated by commas.
    pub const fn list(name: &'static str, doc: &'static str) -> Self {
        Self { kind: Kind::List, ..Self::string(name, doc) }
    }

    /// Text that is never returned or logged.
    pub const fn password(name: &'static str, doc: &'static str) -> Self {
        Self { kind: Kind::Password, ..Self::string(name, doc) }
    }

    /// A path, which must be one that the operator has allowed.
    pub const fn path(name: &'static str, doc: &'static str) -> Self {
        Self { kind: Kind::Path, ..Self::string(name, doc) }
    }

    /// Requires a value.
    pub const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// Sets the default.
    pub const fn default(self, value: &'static str) -> Self {
        Self { default: Some(value), ..self }
    }

    /// Allows only these values, in any case. The connector sees them as they are spelled here.
    pub const fn one_of(self, choices: &'static [&'static str]) -> Self {
        Self { choices, ..self }
    }

    /// Bounds an integer, inclusively.
    pub const fn range(self, min: i64, max: i64) -> Self {
        Self { min, max, ..self }
    }

    /// Accepts the setting under these names too.
    pub const fn aliases(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    /// Whether `key` is a name of one of `settings`.
    #[doc(hidden)]
    #[must_use]
    pub fn is_among(settings: &[Self], key: &str) -> bool {
        settings.iter().any(|it| it.is_called(key))
    }

    pub(crate) fn is_called(&self, key: &str) -> bool {
        self.names().any(|name| name == key)
    }

    /// The name, and then the aliases.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        [self.name].into_iter().chain(self.aliases.iter().copied())
    }

    /// Says what is wrong with a value.
    pub(crate) fn objection(&self, value: Option<&str>) -> Option<String> {
        let Self { min, max, doc, choices, .. } = *self;
        let Some(value) = value else {
            return self
                .is_required
                .then(|| format!("a value is required. {doc}").trim().to_owned());
        };
        let is_choice = |it: &str| choices.iter().any(|one| one.eq_ignore_ascii_case(it.trim()));
        let wanted = match self.kind {
            Kind::Int => match value.parse::<i64>() {
                Err(_) => "an integer".to_owned(),
                Ok(number) if number < min => format!("at least {min}"),
                Ok(number) if number > max => format!("at most {max}"),
                Ok(_) => return None,
            },
            _ if choices.is_empty() || is_choice(value) => return None,
            Kind::List if value.split(',').all(is_choice) => return None,
            _ => choices.join(" or "),
        };
        Some(format!("{value} is not supported: use {wanted}"))
    }

    /// The definition as Connect's REST API gives it.
    pub(crate) fn describe(&self) -> serde_json::Value {
        let kind = match self.kind {
            Kind::String | Kind::Path => "STRING",
            Kind::Int => "LONG",
            Kind::Boolean => "BOOLEAN",
            Kind::List => "LIST",
            Kind::Password => "PASSWORD",
        };
        json!({
            "name": self.name, "type": kind, "required": self.is_required,
            "default_value": self.default, "documentation": self.doc,
            "importance": if self.is_required { "HIGH" } else { "MEDIUM" },
            "group": null, "order_in_group": -1, "width": "NONE", "display_name": self.name,
            "dependents": [],
        })
    }
}
