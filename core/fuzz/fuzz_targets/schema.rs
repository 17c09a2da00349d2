//! Fuzzes the parsing, identity and comparison of schemas, and records of the fuzzed schema.
//!
//! Lines of `---` separate a format's name, two schemas and a record. The first schema may refer to
//! the second as `other`.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_schema::{Definition, Framed, Import, JsonStyle, Origin, Schema, fingerprint};

fuzz_target!(|text: &str| {
    let parts: Vec<&str> = text.splitn(4, "\n---\n").collect();
    let [format, first, second, record] = parts[..] else { return };
    let Ok(format) = format.parse() else { return };
    let other = Schema::parse(Definition::new(format, second), &[]).ok();
    let import = Import { name: "other".to_owned(), text: second.to_owned() };
    let imports = Vec::from_iter(first.contains("other").then_some(import));
    let definition = Definition::new(format, first);
    let _ = fingerprint(&definition, &imports, Origin::New);
    let Ok(schema) = Schema::parse(definition, &imports) else { return };
    Schema::parse(schema.definition().clone(), &imports).expect("the stored text parses");
    let _ = schema.violations();
    let _ = schema.normalized_text();
    if let Some(other) = other {
        let _ = schema.problems_reading(&other, true);
        let _ = other.problems_reading(&schema, false);
    }
    if let Ok(bytes) = schema.encode_text(1, record, JsonStyle::Plain, None)
        && let Ok(json) = schema.decode(&Framed::parse(&bytes, None).unwrap(), JsonStyle::Avro)
    {
        serde_json::from_str::<serde::de::IgnoredAny>(&json).expect("decoding gives JSON");
    }
});
