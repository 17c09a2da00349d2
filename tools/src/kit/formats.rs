//! `--output`: prints the same result as a table, JSON or YAML.

use std::io::Write;

use serde_json::Value;

use super::{Out, ParsedArgs, Stop};

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Output {
    /// The text that Kafka's tool prints.
    #[default]
    Table,
    /// One JSON document.
    Json,
    /// One YAML document.
    Yaml,
}

impl Output {
    /// Prints `value` as JSON or YAML. Returns false, without printing, for the table format.
    pub(crate) fn print(self, value: &Value, out: &mut Out) -> Result<bool, Stop> {
        match self {
            Self::Table => return Ok(false),
            Self::Json => writeln!(out, "{value:#}")?,
            Self::Yaml => {
                let mut text = String::new();
                yaml(value, 0, &mut text);
                writeln!(out, "{}", text.trim_end())?;
            }
        }
        Ok(true)
    }
}

impl ParsedArgs {
    /// Prints `value` if `--output` selects JSON or YAML, and `sentence` otherwise.
    pub(crate) fn report(&self, value: &Value, sentence: &str, out: &mut Out) -> Result<(), Stop> {
        if self.output()?.print(value, out)? { Ok(()) } else { out.line(sentence) }
    }

    /// Returns the `--output` format of the command or its subcommand.
    ///
    /// # Errors
    /// Fails if the command does not support the format.
    pub(crate) fn output(&self) -> Result<Output, Stop> {
        if let Some((_, inner)) = self.command() {
            return inner.output();
        }
        let Some((option, requested)) = self.spec.option("output").zip(self.value("output")?)
        else {
            return Ok(Output::Table);
        };
        let formats: Vec<_> = option.value_name.split('|').collect();
        if !formats.contains(&requested) {
            let formats = formats.join(", ");
            return Err(Stop::error(format!("unknown output '{requested}': use one of {formats}")));
        }
        Ok(match requested {
            "json" => Output::Json,
            "yaml" => Output::Yaml,
            _ => Output::Table,
        })
    }
}

/// Writes `value` as block-style YAML. Every string is quoted, so that none is parsed as another
/// type.
fn yaml(value: &Value, depth: usize, text: &mut String) {
    let indent = "  ".repeat(depth);
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (key, value) in fields {
                text.push_str(&format!("{indent}{}:", plain(key)));
                nested(value, depth, text);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                let mut block = String::new();
                yaml(item, depth + 1, &mut block);
                // The item's first line follows the dash.
                text.push_str(&format!("{indent}- {}", block.trim_start()));
            }
        }
        scalar => text.push_str(&format!("{indent}{scalar}\n")),
    }
}

fn nested(value: &Value, depth: usize, text: &mut String) {
    let block = match value {
        Value::Object(fields) => !fields.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => false,
    };
    if block {
        text.push('\n');
        yaml(value, depth + 1, text);
    } else {
        text.push_str(&format!(" {value}\n"));
    }
}

/// Formats a key, without quotes if that is unambiguous.
fn plain(key: &str) -> String {
    let simple = key.starts_with(|c: char| c.is_ascii_alphabetic())
        && key.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if simple { key.to_owned() } else { Value::from(key).to_string() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::{Spec, argparse};
    use super::*;

    #[test]
    fn yaml_is_in_blocks() {
        let value = json!({"topics": [{"name": "a", "replicas": [1, 2]}, {"name": "on"}], "x": []});
        let mut text = String::new();
        yaml(&value, 0, &mut text);
        assert_eq!(
            text,
            "topics:\n  - name: \"a\"\n    replicas:\n      - 1\n      - 2\n  - name: \"on\"\n\
             x: []\n"
        );
    }

    #[test]
    fn only_three_formats_are_known() {
        let output = |words| argparse::parse_str(words, Spec::argparse4j().output())?.output();
        assert_eq!(output(""), Ok(Output::Table));
        assert_eq!(output("--output yaml"), Ok(Output::Yaml));
        assert!(output("--output xml").is_err());
    }
}
