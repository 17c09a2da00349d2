//! Tests that a client file is read as the client that it was written for reads it.

use super::*;
use crate::ClientConfig;

fn saved(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

fn read(text: &str) -> Properties {
    Properties::file(saved(text).path().to_str().unwrap()).unwrap()
}

fn with_provider(lines: &str) -> Properties {
    let class = "org.apache.kafka.common.config.provider.FileConfigProvider";
    read(&format!("config.providers=file\nconfig.providers.file.class={class}\n{lines}"))
}

#[test]
fn placeholders_of_listed_providers_are_resolved_and_never_shown() {
    let secrets = saved("word=hunter2");
    let word = format!("${{file:{}:word}}", secrets.path().display());
    let properties = with_provider(&format!("client.id=${{a:b}}-{word}\nretries={word}"));
    assert_eq!(properties.get("client.id"), Some("${a:b}-hunter2"));
    let error = properties.number::<u32>("retries").unwrap_err().to_string();
    assert!(error.contains(&word) && !error.contains("hunter2"), "{error}");
    assert!(properties.unused().is_empty());
}

#[test]
fn an_unresolved_placeholder_is_an_error_only_where_it_is_used() {
    let apply = |protocol: &str| {
        let lines = format!("security.protocol={protocol}\nsasl.jaas.config=${{file:/absent:a}}");
        with_provider(&lines).client(&mut ClientConfig::new(""))
    };
    assert_eq!(apply("PLAINTEXT"), Ok(()));
    let error = apply("SASL_PLAINTEXT").unwrap_err().to_string();
    assert!(error.starts_with("sasl.jaas.config: cannot read"), "{error}");
}

#[test]
fn a_librdkafka_file_is_utf8_without_escapes() {
    let properties = read("# app\nsasl.password=kä\\use\\\nsasl.username=corp\\ann\n");
    assert_eq!(properties.get("sasl.password"), Some("kä\\use\\"));
    assert_eq!(properties.get("sasl.username"), Some("corp\\ann"));
    assert_eq!(read("ssl.key.password=k\\u00e4\\\\").get("ssl.key.password"), Some("kä\\"));
}
