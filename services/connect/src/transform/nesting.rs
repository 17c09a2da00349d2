//! `HoistField` and `Flatten`.

use std::mem::take;

use super::reshape::{Fields, Reshaper};
use super::{Built, checked, part_of};
use crate::data::SchemaCache;
use crate::{Config, Data, Error, Field, Result, Schema, Setting, Text, Type, Value};

pub(super) fn hoist(config: Config) -> Built {
    let config = checked(config, &[Setting::string("field", "The new field's name.").required()])?;
    let name = Text::from(config.string("field"));
    let part = part_of(&config);
    let mut schemas = SchemaCache::<Schema>::default();
    Ok(Box::new(move |record, _| {
        let data = part(record);
        let wrap =
            |it: &Schema| Schema::new(Type::Struct(vec![Field::new(name.clone(), it.clone())]));
        *data = match take(data) {
            Data { value: Value::Null, .. } => Data::default(),
            Data { schema: None, value } => Value::Map(vec![(name.clone().into(), value)]).into(),
            Data { schema: Some(schema), value } => {
                Data::new(schemas.derive(&schema, wrap), Value::Struct(vec![value]))
            }
        };
        Ok(true)
    }))
}

struct Flatten {
    delimiter: String,
    splitter: Reshaper,
    optional: SchemaCache<Schema>,
}

impl Flatten {
    /// Appends the leaves of a field to `out`. Those of an optional struct are optional.
    fn add(
        &mut self,
        name: Text,
        mut data: Data,
        in_optional: bool,
        out: &mut Fields,
    ) -> Result<()> {
        let children: Fields = match (data.schema.as_ref().map(Schema::kind), &data.value) {
            (Some(Type::Struct(fields)), Value::Null) => {
                let null =
                    |it: &Field| (it.name.clone(), Data::new(it.schema.clone(), Value::Null));
                fields.iter().map(null).collect()
            }
            (Some(Type::Struct(_)), _) | (None, Value::Map(_)) => self.splitter.split(&mut data)?,
            (Some(Type::Any), Value::Map(_)) => {
                let children = self.splitter.split(&mut data)?.into_iter();
                children
                    .map(|(name, it)| (name, Data { schema: data.schema.clone(), ..it }))
                    .collect()
            }
            _ => {
                if let Some(schema) = data.schema.as_mut().filter(|_| in_optional) {
                    *schema = self.optional.derive(schema, |it| it.clone().optional());
                }
                out.push((name, data));
                return Ok(());
            }
        };
        let in_optional = in_optional || data.schema.as_ref().is_some_and(Schema::is_optional);
        for (child, data) in children {
            let path = [&*name, self.delimiter.as_str(), &*child].concat();
            self.add(path.into(), data, in_optional, out)?;
        }
        Ok(())
    }
}

fn check_unique(fields: &Fields) -> Result<()> {
    let mut names = Vec::from_iter(fields.iter().map(|(name, _)| &**name));
    names.sort_unstable();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => {
            Err(Error::bad_record(format!("two fields become {}: change the delimiter", pair[0])))
        }
        None => Ok(()),
    }
}

pub(super) fn flatten(config: Config) -> Built {
    let config = checked(config, &[Setting::string("delimiter", "")])?;
    let mut flatten = Flatten {
        delimiter: config.written("delimiter").unwrap_or(".").to_owned(),
        splitter: Reshaper::new(&config),
        optional: SchemaCache::default(),
    };
    let part = part_of(&config);
    let mut reshaper = Reshaper::new(&config);
    Ok(Box::new(move |record, _| {
        let data = part(record);
        let is_optional = data.schema.as_ref().is_some_and(Schema::is_optional);
        reshaper.edit(data, |fields| {
            for (name, field) in take(fields) {
                flatten.add(name, field, is_optional, fields)?;
            }
            check_unique(fields)
        })?;
        Ok(true)
    }))
}
