//! Tests of the three formats through [`Schema`].

mod java;
mod recursion;
mod rust;

use serde_json::{Value, json};

use crate::Format::{Avro, Json, Protobuf};
use crate::*;

fn imports(all: &[(&str, &str)]) -> Vec<Import> {
    all.iter().map(|(name, text)| Import { name: (*name).into(), text: (*text).into() }).collect()
}

fn parse_with(format: Format, text: impl ToString, all: &[(&str, &str)]) -> Result<Schema, String> {
    Schema::parse(Definition::new(format, text.to_string()), &imports(all))
        .map_err(|it| it.to_string())
}

fn parse(format: Format, text: impl ToString) -> Schema {
    parse_with(format, text, &[]).unwrap()
}

fn record(fields: Value) -> Value {
    json!({"type": "record", "name": "R", "namespace": "n", "fields": fields})
}

fn proto(body: &str) -> Schema {
    parse(Protobuf, format!("syntax = \"proto3\"; {body}"))
}

fn round_trip(schema: &Schema, value: &Value, style: JsonStyle) -> Result<Value, String> {
    let bytes = schema.encode(7, value, JsonStyle::Plain, None).map_err(|it| it.to_string())?;
    let framed = Framed::parse(&bytes, None).unwrap();
    schema.validate(&framed).unwrap();
    let decoded = serde_json::from_str(&schema.decode(&framed, style).unwrap()).unwrap();
    assert_eq!(schema.encode(7, &decoded, style, None).unwrap(), bytes);
    Ok(decoded)
}

fn in_header(payload: &[u8]) -> Framed<'_> {
    Framed::parse(payload, Some(&[0, 0, 0, 0, 1, 0])).unwrap()
}

#[track_caller]
fn assert_problem(new: &Schema, old: &Schema, expected: &str) {
    let found = new.problems_reading(old, true).join("\n");
    assert!(
        found.contains(expected) && found.is_empty() == expected.is_empty(),
        "{new:?}: {found}"
    );
}

#[test]
fn avro_values_survive_every_style_and_errors_name_the_field() {
    let price = json!({
        "type": "fixed", "name": "P", "size": 4, "logicalType": "decimal", "precision": 8,
        "scale": 2
    });
    let schema = parse(
        Avro,
        record(json!([
            {"name": "id", "type": ["double", "long", "string"]},
            {"name": "price", "type": price, "default": "\u{0}\u{0}\u{0}\u{ff}"},
            {"name": "tags", "type": {"type": "map", "values": "bytes"}, "default": {}},
            {"name": "next", "type": ["null", "R"]},
        ])),
    );
    assert!(schema.violations().is_empty());
    let next = json!({"id": "12", "price": "2.55", "tags": {}, "next": null});
    let value = json!({"id": i64::MAX, "price": "-0.50", "tags": {"\"": "/w=="}, "next": next});
    assert_eq!(round_trip(&schema, &value, JsonStyle::Plain).unwrap(), value);
    assert_eq!(round_trip(&schema, &json!({"id": "12"}), JsonStyle::Plain).unwrap(), next);
    assert_eq!(round_trip(&schema, &value, JsonStyle::Raw).unwrap()["price"], "////zg==");
    let wrapped = round_trip(&schema, &value, JsonStyle::Avro).unwrap();
    assert_eq!(wrapped["next"]["n.R"]["id"], json!({"string": "12"}));
    for (value, error) in [
        (json!({"id": 1, "next": {}}), "field next.id: it is missing"),
        (json!({"id": 1, "prize": 1}), "field prize: it is not in the schema"),
        (json!({"id": 1, "price": "1.234"}), "field price: expected a decimal"),
        (json!({"id": 1, "price": "1e999999999"}), "field price: expected a decimal"),
        (json!({"id": true}), "field id: expected double or long or string, found true"),
    ] {
        let found = round_trip(&schema, &value, JsonStyle::Plain).unwrap_err();
        assert!(found.starts_with(error), "{found}");
    }
    let bytes = schema.encode(1, &value, JsonStyle::Plain, None).unwrap();
    assert!((5..bytes.len()).all(|end| schema.validate(&in_header(&bytes[5..end])).is_err()));
}

#[test]
fn avro_references_are_defined_once_in_their_own_namespace() {
    let unit = r#"{"type":"enum","name":"Unit","symbols":["KM"]}"#;
    let leg = r#"{"type":"record","name":"geo.Leg","fields":[{"name":"u","type":"Unit"}]}"#;
    let text = record(json!([{"name": "a", "type": "geo.Leg"}, {"name": "b", "type": "Unit"}]));
    let schema = parse_with(Avro, &text, &[("geo.Leg", leg), ("Unit", unit)]).unwrap();
    let value = json!({"a": {"u": "KM"}, "b": "KM"});
    assert_eq!(round_trip(&schema, &value, JsonStyle::Plain).unwrap(), value);
    assert!(parse_with(Avro, text, &[]).unwrap_err().starts_with("field a: unknown type geo.Leg"));
}

#[test]
fn rust_values_are_read_with_the_readers_defaults_and_aliases() {
    #[derive(serde::Serialize)]
    struct Old {
        km: i32,
        note: Option<String>,
    }
    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct New {
        length: i64,
        note: Option<String>,
        driver: String,
    }
    let note = json!({"name": "note", "type": ["string", "null"]});
    let old = parse(Avro, record(json!([{"name": "km", "type": "int"}, note])));
    let new = parse(
        Avro,
        record(json!([
            {"name": "length", "aliases": ["km"], "type": "long"},
            note,
            {"name": "driver", "type": "string", "default": ""},
        ])),
    );
    assert_problem(&new, &old, "");
    assert_problem(&old, &new, "field R.km is new and has no default: give it a \"default\"");
    let old_proto = proto("message R { int32 km = 1; optional string note = 2; }");
    let new_proto =
        proto("message R { int64 length = 1; optional string note = 2; string driver = 3; }");
    for (old, new) in [(old_proto, new_proto), (old, new)] {
        for note in [None, Some("x".to_owned())] {
            let bytes = old.serialize(1, &Old { km: 3, note: note.clone() }).unwrap();
            let read = old.deserialize(&Framed::parse(&bytes, None).unwrap(), &new);
            assert_eq!(read, Ok(New { length: 3, note, driver: String::new() }));
        }
    }
}

#[test]
fn a_descriptor_prints_as_text_that_compiles_to_the_same() {
    let proto3 = r#"syntax = "proto3"; package p;
        import "confluent/meta.proto"; import "google/type/datetime.proto";
        option java_package = "a\"b"; option optimize_for = SPEED;
        message A {
          message Before {} map<string, E> m = 4; message After { sint64 n = 1; }
          optional string s_t = 1 [json_name = "x", (confluent.field_meta) = {
            tags: ["a", "b"], params: [{key: "k", value: "v"}] }];
          oneof o { google.type.DateTime t = 3; bytes b = 2; }
          reserved 9, 11 to max; reserved "z";
        }
        enum E { Z = 0; N = -1 [deprecated = true]; }"#;
    let proto2 = r#"message A {
          required string s = 1 [default = "é\n"]; optional bytes b = 2 [default = "\377"];
          repeated group G = 3 { optional float f = 1 [default = -inf]; } extensions 10 to 20;
        } extend A { optional int32 an_extra = 10; }"#;
    for text in [proto3, proto2] {
        let original = parse(Protobuf, text);
        let printed = parse(Protobuf, original.serialized().unwrap()).definition().text.clone();
        assert_eq!(parse(Protobuf, &printed).serialized(), original.serialized(), "{printed}");
    }
    let schema = parse(Protobuf, proto3);
    let bytes = schema.encode(1, &json!({"n": -1}), JsonStyle::Plain, Some("A.After")).unwrap();
    assert_eq!(bytes[5..], [4, 0, 2, 8, 1]);
    let decoded = schema.decode(&Framed::parse(&bytes, None).unwrap(), JsonStyle::Plain);
    assert_eq!(decoded.unwrap(), r#"{"n":"-1"}"#);
    let error = round_trip(&schema, &json!({"t": {"day": []}}), JsonStyle::Plain).unwrap_err();
    assert!(error.starts_with("field t.day: "), "{error}");
    assert!(schema.validate(&in_header(&[80, 1])).is_err());
}

#[test]
fn protobuf_changes_are_judged_by_their_encoding() {
    for (old, new, problem) in [
        ("int32 a = 1; string b = 2;", "bool c = 1; repeated bytes b = 2; float d = 3;", ""),
        ("optional int32 a = 1; map<string, M> m = 2;", "map<string, M> renamed = 2;", ""),
        ("int32 a = 1;", "oneof o { int32 a = 1; int32 b = 2; }", ""),
        ("int32 a = 1;", "sint32 a = 1;", "field M.a: int32 cannot be read as sint32"),
        ("int32 a = 1;", "repeated int32 a = 1;", "repeated"),
        ("map<string, M> m = 1;", "map<string, float> m = 1;", "cannot be read as float"),
        ("message N {}", "", "message M.N was removed"),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof o { int32 a = 1; }", "M.b of a oneof"),
        ("int32 a = 1; int32 b = 2;", "oneof o { int32 a = 1; int32 b = 2; }", "share the oneof"),
    ] {
        let [old, new] = [old, new].map(|it| proto(&format!("message M {{ {it} }}")));
        assert_problem(&new, &old, problem);
    }
    assert_problem(&proto("package a;"), &proto("package b;"), "keep \"b\"");
    let required = parse(Protobuf, "message M { required int32 a = 1; }");
    assert_problem(&required, &parse(Protobuf, "message M {}"), "M.a is required");
}

#[test]
fn a_json_default_excuses_a_required_property_at_any_depth() {
    let wrappers: [fn(Value) -> Value; 4] = [
        |it| json!({"oneOf": [{"type": "null"}, it]}),
        |it| json!({"anyOf": [{"type": "null"}, {"type": "array", "items": it}]}),
        |it| json!({"allOf": [it]}),
        |it| json!({"type": "object", "additionalProperties": it}),
    ];
    for wrap in wrappers {
        let schema = |properties: Value, required: &[&str]| {
            let inner = json!({
                "type": "object", "properties": properties, "additionalProperties": false,
                "required": required
            });
            parse(Json, json!({"properties": {"o": wrap(inner)}}))
        };
        let old = schema(json!({}), &[]);
        assert_problem(&schema(json!({"a": {"type": "string", "default": ""}}), &["a"]), &old, "");
        assert_problem(&schema(json!({"a": {"type": "string"}}), &["a"]), &old, "field o");
    }
}

#[test]
fn json_schema_refusals_name_the_field_and_the_cure() {
    let object = |properties: Value, is_open: bool, required: &[&str]| {
        let inner = json!({
            "type": "object", "properties": properties, "additionalProperties": is_open,
            "required": required
        });
        parse(Json, json!({"properties": {"o": inner}}))
    };
    let (int, none) = (json!({"a": {"type": "integer"}}), json!({}));
    let closed = object(none.clone(), false, &[]);
    assert_problem(&object(int.clone(), false, &[]), &closed, "");
    assert_problem(&object(json!({"a": {"default": 1}}), false, &["a"]), &closed, "");
    assert_problem(&object(int.clone(), false, &["a"]), &closed, "field o.a has become required");
    let open = object(int, true, &[]);
    assert_problem(&open, &object(none, true, &[]), "\"additionalProperties\": false");
    assert_problem(&object(json!({"a": {"type": "string"}}), true, &[]), &open, "widen \"type\"");
    let error = round_trip(&open, &json!({"o": {"a": "secret"}}), JsonStyle::Plain).unwrap_err();
    assert!(error.starts_with("field o.a: ") && !error.contains("secret"), "{error}");
}

#[test]
fn a_json_schema_can_move_to_a_later_version_of_a_reference() {
    for name in ["n.json", "https://shop.example/n.json"] {
        let [old, new] = ["integer", "number"].map(|kind| {
            let text = json!({"properties": {"a": {"$ref": name}}});
            let import = json!({"properties": {"n": {"type": kind}}}).to_string();
            parse_with(Json, text, &[(name, &import)]).unwrap()
        });
        assert_problem(&new, &old, "");
        assert_problem(&old, &new, "field a");
    }
}

#[test]
fn a_schema_reads_no_file() {
    let file = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    let error = parse_with(Json, json!({"$ref": file}), &[]).unwrap_err();
    assert!(error.contains("add a reference"), "{error}");
    let error = parse_with(Protobuf, "import \"Cargo.toml\";", &[]).unwrap_err();
    assert!(error.contains("add a reference"), "{error}");
}

#[test]
fn nesting_and_expansion_are_limited() {
    let nested = |open: &str, core: &str, depth| open.repeat(depth) + core + &"}".repeat(depth);
    for (format, core) in [(Avro, "\"int\""), (Json, "true")] {
        let arrays =
            |depth| parse_with(format, nested(r#"{"type":"array","items":"#, core, depth), &[]);
        assert!(!arrays(64).unwrap().problems_reading(&arrays(63).unwrap(), true).is_empty());
        assert!(arrays(65).is_err() && arrays(50_000).is_err());
    }
    let option = format!("option (a) = {};", nested("{a:", "1", 50_000));
    assert!(parse_with(Protobuf, option, &[]).unwrap_err().contains("levels deep"));
    let nulls = parse(Avro, json!({"type": "array", "items": "null"}));
    assert!(nulls.validate(&in_header(&[0xfe, 0xff, 0xff, 0xff, 0xff, 0x7f, 0])).is_err());
    let endless = parse(Avro, record(json!([{"name": "a", "type": "R", "default": {}}])));
    assert!(endless.decode(&in_header(&[]), JsonStyle::Plain).is_err());
    assert!(!endless.violations().is_empty());
}

#[test]
fn chains_of_references_neither_overflow_the_stack_nor_expand() {
    let chain = |length: usize, last: &str, link: fn(Value) -> Value| {
        let next = |at: usize| json!({"$ref": format!("#/definitions/{at}")});
        let mut schema = next(0);
        (0..length).for_each(|at| schema["definitions"][at.to_string()] = link(next(at + 1)));
        schema["definitions"][length.to_string()] = json!({"type": last});
        parse_with(Json, schema, &[])
    };
    let nested = |length, last| chain(length, last, |next| json!({"items": next}));
    let [new, old] = ["number", "integer"].map(|last| nested(600, last).unwrap());
    assert!(new.problems_reading(&old, true).iter().all(|it| it.contains("too complex")));
    assert!(nested(2000, "null").is_err());
    assert!(chain(40, "null", |next| json!({"anyOf": [next, next]})).is_err());
    let branch = |max| json!({"type": "array", "maxItems": max, "items": {"$ref": "#"}});
    let deep = "[".repeat(60) + "1" + &"]".repeat(60);
    let tree = parse(Json, json!({"anyOf": [branch(1), branch(2)]}));
    assert!(tree.validate(&in_header(deep.as_bytes())).is_err());
}

#[test]
fn an_unknown_dialect_is_read_as_draft_7() {
    for dialect in ["https://example.com/dialect", "https://spec.openapis.org/oas/3.1/dialect/base"]
    {
        // Later drafts reject a list of items.
        let schema = parse(Json, json!({"$schema": dialect, "items": [{"type": "string"}]}));
        assert!(schema.validate(&in_header(br#"["a", 1]"#)).is_ok(), "{dialect}");
        assert!(schema.validate(&in_header(b"[1]")).is_err(), "{dialect}");
    }
}

#[test]
fn small_inputs_cannot_multiply_the_work() {
    let wrapped = |count, wrap: fn(Value) -> Value| {
        let core = json!({"type": "object", "properties": {"a": {"$ref": "#"}}});
        let mut schema = (0..count).fold(core, |inner, _| wrap(inner));
        schema["$schema"] = "https://json-schema.org/draft/2020-12/schema".into();
        parse_with(Json, schema, &[])
    };
    let nullable = |it| json!({"oneOf": [it, {"type": "null"}]});
    let closed = |it| json!({"allOf": [it], "unevaluatedProperties": false});
    assert!(wrapped(28, closed).is_err());
    for schema in [wrapped(27, nullable).unwrap(), wrapped(5, closed).unwrap()] {
        for (depth, core) in [(4, "1"), (4, "{}"), (30, "1"), (30, "{}"), (120, "1")] {
            let value = r#"{"a":"#.repeat(depth) + core + &"}".repeat(depth);
            assert_eq!(schema.validate(&in_header(value.as_bytes())).is_ok(), core == "{}");
        }
    }
    let item = record(json!([{"name": "n".repeat(20_000), "type": "null"}]));
    let long_names = parse(Avro, json!({"type": "array", "items": item}));
    assert!(long_names.decode(&in_header(&[100, 0]), JsonStyle::Plain).is_err());
}

#[track_caller]
fn assert_too_many_elements<T>(result: Result<T, impl ToString>) {
    let error = result.err().expect("it is refused").to_string();
    assert!(error.contains("too many elements"), "{error}");
}

#[test]
fn json_is_limited_by_its_memory_and_not_by_its_size() {
    let objects = |count| format!("[{}1]", r#"{"a":1},"#.repeat(count));
    let schema = parse(Json, "{}");
    schema.validate(&in_header(objects(20_000).as_bytes())).unwrap();
    assert_too_many_elements(schema.validate(&in_header(objects(200_000).as_bytes())));
    let quoted = json!(objects(200_000)).to_string();
    schema.validate(&in_header(quoted.as_bytes())).unwrap();

    let import = format!(r#"{{"examples":{}}}"#, objects(100_000));
    assert_too_many_elements(parse_with(Json, "{}", &[("a", &import), ("b", &import)]));
}

#[test]
fn protobuf_is_limited_by_its_memory_and_not_by_its_size() {
    let schema = proto(
        "import \"google/protobuf/any.proto\";
         message M { repeated M m = 1; bytes b = 2; repeated int32 n = 3;
                     google.protobuf.Any a = 4; }",
    );
    let field = |number, bytes: &[u8]| {
        let mut encoded = Vec::new();
        prost::encoding::bytes::encode(number, &bytes.to_vec(), &mut encoded);
        encoded
    };
    let messages = field(1, &[]).repeat(200_000);
    let any = [field(2, &messages), field(1, b"type.googleapis.com/M")].concat();
    let numbers = vec![1; 3 << 20];
    schema.validate(&in_header(&field(1, &field(2, &numbers)))).unwrap();
    for payload in [messages, field(3, &numbers), field(4, &any)] {
        assert_too_many_elements(schema.validate(&in_header(&payload)));
        assert_too_many_elements(schema.decode(&in_header(&payload), JsonStyle::Plain));
    }
}

#[test]
fn a_union_does_not_collect_the_errors_of_a_large_value() {
    let required: Vec<String> = (0..100).map(|number| format!("f{number}")).collect();
    let list = json!({"type": "array", "items": {"required": required}});
    let error = |schema: &Value, count: usize| {
        let value = format!("[{}1]", "{},".repeat(count));
        parse(Json, schema).validate(&in_header(value.as_bytes())).unwrap_err().to_string()
    };
    let nullable = json!({"anyOf": [list, {"type": "null"}]});
    assert!(error(&list, 2000).contains("required"));
    assert!(error(&nullable, 2).contains("anyOf"));
    assert!(error(&nullable, 2000).contains("it does not match the schema"));
}

#[test]
fn a_long_name_is_not_copied_into_everything_in_its_scope() {
    let schemas = |scope: &str| {
        let mut avro_fields = Vec::new();
        let mut proto_fields = String::new();
        let mut properties = json!({});
        for number in 1..=400 {
            let name = format!("f{number}");
            let fixed = json!({"type": "fixed", "name": name, "size": 1});
            avro_fields.push(json!({"name": name, "type": fixed}));
            proto_fields += &format!("optional int32 {name} = {number};");
            properties[name] = json!({"type": "string"});
        }
        let mut avro = record(avro_fields.into());
        avro["namespace"] = scope.into();
        [
            parse_with(Avro, avro, &[]),
            parse_with(Protobuf, format!("package {scope}; message M {{ {proto_fields} }}"), &[]),
            parse_with(Json, json!({"properties": {scope: {"properties": properties}}}), &[]),
        ]
    };
    for schema in schemas(&"n".repeat(200)) {
        schema.unwrap();
    }
    for schema in schemas(&"n".repeat(200_000)) {
        assert!(schema.is_err_and(|error| error.contains("the names are too long")));
    }
}
