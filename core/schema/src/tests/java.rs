//! Schemas as Java's parsers accept them and its serializers spell them.

use super::*;

fn identity(format: Format, text: impl ToString) -> Fingerprint {
    fingerprint(&Definition::new(format, text.to_string()), &[], Origin::New).unwrap()
}

#[test]
fn avro_spellings_share_a_fingerprint_but_defaults_do_not() {
    let of = |field: Value| identity(Avro, record(json!([field])));
    let plain = of(json!({"name": "a", "type": "int"}));
    assert_eq!(plain, of(json!({"name": "a", "type": {"type": "int", "doc": "x"}})));
    assert_eq!(plain, of(json!({"name": "a", "type": "int", "order": "ascending", "aliases": []})));
    let commented = r#"/* " */ {"type": "record", "name": "n.R", // "
        "fields": [{"name": "a", "type": "int"}]}"#;
    assert_eq!(plain, identity(Avro, commented));
    assert_ne!(plain, of(json!({"name": "a", "type": "int", "default": 1})));
    assert_ne!(plain, of(json!({"name": "a", "type": "int", "doc": "http://x"})));
    assert_ne!(plain, of(json!({"name": "a", "type": {"type": "int", "logicalType": "date"}})));
}

#[test]
fn an_avro_schema_with_an_invalid_name_is_reported_and_decodes() {
    let mut text = record(json!([{"name": "a", "type": "int"}]));
    let reader = parse(Avro, &text);
    text["namespace"] = "shop-db.public".into();
    let schema = parse(Avro, text);
    assert!(schema.violations()[0].contains("shop-db"));
    assert_eq!(schema.decode(&in_header(&[2]), JsonStyle::Plain).unwrap(), r#"{"a":1}"#);
    assert_eq!(schema.deserialize(&in_header(&[2]), &reader), Ok(json!({"a": 1})));
}

#[test]
fn malformed_avro_is_refused() {
    let field = json!({"name": "a", "type": "int"});
    for text in [
        json!(1),
        json!({"type": "array"}),
        json!({"type": "fixed", "name": "F", "size": -1}),
        json!({"type": "enum", "name": "E", "symbols": ["A"], "default": "B"}),
        json!([["int"]]),
        record(json!([field, field])),
        record(json!([{"name": "a"}])),
    ] {
        assert!(parse_with(Avro, &text, &[]).is_err(), "{text}");
    }
    assert_eq!(parse(Avro, json!(["int", "int"])).violations(), ["a union contains int twice"]);
}

#[test]
fn protobuf_spellings_share_a_fingerprint_unless_messages_move() {
    let of = |body: &str| identity(Protobuf, format!("syntax = 'proto3'; message A {{ {body} }}"));
    let spelled = "repeated .A.MEntry m = 1;
        message MEntry { option map_entry = true; string key = 1; int32 value = 2; }";
    assert_eq!(of(spelled), of("map<string, int32> m = 1;"));
    assert_eq!(
        of("oneof o { bool a = 1; } bool b = 2;"),
        of("bool b = 2; oneof o { bool a = 1; }")
    );
    assert_ne!(of("message B {} message C {}"), of("message C {} message B {}"));
    assert_ne!(of("option (unknown) = 1;"), of("option (unknown) = 2;"));
}

#[test]
fn confluents_options_need_no_import() {
    let schema = proto(
        r#"package io.confluent.shop; message Row {
             int32 a = 1 [(confluent.field_meta) = { params: [{ value: "int16", key: "type" }] }];
           }"#,
    );
    assert!(parse(Protobuf, schema.serialized().unwrap()).definition().text.contains("int16"));
}

#[test]
fn an_undecidable_part_that_is_unchanged_does_not_block_a_json_schema() {
    fn closed(properties: Value) -> Value {
        json!({"type": "object", "additionalProperties": false, "properties": properties})
    }
    let id = json!({"type": "integer", "minimum": 0, "maximum": u64::MAX});
    let event = json!({"oneOf": [closed(json!({"a": {"const": 1}})), closed(json!({"id": id}))]});
    let mut text = closed(json!({"event": event, "description": {"type": "string"}}));
    let old = parse(Json, &text);
    text["properties"]["event"]["oneOf"][0]["description"] = "An event.".into();
    assert_problem(&parse(Json, &text), &old, "");
    text["properties"]["note"] = json!({"type": "string"});
    assert_problem(&parse(Json, &text), &old, "");
    text["properties"]["description"]["type"] = "integer".into();
    assert_problem(&parse(Json, &text), &old, "field description");
}

#[test]
fn patterns_may_have_javas_syntax() {
    for pattern in [r"^[\w-\.]+$", r"(?i)\AA-B\.C\z"] {
        let schema = parse(Json, json!({"items": {"pattern": pattern}}));
        schema.validate(&in_header(br#"["a-b.c"]"#)).unwrap();
        schema.validate(&in_header(br#"["a,b.c"]"#)).unwrap_err();
    }
}

#[test]
fn javas_escapes_and_bare_brackets_keep_their_meaning() {
    for (pattern, matching, other) in [
        (r"^a\Z", "a\n", "ab"),
        (r"^\Qa.b\E+\Q(", "a.bb(", "axb("),
        (r"^[\Q]-\E]+$", "]-", "a"),
        (r"^\$\{.{1,2}}]$", "${a}]", "${abc}]"),
        (r"^(?iu)é$", "É", "e"),
        (r"^\pL\h\p{XDigit}\R\x{61}\e$", "é\tf\r\na\x1b", "é\tg\r\na\x1b"),
        (r"^\\Z\p{L}{2}$", r"\Zab", "ab"),
    ] {
        let schema = parse(Json, json!({"pattern": pattern}));
        let is_valid =
            |text| schema.validate(&in_header(json!(text).to_string().as_bytes())).is_ok();
        assert!(is_valid(matching) && !is_valid(other), "{pattern}");
    }
    for pattern in ["[]a]", "[a[b]]", "[a-z&&[^b]]"] {
        let definition = Definition::new(Json, json!({"pattern": pattern}).to_string());
        Schema::parse(definition, &[]).unwrap_err();
    }
}

#[test]
fn a_json_schema_may_break_the_specification_where_that_has_no_effect() {
    for draft in ["04", "07"] {
        let field = json!({
            "type": ["string", "string"], "enum": ["x", "x"], "minLength": -1, "examples": "x",
            "$comment": 1, "required": [], "allOf": [], "items": [], "exclusiveMinimum": true,
        });
        let schema = json!({
            "$schema": format!("http://json-schema.org/draft-{draft}/schema#"),
            "properties": {"examples": field}, "required": ["examples", "examples"],
            "dependencies": {"examples": []}, "definitions": {"note": "unused"},
        });
        let schema = parse(Json, schema);
        schema.validate(&in_header(br#"{"examples": "x"}"#)).unwrap();
        schema.validate(&in_header(br#"{"examples": "y"}"#)).unwrap_err();
        schema.validate(&in_header(b"{}")).unwrap_err();
    }
}

#[test]
fn a_stored_json_schema_that_does_not_compile_decodes_but_validates_nothing() {
    let definition = Definition::new(Json, r#"{"pattern": "("}"#);
    Schema::parse(definition.clone(), &[]).unwrap_err();
    let schema = Schema::parse_as(definition, &[], Origin::Stored).unwrap();
    assert_eq!(schema.decode(&in_header(b"1"), JsonStyle::Plain).unwrap(), "1");
    schema.validate(&in_header(b"1")).unwrap_err();
}

#[test]
fn a_stored_schema_may_exceed_the_limit_on_names() {
    let fields = (0..300).map(|number| json!({"name": format!("f{number}"), "type": "null"}));
    let mut text = record(fields.collect());
    text["namespace"] = "n".repeat(100_000).into();
    let definition = Definition::new(Avro, text.to_string());
    assert!(Schema::parse(definition.clone(), &[]).is_err());
    assert!(Schema::parse_as(definition, &[], Origin::Stored).is_ok());
}
