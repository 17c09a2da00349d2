//! `InsertHeader`, `DropHeaders` and `HeaderFrom`.

use super::reshape::{Reshaper, no_field};
use super::timestamp::iso_text;
use super::{Built, checked, names, part_of};
use crate::{Config, Data, Setting, Text, Value};

pub(super) fn insert(config: Config) -> Built {
    const SETTINGS: &[Setting] = &[
        Setting::string("header", "The header's name.").required(),
        Setting::string("value.literal", "The header's value.").required(),
    ];
    let config = checked(config, SETTINGS)?;
    let header = (Text::from(config.string("header")), Data::from(config.string("value.literal")));
    Ok(Box::new(move |record, _| {
        record.headers.push(header.clone());
        Ok(true)
    }))
}

pub(super) fn remove(config: Config) -> Built {
    let config = checked(config, &[Setting::list("headers", "The headers to drop.").required()])?;
    let dropped = names(&config, "headers");
    Ok(Box::new(move |record, _| {
        record.headers.retain(|(name, _)| !dropped.contains(name));
        Ok(true)
    }))
}

pub(super) fn from_fields(config: Config) -> Built {
    const SETTINGS: &[Setting] = &[
        Setting::list("fields", "The fields to take.").required(),
        Setting::list("headers", "A header for each field.").required(),
        Setting::string("operation", "Use move or copy.").required().one_of(&["move", "copy"]),
    ];
    let config = checked(config, SETTINGS)?;
    let sources = names(&config, "fields");
    let headers = names(&config, "headers");
    if sources.len() != headers.len() {
        return Err(config.problem("headers", "name one header for each of the fields"));
    }
    let moves = config.string("operation") == "move";
    let part = part_of(&config);
    let mut reshaper = Reshaper::new(&config);
    if !moves {
        reshaper = reshaper.keeping_optional();
    }
    Ok(Box::new(move |record, _| {
        let data = part(record);
        let is_struct = matches!(data.value, Value::Struct(_));
        let mut added = Vec::new();
        reshaper.edit(data, |fields| {
            for (source, header) in sources.iter().zip(&headers) {
                let value = match fields.iter().find(|(name, _)| name == source) {
                    Some((_, it)) => iso_text(it.view()).map_or_else(|| it.clone(), Data::from),
                    None if is_struct => return Err(no_field(source)),
                    None => Data::default(),
                };
                added.push((header.clone(), value));
            }
            fields.retain(|(name, _)| !moves || !sources.contains(name));
            Ok(())
        })?;
        record.headers.append(&mut added);
        Ok(true)
    }))
}
