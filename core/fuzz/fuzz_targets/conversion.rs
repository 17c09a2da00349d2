//! Fuzzes the conversion of records in all three formats. The input is tried as JSON and as bytes.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use ottla_schema::{Definition, Format, Framed, JsonStyle, Schema};
use serde::de::IgnoredAny;

const AVRO: &str = r#"{"type":"record","name":"R","fields":[
    {"name":"n","type":["null","long","double","boolean"]},
    {"name":"d","type":["null",{"type":"bytes","logicalType":"decimal","precision":20,"scale":18}]},
    {"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"]},"default":"A"},
    {"name":"f","type":["null",{"type":"fixed","name":"F","size":2},"float"]},
    {"name":"m","type":{"type":"map","values":"string"},"default":{}},
    {"name":"r","type":{"type":"array","items":"R"},"default":[]}]}"#;
const PROTOBUF: &str = r#"syntax = "proto3";
    import "google/protobuf/any.proto"; import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto";
    message R {
      enum E { A = 0; B = 1; }
      int64 n = 1; optional double d = 2; E e = 3; bytes f = 4; map<string, string> m = 5;
      repeated R r = 6; google.protobuf.Any a = 7; google.protobuf.Timestamp t = 8;
      google.protobuf.Struct s = 9;
    }"#;
const JSON: &str = r##"{"properties":{"n":{"type":"integer"},"r":{"items":{"$ref":"#"}}}}"##;

static SCHEMAS: LazyLock<[Schema; 3]> = LazyLock::new(|| {
    [(Format::Avro, AVRO), (Format::Protobuf, PROTOBUF), (Format::Json, JSON)]
        .map(|(format, text)| Schema::parse(Definition::new(format, text), &[]).unwrap())
});

/// What `json` reads back as, unless it is refused.
fn read_back(schema: &Schema, json: &str, style: JsonStyle) -> Option<String> {
    let bytes = schema.encode_text(1, json, style, None).ok()?;
    Some(schema.decode(&Framed::parse(&bytes, None).unwrap(), style).expect("it was accepted"))
}

fuzz_target!(|bytes: &[u8]| {
    let prefixed = [&[0, 0, 0, 0, 1], bytes].concat();
    let framed = Framed::parse(&prefixed, None).unwrap();
    for schema in &*SCHEMAS {
        let _ = schema.validate(&framed);
        for style in [JsonStyle::Plain, JsonStyle::Avro] {
            if let Ok(json) = schema.decode(&framed, style) {
                serde_json::from_str::<IgnoredAny>(&json).expect("decoding gives JSON");
            }
            if let Ok(json) = str::from_utf8(bytes)
                && let Some(first) = read_back(schema, json, style)
                && let Some(second) = read_back(schema, &first, style)
            {
                let tree = |json: &str| json.parse::<serde_json::Value>().unwrap();
                assert_eq!(tree(&first), tree(&second));
            }
        }
    }
});
