//! The settings of a connector as they arrive: in a request, a property file or a JSON file.

use std::path::Path;

use serde_json::Value as Json;

use super::Creator;
use crate::{Error, Problem, Properties, Result, State};

/// New settings for a connector.
#[derive(Clone, Default)]
pub struct Submission {
    /// The settings. A secret may be given as it was shown, to keep it.
    pub properties: Properties,
    /// Who sends them over HTTP.
    pub creator: Option<Creator>,
    /// The initial state, if the connector must not exist yet.
    pub create_as: Option<State>,
}

impl Submission {
    /// A submission for a new connector, still without settings.
    ///
    /// # Errors
    /// A connector cannot start in that state.
    pub fn creating(state: Option<&str>) -> Result<Self, Problem> {
        let state = match &*state.unwrap_or("running").to_lowercase() {
            "running" => State::Running,
            "paused" => State::Paused,
            "stopped" => State::Stopped,
            _ => return Err(Problem::new("initial_state", "use RUNNING, PAUSED or STOPPED")),
        };
        Ok(Self { create_as: Some(state), ..Self::default() })
    }

    /// Reads a new connector from properties, a JSON object of settings, or a request (KIP-980).
    ///
    /// # Errors
    /// The file cannot be read or parsed.
    pub fn read(path: &Path) -> Result<Self> {
        let text = ottla_config::read_text(path)?;
        let body = skip_comments(&text);
        if !body.starts_with('{') && !text.trim_start().starts_with('[') {
            let pairs = ottla_config::read_properties_as_utf8(path).map_err(Error::fatal)?;
            return Ok(Self { properties: pairs.into_iter().collect(), ..Self::creating(None)? });
        }
        // Empty lines replace the comments, so that an error names the right line.
        let skipped = "\n".repeat(text.lines().count() - body.lines().count());
        let json: Json = (skipped + body).parse().map_err(Error::fatal)?;
        let name = json["name"].as_str().map(|name| ("name".to_owned(), name.to_owned()));
        let properties =
            merge_json(name.into_iter().collect(), json.get("config").unwrap_or(&json))?;
        Ok(Self { properties, ..Self::creating(json["initial_state"].as_str())? })
    }
}

/// Returns `text` without the comments that it starts with, such as the name of its file.
fn skip_comments(mut text: &str) -> &str {
    const MARKS: [(&str, &str); 3] = [("#", "\n"), ("//", "\n"), ("/*", "*/")];
    loop {
        text = text.trim_start();
        match MARKS.iter().find_map(|(start, end)| text.strip_prefix(start)?.split_once(end)) {
            Some((_, rest)) => text = rest,
            None => return text,
        }
    }
}

/// Applies a JSON object of settings, in which null removes one.
///
/// # Errors
/// It is no object, or holds one or an array.
pub fn merge_json(mut base: Properties, changes: &Json) -> Result<Properties, Problem> {
    let changes =
        changes.as_object().ok_or_else(|| Problem::new("config", "give a JSON object"))?;
    for (key, value) in changes {
        match value {
            Json::Null => base.remove(key),
            Json::String(text) => base.insert(key.clone(), text.clone()),
            Json::Bool(_) | Json::Number(_) => base.insert(key.clone(), value.to_string()),
            _ => return Err(Problem::new(key, "give a string, with commas between items")),
        };
    }
    Ok(base)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_utf8_and_may_start_with_comments() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            Submission::read(file.path()).map(|it| it.properties)
        };
        for text in ["# {\nfile=Köln.log", "# a\n// b\n/* c\n*/ {\"file\": \"Köln.log\"}"] {
            assert_eq!(read(text).unwrap()["file"], "Köln.log");
        }
        assert!(read("// a\n{\n,}").unwrap_err().to_string().contains("line 3"));
    }
}
