//! `InsertField`, `ReplaceField`, `ExtractField`, `ValueToKey` and `SetSchemaMetadata`.

use super::reshape::{Reshaper, no_field, set};
use super::{Built, checked, names, part_of};
use crate::data::SchemaCache;
use crate::{Config, Data, Error, Schema, Setting, Text, Type, Value};

pub(super) fn insert(config: Config) -> Built {
    let sources = [
        ("topic.field", Schema::new(Type::String)),
        ("partition.field", Schema::new(Type::Int32)),
        ("offset.field", Schema::new(Type::Int64)),
        ("timestamp.field", Schema::timestamp()),
        ("static.field", Schema::new(Type::String)),
    ];
    let keys = sources.iter().map(|(key, _)| *key).chain(["static.value"]);
    let config = checked(config, &Vec::from_iter(keys.map(|key| Setting::string(key, ""))))?;
    let constant = Value::from(config.written("static.value"));
    if config.get("static.field").is_some() && constant.is_null() {
        return Err(config.problem("static.value", "a value is required with static.field"));
    }
    let added = sources.map(|(key, schema)| {
        let name = config.get(key)?;
        let schema = schema.with_optional(!name.ends_with('!'));
        Some((Text::from(name.trim_end_matches(['!', '?'])), schema))
    });
    let (part, mut reshaper) = (part_of(&config), Reshaper::new(&config));
    Ok(Box::new(move |record, offset| {
        let (topic, partition) = (record.topic.clone().into(), record.partition.into());
        let values = [topic, partition, offset.into(), record.timestamp.into(), constant.clone()];
        reshaper.edit(part(record), |fields| {
            for (field, value) in added.iter().zip(values) {
                if let Some((name, schema)) = field {
                    set(fields, name, Data::new(schema.clone(), value));
                }
            }
            Ok(())
        })?;
        Ok(true)
    }))
}

pub(super) fn replace(config: Config) -> Built {
    const SETTINGS: &[Setting] = &[
        Setting::list("exclude", "").aliases(&["blacklist"]),
        Setting::list("include", "").aliases(&["whitelist"]),
        Setting::list("renames", ""),
    ];
    let config = checked(config, SETTINGS)?;
    let (excluded, included) = (names(&config, "exclude"), names(&config, "include"));
    let renames = config.list("renames").into_iter().map(|pair| {
        pair.split_once(':').map(|(from, to)| (Text::from(from.trim()), Text::from(to.trim())))
    });
    let renames: Option<Vec<_>> = renames.collect();
    let renames = renames.ok_or_else(|| config.problem("renames", "write each as old:new"))?;
    let (part, mut reshaper) = (part_of(&config), Reshaper::new(&config));
    Ok(Box::new(move |record, _| {
        reshaper.edit(part(record), |fields| {
            fields.retain(|(name, _)| {
                !excluded.contains(name) && (included.is_empty() || included.contains(name))
            });
            for (name, _) in fields {
                if let Some((_, to)) = renames.iter().find(|(from, _)| from == name) {
                    *name = to.clone();
                }
            }
            Ok(())
        })?;
        Ok(true)
    }))
}

pub(super) fn extract(config: Config) -> Built {
    const SETTINGS: &[Setting] = &[
        Setting::string("field", "The field to keep.").required(),
        Setting::string("field.syntax.version", "").one_of(&["V1", "V2"]),
    ];
    let config = checked(config, SETTINGS)?;
    // In version 2 (KIP-821) dots lead into nested fields, except between backticks.
    let (is_nested, mut is_quoted) = (config.string("field.syntax.version") == "V2", false);
    let path = config.string("field").split(|it| {
        is_quoted ^= it == '`';
        is_nested && !is_quoted && it == '.'
    });
    let path = Vec::from_iter(path.map(|name| name.trim_matches('`').to_owned()));
    let (part, reshaper) = (part_of(&config), Reshaper::new(&config));
    Ok(Box::new(move |record, _| {
        path.iter().try_for_each(|name| reshaper.descend(part(record), name)).map(|()| true)
    }))
}

pub(super) fn value_to_key(config: Config) -> Built {
    let config = checked(config, &[Setting::list("fields", "The key's fields.").required()])?;
    let (names, mut reshaper) = (names(&config, "fields"), Reshaper::new(&config));
    Ok(Box::new(move |record, _| {
        if record.value.value.is_null() {
            return Ok(true);
        }
        let (all, schema) = (reshaper.split(&mut record.value.clone())?, &record.value.schema);
        let fields = names.iter().map(|name| match all.iter().find(|(it, _)| it == name) {
            Some(field) => Ok(field.clone()),
            None if schema.is_none() => Ok((name.clone(), Data::default())),
            None => Err(no_field(name)),
        });
        record.key = reshaper.join(schema.as_ref(), None, fields.collect::<Result<_, _>>()?);
        Ok(true)
    }))
}

pub(super) fn set_metadata(config: Config) -> Built {
    const SETTINGS: &[Setting] = &[
        Setting::string("schema.name", ""),
        Setting::int("schema.version", "").range(i32::MIN as i64, i32::MAX as i64),
    ];
    let config = checked(config, SETTINGS)?;
    let name = config.get("schema.name").map(str::to_owned);
    let version = config.string("schema.version").parse::<i32>().ok();
    if name.is_none() && version.is_none() {
        return Err(config.problem("schema.name", "set this or schema.version"));
    }
    let part = part_of(&config);
    let mut schemas = SchemaCache::<Schema>::default();
    Ok(Box::new(move |record, _| {
        let data = part(record);
        match &mut data.schema {
            Some(schema) => {
                *schema = schemas.derive(schema, |old| {
                    let named = name.as_deref().into_iter().fold(old.clone(), Schema::named);
                    version.into_iter().fold(named, Schema::with_version)
                });
            }
            None if data.value.is_null() => {}
            None => return Err(Error::bad_record("it needs a schema: check the converter")),
        }
        Ok(true)
    }))
}
