//! Translates librdkafka settings, from files and `-X`, into this client's settings.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use ottla_config::read_text;

use super::names::{NAMES, Name};
use super::options::Options;
use crate::kit::{Properties, Stop};

/// Collects the settings from the command line and its config files.
pub(super) fn properties(options: &Options) -> Result<Properties, Stop> {
    let mut properties = Properties::default();
    // Retry a message for as long as kcat does.
    properties.set("delivery.timeout.ms", "300000");
    properties.set("client.id", "rdkafka");
    if let Some(path) = &options.command_config {
        properties.extend(Properties::file(path)?);
    }
    for path in files(options)? {
        for (name, value) in read(&path)? {
            set(&mut properties, &name, &value)
                .map_err(|error| fatal(&format!("{path}: {error}")))?;
        }
    }
    for (name, value) in &options.properties {
        set(&mut properties, name, value).map_err(|error| fatal(&error))?;
    }
    // In librdkafka, the message timeout (`delivery.timeout.ms`) also bounds a request. This client
    // has separate timeouts for blocking and for requests, so derive them from the message timeout.
    let limit = properties.number::<u64>("delivery.timeout.ms")?.unwrap_or(300_000);
    properties.set("max.block.ms", &limit.to_string());
    if properties.get("request.timeout.ms").is_none() {
        properties.set("request.timeout.ms", &(limit / 2).clamp(1, 30_000).to_string());
    }
    Ok(properties)
}

/// Whether `-b` or `-X` sets the address, under any of its names.
pub(super) fn has_inline_address(options: &Options) -> bool {
    let mut known = options.properties.iter().filter_map(|(name, _)| find(name));
    known.any(|name| name.kafka_name == "bootstrap.servers")
}

/// Lists every name that `-X` accepts, with its name in Kafka's Java clients.
pub(super) fn list() -> String {
    let mut text = format!("{:<40} {}\n", "Property", "In Kafka's clients");
    for name in NAMES {
        text.push_str(&format!("{:<40} {}\n", name.rdkafka_name, name.kafka_name));
    }
    text
}

/// Lists the settings made by the command line, its files and this command's defaults.
pub(super) fn dump(properties: &Properties) -> String {
    let mut lines = String::from("# Global config\n");
    for name in BTreeSet::from_iter(NAMES.iter().map(|name| name.kafka_name)) {
        if let Some(value) = properties.get(name) {
            let is_secret =
                [".password", ".secret", ".key.pem"].iter().any(|it| name.ends_with(it));
            let value = if is_secret { "[redacted]" } else { value };
            lines.push_str(&format!("{name} = {value}\n"));
        }
    }
    lines
}

/// Builds an error with kcat's prefix.
pub(super) fn fatal(message: &str) -> Stop {
    Stop::error(format!("% ERROR: {message}"))
}

/// Returns the OS error text without the error number.
pub(super) fn reason(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

fn find(name: &str) -> Option<&'static Name> {
    let plain = name.strip_prefix("topic.").unwrap_or(name);
    NAMES.iter().find(|known| known.rdkafka_name == plain)
}

fn set(properties: &mut Properties, name: &str, value: &str) -> Result<(), String> {
    let Some(known) = find(name) else {
        return Err(format!("unknown setting {name}; -X list prints the supported ones"));
    };
    if let Some(value) = known.value(value)? {
        properties.set(known.kafka_name, &value);
    }
    Ok(())
}

/// Returns the config files to read: those given with `-F`, or the default one.
fn files(options: &Options) -> Result<Vec<String>, Stop> {
    match &options.files {
        Some(files) if !files.is_empty() => return Ok(files.clone()),
        _ if options.command_config.is_some() => return Ok(Vec::new()),
        files => {
            if let Ok(path) = std::env::var("KCAT_CONFIG") {
                return Ok(vec![path]);
            }
            if files.is_some() {
                return Ok(Vec::new());
            }
        }
    }
    let home = std::env::var("HOME").unwrap_or_default();
    let usual = format!("{home}/.config/kcat.conf");
    Ok(fs::exists(&usual).unwrap_or(false).then_some(usual).into_iter().collect())
}

fn read(path: &str) -> Result<Vec<(String, String)>, Stop> {
    let text = read_text(Path::new(path))
        .map_err(|error| fatal(&format!("cannot open {path}: {}", reason(&error))))?;
    let lines = text.lines().enumerate().map(|(at, line)| (at + 1, line.trim()));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|(number, line)| {
            // Java properties files use these escapes.
            let line = line.replace("\\:", ":").replace("\\=", "=");
            match line.split_once('=') {
                Some((name, value)) if !name.is_empty() => {
                    Ok((name.trim().to_owned(), value.trim().to_owned()))
                }
                _ => Err(fatal(&format!("{path}:{number}: expected name=value"))),
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_settings_can_be_set_and_dumped() {
        let mut options = Options { files: Some(Vec::new()), ..Options::default() };
        for line in list().lines().skip(1) {
            let name = line.split(' ').next().unwrap_or_default();
            let value = match name {
                "auto.offset.reset" => "earliest",
                "compression.codec" | "compression.type" => "lz4",
                "allow.auto.create.topics" | "enable.auto.commit" | "enable.idempotence" => "true",
                "isolation.level" => "read_committed",
                "security.protocol" => "plaintext",
                _ => "1000",
            };
            options.properties.push((name.to_owned(), value.to_owned()));
        }
        let found = properties(&options).expect("all are known");
        assert!(dump(&found).contains("\nlinger.ms = 1000\n"));
        assert!(dump(&found).contains("\nssl.key.password = [redacted]\n"));
    }

    #[test]
    fn files_come_before_the_command_line() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("kcat.conf").display().to_string();
        std::fs::write(&path, "# a comment\n\nmetadata.broker.list=a\\:1\nlinger.ms = 3\n")
            .expect("written");
        let mut options = Options { files: Some(vec![path.clone()]), ..Options::default() };
        options.properties.push(("topic.request.required.acks".to_owned(), "1".to_owned()));
        options.properties.push(("linger.ms".to_owned(), "9".to_owned()));
        let found = properties(&options).expect("read");
        assert_eq!(found.get("bootstrap.servers"), Some("a:1"));
        assert_eq!((found.get("acks"), found.get("linger.ms")), (Some("1"), Some("9")));
        std::fs::write(&path, "nonsense\n").expect("written");
        let error = properties(&options).expect_err("refused");
        let wanted = format!("% ERROR: {path}:1: expected name=value");
        assert_eq!(error.message(), Some(wanted.as_str()));
        options.files = Some(Vec::new());
        options.properties = vec![("compression.codec".to_owned(), "bogus".to_owned())];
        let error = properties(&options).expect_err("refused");
        let wanted = "compression.codec must be one of none, gzip, snappy, lz4, zstd, not 'bogus'";
        assert_eq!(error.message(), Some(format!("% ERROR: {wanted}").as_str()));
        options.properties = vec![("no.such".to_owned(), String::new())];
        let error = properties(&options).expect_err("refused");
        let wanted = "% ERROR: unknown setting no.such; -X list prints the supported ones";
        assert_eq!(error.message(), Some(wanted));
    }

    #[test]
    fn values_are_validated_as_in_librdkafka() {
        let found = |name: &str, value: &str| {
            let set = vec![(name.to_owned(), value.to_owned())];
            let options =
                Options { files: Some(Vec::new()), properties: set, ..Options::default() };
            properties(&options)
        };
        let refused = [
            ("fetch.wait.max.ms", "abc", "fetch.wait.max.ms must be a number, not 'abc'"),
            ("linger.ms", "abc", "queue.buffering.max.ms must be a number, not 'abc'"),
            ("topic.acks", "all1", "request.required.acks must be a number, not 'all1'"),
            ("retries", "", "message.send.max.retries needs a value"),
            (
                "enable.auto.commit",
                "maybe",
                "auto.commit.enable must be true or false, not 'maybe'",
            ),
            (
                "isolation.level",
                "x",
                "isolation.level must be one of read_uncommitted, read_committed, not 'x'",
            ),
            ("fetch.wait.max.ms", "-5", "fetch.wait.max.ms must be from 0 to 300000, not -5"),
            ("linger.ms", "-1", "queue.buffering.max.ms must be from 0 to 900000, not -1"),
        ];
        for (name, value, wanted) in refused {
            let error = found(name, value).expect_err(name);
            assert_eq!(error.message(), Some(format!("% ERROR: {wanted}").as_str()));
        }
        let taken = [
            ("session.timeout.ms", "12abc", "12"),
            ("session.timeout.ms", "0x10", "16"),
            ("session.timeout.ms", "010", "8"),
            ("acks", "ALL", "-1"),
            ("linger.ms", "0.5x", "1"),
            ("enable.auto.commit", "T", "true"),
            ("isolation.level", "READ_COMMITTED", "read_committed"),
        ];
        for (name, value, wanted) in taken {
            assert_eq!(found(name, value).expect("taken").get(name), Some(wanted), "{name}");
        }
        assert_eq!(found("group.id", "").expect("taken").get("group.id"), None);
    }
}
