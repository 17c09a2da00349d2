//! `ottla schemas`, `produce` and `consume` on a broker without an HTTP listener.

use ottla_integration::OttlaProcess;

use super::cli;

#[test]
fn a_subject_is_managed_and_used_without_http() {
    let (broker, dir) = (OttlaProcess::with_defaults(), tempfile::tempdir().unwrap());
    let [long, int] = ["long", "int"].map(|kind| {
        let path = dir.path().join(format!("{kind}.avsc"));
        let fields = format!(r#""fields": [{{"name": "n", "type": "{kind}"}}]"#);
        let text = format!("\u{feff}{{\"type\": \"record\",\r\n\"name\": \"R\", {fields}}}\r\n");
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    });
    let expect = |words: &str, input: &str, expected: Result<&str, &str>| match (
        cli(&broker.bootstrap(), words, input),
        expected,
    ) {
        (Ok(found), Ok(text)) | (Err(found), Err(text)) if found.contains(text) => {}
        (found, _) => panic!("{words}: {found:?}"),
    };
    expect("schemas list", "", Ok("no subjects"));
    expect("topics --describe --topic _schemas", "", Err("_schemas"));
    expect("topics --create --topic t --config confluent.value.schema.validation=true", "", Ok(""));
    expect("produce t", "plain", Err("it has no schema id"));
    let lines = "{\"n\":9007199254740993}\r\n\r\n{\"n\":true}";
    expect(&format!("produce t --schema {long}"), lines, Err("line 3: invalid value: field n"));
    expect("produce t --schema latest", lines.lines().next().unwrap(), Ok(""));
    expect(&format!("schemas check t-value --file {int}"), "", Err("field R.n: long cannot"));
    expect("schemas config t-value --compatibility forward", "", Ok("FORWARD"));
    expect(&format!("schemas register t-value --file {int}"), "", Ok("version 2"));
    expect(&format!("schemas register t-value --file {long}"), "", Ok("2 is still the latest"));
    expect(&format!("schemas check typo --file {int}"), "", Ok("would be a new subject"));
    let strict = format!("schemas check typo --file {int} --schema-version latest");
    expect(&strict, "", Err("typo does not exist"));
    for _ in 0..2 {
        expect("schemas config t-value --compatibility default", "", Ok("BACKWARD"));
    }
    expect("schemas list", "", Ok("1,2"));
    expect("schemas describe t-value --schema-version 1", "", Ok(r#"{"type":"record","name""#));
    expect("schemas delete t-value --permanent", "", Err("soft-deleted"));
    expect("schemas delete t-value", "", Ok("Deleted"));
    expect("consume t --max-messages 1 --decode", "", Ok("{\"n\":9007199254740993}\n"));
    expect("consume t --max-messages 1", "", Ok("\0\0\0\0\u{1}"));
}
