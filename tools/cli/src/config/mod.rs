//! `ottla config`: prints every effective setting and its source (layer), such as the default or
//! the properties file.

mod manual_page;
mod reset;

use std::io::{self, IsTerminal};

use ottla_config::{
    Definition, Kind, Layer, Settings, Standing, definition_of, definitions, shown_value,
};

use crate::failure::Failure;
use crate::output::print;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    settings: super::settings::Arguments,
    /// Also show each setting's description, type and allowed values
    #[arg(long)]
    all: bool,
    /// Show only the settings that are set explicitly
    #[arg(long)]
    changed: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
    /// Remove the dynamic override of this key offline; the broker must be stopped, and the
    /// settings must be those it is started with
    #[arg(long, value_name = "KEY")]
    reset_dynamic: Vec<String>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Output {
    /// One `key=value` line per setting, with its source
    Text,
    /// One JSON array of objects
    Json,
    /// The manual's reference page for all settings, regardless of their values
    Markdown,
}

/// One setting, prepared for printing.
struct Row {
    key: String,
    value: Option<String>,
    layer: Layer,
    definition: Option<&'static Definition>,
}

/// Prints the effective settings.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let loaded = arguments.settings.load()?;
    loaded.settings.check_spelling().map_err(Failure::Settings)?;
    for notice in &loaded.notices {
        eprintln!("{notice}");
    }
    if !arguments.reset_dynamic.is_empty() {
        return reset::run(loaded.settings, &arguments.reset_dynamic);
    }
    let mut rows = rows(&loaded.settings);
    rows.retain(|row| !arguments.changed || row.layer != Layer::Default);
    if rows.is_empty() && matches!(arguments.output, Output::Text) {
        eprintln!("Nothing is set: every setting has its default.");
    }
    print(&match arguments.output {
        Output::Text => text(&rows, arguments.all, io::stdout().is_terminal()),
        Output::Json => json(&rows, arguments.all),
        Output::Markdown => manual_page::page(),
    })
}

/// Returns a row for every current (not obsolete or internal) key and every key that was set,
/// sorted by name.
fn rows(settings: &Settings) -> Vec<Row> {
    let today = definitions().filter(|definition| {
        matches!(definition.standing, Standing::Honoured | Standing::Noted(_))
            && !definition.internal
    });
    let mut keys: Vec<&str> = today.map(|definition| definition.name).collect();
    keys.extend(settings.values().fixed().map(|(key, _)| key));
    keys.sort_unstable();
    keys.dedup();
    keys.into_iter().map(|key| row(settings, key)).collect()
}

fn row(settings: &Settings, key: &str) -> Row {
    let definition = definition_of(key).map(|(_, definition)| definition);
    let value = settings.get(key).map(|text| shown_value(key, text).into_owned());
    Row { key: key.to_owned(), value, layer: settings.layer(key), definition }
}

/// Formats the settings as text, each with its source. On a terminal, settings that Ottla ignores
/// are marked "no effect"; otherwise the mark is left out, so that scripts find the source at the
/// end of the line.
fn text(rows: &[Row], all: bool, is_terminal: bool) -> String {
    let mut out = String::new();
    for row in rows {
        let value = row.value.as_deref().unwrap_or("null");
        if let (true, Some(definition)) = (all, row.definition) {
            out.push_str(&format!("# {}\n", definition.doc));
            let kind = definition.kind.name().to_lowercase();
            let update = definition.update.name();
            out.push_str(&format!("# {kind}, {}; {update}\n", definition.allowed()));
            if !definition.read_only() && !definition.applies_while_running() {
                out.push_str("# a running broker does not apply a change\n");
            }
            if let Standing::Noted(note) | Standing::Old(note) = definition.standing {
                out.push_str(&format!("# {note}\n"));
            }
        }
        let is_idle = row.definition.is_none_or(|it| matches!(it.standing, Standing::Noted(_)));
        let mark = if is_terminal && is_idle { " no effect" } else { "" };
        out.push_str(&format!("{}={value}\t({}){mark}\n", row.key, row.layer.name()));
        if all {
            out.push('\n');
        }
    }
    out
}

fn json(rows: &[Row], all: bool) -> String {
    let objects: Vec<String> = rows.iter().map(|row| json_row(row, all)).collect();
    format!("[\n{}\n]\n", objects.join(",\n"))
}

fn json_row(row: &Row, all: bool) -> String {
    let value = row.value.as_deref().map_or("null".to_owned(), quoted);
    let mut fields = vec![
        format!("\"key\":{}", quoted(&row.key)),
        format!("\"value\":{value}"),
        format!("\"layer\":{}", quoted(row.layer.name())),
    ];
    if let (true, Some(definition)) = (all, row.definition) {
        let default = definition.default.filter(|_| definition.kind != Kind::Password);
        fields.push(format!("\"type\":{}", quoted(&definition.kind.name().to_lowercase())));
        fields.push(format!("\"default\":{}", default.map_or("null".to_owned(), quoted)));
        fields.push(format!("\"allowed\":{}", quoted(&definition.allowed())));
        fields.push(format!("\"update\":{}", quoted(definition.update.name())));
        fields.push(format!("\"honoured\":{}", definition.standing == Standing::Honoured));
        fields.push(format!("\"documentation\":{}", quoted(definition.doc)));
        if let Standing::Noted(note) | Standing::Old(note) = definition.standing {
            fields.push(format!("\"note\":{}", quoted(note)));
        }
    }
    format!("  {{{}}}", fields.join(","))
}

/// `text` as a JSON string.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_human_readable_output_marks_ignored_settings() {
        let rows =
            ["num.partitions", "background.threads"].map(|key| row(&Settings::defaults(), key));
        let plain = "num.partitions=1\t(default)\nbackground.threads=10\t(default)";
        assert_eq!(text(&rows, false, false), format!("{plain}\n"));
        assert_eq!(text(&rows, false, true), format!("{plain} no effect\n"));
    }
}
