//! Compatibility levels and modes. A subject inherits each from its context, then the registry.

use serde_json::{Value, json};

use super::context::Context;
use crate::error::{
    INVALID_LEVEL, INVALID_MODE, INVALID_SUBJECT, NO_LEVEL, NO_MODE, NO_SUBJECT, NOT_PERMITTED,
    Result, error, fail, unsupported,
};
use crate::record::{KeyType, Record, key};
use crate::state::Fields;
use crate::{Operation, subject};

pub(super) struct Setting {
    name: &'static str,
    kind: KeyType,
    field: &'static str,
    /// The first is the default.
    values: &'static [&'static str],
    unset_code: u32,
    invalid_code: u32,
}

pub(super) const LEVEL: Setting = Setting {
    name: "compatibility level",
    kind: KeyType::Config,
    field: "compatibilityLevel",
    values: &[
        "BACKWARD",
        "BACKWARD_TRANSITIVE",
        "FORWARD",
        "FORWARD_TRANSITIVE",
        "FULL",
        "FULL_TRANSITIVE",
        "NONE",
    ],
    unset_code: NO_LEVEL,
    invalid_code: INVALID_LEVEL,
};

/// How strictly JSON Schemas are compared.
pub(super) const POLICY: Setting = Setting {
    name: "compatibilityPolicy",
    field: "compatibilityPolicy",
    values: &["STRICT", "LENIENT"],
    ..LEVEL
};

pub(super) const MODE: Setting = Setting {
    name: "mode",
    kind: KeyType::Mode,
    field: "mode",
    values: &["READWRITE", "READONLY", OVERRIDE, "IMPORT"],
    unset_code: NO_MODE,
    invalid_code: INVALID_MODE,
};

/// A read-only mode that no narrower setting lifts.
const OVERRIDE: &str = "READONLY_OVERRIDE";

pub(super) const VALIDATE: &str = "validateNewSchemas";

/// What is stored for a field of `/config` other than the level; `None` if it asks for nothing.
/// Fails for a setting that would have no effect.
pub(crate) fn other_setting(name: &str, value: &Value) -> Result<Option<Value>> {
    match (name, value) {
        _ if value.is_null() || value == "" => Ok(None),
        ("compatibility" | "compatibilityLevel", _)
        | ("validateFields" | "validateRules", Value::Bool(false)) => Ok(None),
        ("normalize" | VALIDATE, Value::Bool(_)) => Ok(Some(value.clone())),
        ("normalize" | VALIDATE, _) => fail(INVALID_LEVEL, format!("{name} must be true or false")),
        _ if name == POLICY.field => Ok(Some(POLICY.parse(value)?.into())),
        _ => unsupported(name),
    }
}

impl Setting {
    pub(super) fn effective<'a>(&self, cx: &Context<'a>) -> &'a str {
        let scopes = [cx.subject, subject::split(cx.subject).0, ""].into_iter();
        let set =
            scopes.filter_map(|it| cx.state.setting(self.kind, it)?.get(self.field)?.as_str());
        set.min_by_key(|it| *it != OVERRIDE).unwrap_or(self.values[0])
    }

    fn get(&self, cx: &Context<'_>) -> Result<Value> {
        let own = cx.state.setting(self.kind, cx.subject);
        if own.is_none() && !cx.subject.is_empty() && !cx.flag("defaultToGlobal") {
            return fail(
                self.unset_code,
                format!("{} has no {} of its own", cx.subject, self.name),
            );
        }
        let mut fields = own.cloned().unwrap_or_default();
        fields.retain(|name, value| name != "subject" && !value.is_null());
        fields.insert(self.field.to_owned(), self.effective(cx).into());
        Ok(fields.into())
    }

    fn parse(&self, given: &Value) -> Result<&'static str> {
        let given = given.as_str().unwrap_or_default();
        self.values.iter().copied().find(|it| it.eq_ignore_ascii_case(given)).ok_or_else(|| {
            error(
                self.invalid_code,
                format!("the {} must be one of {}", self.name, self.values.join(", ")),
            )
        })
    }

    /// Stores the value and the flags, where given, and keeps all other stored fields.
    fn set(&self, cx: &mut Context<'_>, value: Option<&str>, flags: Fields) -> Result<()> {
        subject::check(cx.subject)?;
        let mut fields = cx.state.setting(self.kind, cx.subject).cloned().unwrap_or_default();
        fields.extend(value.map(|it| (self.field.to_owned(), it.into())));
        fields.extend(flags);
        cx.records.push(Record::new(key(self.kind, cx.subject, None), &fields.into()));
        Ok(())
    }

    pub(super) fn unset(&self, cx: &mut Context<'_>) {
        if cx.state.setting(self.kind, cx.subject).is_some() {
            cx.records.extend(cx.state.tombstones(key(self.kind, cx.subject, None)));
        }
    }

    fn reset(&self, cx: &mut Context<'_>) -> Result<Value> {
        self.unset(cx);
        self.get(cx).map_err(|unset| error(NO_SUBJECT, unset))
    }
}

pub(super) fn validates_new_schemas(cx: &Context<'_>) -> bool {
    let mut scopes = [cx.subject, subject::split(cx.subject).0, ""].into_iter();
    scopes.find_map(|it| cx.state.setting(KeyType::Config, it)?.get(VALIDATE)?.as_bool())
        != Some(false)
}

/// Refuses a new subject that looks like another. An import keeps the names that it is given.
pub(super) fn check_new_name(cx: &Context<'_>) -> Result<()> {
    let name = subject::split(cx.subject).1;
    if name.trim() != name && cx.state.versions(cx.subject).next().is_none() {
        let text = format!("the subject '{name}' begins or ends with white space: remove that");
        return fail(INVALID_SUBJECT, text);
    }
    Ok(())
}

pub(super) fn require_writable(cx: &Context<'_>) -> Result<()> {
    match MODE.effective(cx) {
        "READWRITE" | "IMPORT" => Ok(()),
        mode => fail(NOT_PERMITTED, format!("the mode is {mode}: set it to READWRITE first")),
    }
}

pub(super) fn level(cx: &mut Context<'_>) -> Result<Value> {
    LEVEL.get(cx)
}

pub(super) fn set_level(cx: &mut Context<'_>) -> Result<Value> {
    require_writable(cx)?;
    check_new_name(cx)?;
    let mut flags = Fields::new();
    for (name, value) in cx.body.as_object().into_iter().flatten() {
        flags.extend(other_setting(name, value)?.map(|it| (name.clone(), it)));
    }
    // Some tools send back what they have read, where the level has another name.
    let level = cx.body.get("compatibility").filter(|it| !it.is_null());
    let level = level.unwrap_or(&cx.body[LEVEL.field]);
    let level = (!level.is_null() || flags.is_empty()).then(|| LEVEL.parse(level)).transpose()?;
    LEVEL.set(cx, level, flags.clone())?;
    let mut response = Value::Object(flags);
    response["compatibility"] = level.unwrap_or(LEVEL.effective(cx)).into();
    Ok(response)
}

pub(super) fn reset_level(cx: &mut Context<'_>) -> Result<Value> {
    require_writable(cx)?;
    LEVEL.reset(cx)
}

pub(super) fn mode(cx: &mut Context<'_>) -> Result<Value> {
    MODE.get(cx)
}

pub(super) fn set_mode(cx: &mut Context<'_>) -> Result<Value> {
    let mode = MODE.parse(&cx.body["mode"])?;
    if mode == "IMPORT" {
        // An import chooses ids, which all subjects share.
        cx.require(Operation::AlterConfigs, "")?;
        if !cx.flag("force")
            && MODE.effective(cx) != mode
            && cx.state.within(cx.subject).any(|it| !it.deleted)
        {
            return fail(NOT_PERMITTED, "schemas already exist: the mode IMPORT needs force=true");
        }
        // Records may carry the ids that the source of an import has erased.
        let context = subject::split(cx.subject).0;
        let highest = cx.body["maxId"].as_i64().and_then(|it| i32::try_from(it).ok());
        if let Some(id) = highest.filter(|it| *it > cx.state.highest_id(context)) {
            cx.records.push(Record::max_id(context, id));
        }
    }
    MODE.set(cx, Some(mode), Fields::new())?;
    Ok(json!({"mode": mode}))
}

pub(super) fn reset_mode(cx: &mut Context<'_>) -> Result<Value> {
    let state = cx.state;
    let mut members = Vec::new();
    if cx.flag("recursive") && subject::topic_of(cx.subject).is_none() {
        members.extend(state.scopes_with(KeyType::Mode));
        members.retain(|it| *it != cx.subject && subject::split(it).0 == cx.subject);
    }
    for member in &members {
        cx.require(Operation::AlterConfigs, member)?;
        cx.records.extend(state.tombstones(key(KeyType::Mode, member, None)));
    }
    let before = MODE.reset(cx);
    if members.is_empty() { before } else { Ok(json!({"mode": MODE.effective(cx)})) }
}
