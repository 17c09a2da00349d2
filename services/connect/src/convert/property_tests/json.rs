//! JSON Schema, whose records may have more digits and more properties than the schema suggests.

use serde_json::json;

use super::*;

const INTEGERS: [&str; 4] = ["0", "-5", "9007199254740993", "-9223372036854775808"];
const NUMBERS: [&str; 6] =
    ["0.1", "1.50", "1e2", "9007199254740993", "0.30000000000000004", "12345678901234567.89"];

fn kind(random: &mut Rng, depth: usize) -> Json {
    match random.usize(..if depth == 0 { 4 } else { 8 }) {
        index @ 0..4 => {
            let name = ["boolean", "string", "integer", "number"][index];
            json!({"type": name})
        }
        4 => json!({"type": "array", "items": kind(random, depth - 1)}),
        5 => json!({"anyOf": [{"type": "null"}, kind(random, depth - 1)]}),
        6 => json!({"anyOf": [kind(random, depth - 1), kind(random, depth - 1)]}),
        _ => object(random, depth - 1),
    }
}

fn object(random: &mut Rng, depth: usize) -> Json {
    json!({"type": "object", "properties": {"a": kind(random, depth), "b": kind(random, depth)}})
}

fn value(random: &mut Rng, kind: &Json) -> String {
    match kind["type"].as_str() {
        Some("null") => "null".to_owned(),
        Some("boolean") => random.bool().to_string(),
        Some("string") => pick(random, &[r#""""#, r#""5""#, r#""\u00e9 \"""#]).to_owned(),
        Some("integer") => pick(random, &INTEGERS).to_owned(),
        Some("number") => pick(random, &NUMBERS).to_owned(),
        Some("array") => {
            let items = (0..random.usize(..3)).map(|_| value(random, &kind["items"]));
            format!("[{}]", Vec::from_iter(items).join(", "))
        }
        Some(_) => {
            let names = pick(random, &["ab", "ab", "ba", "a", "b", "ac"]).chars().map(String::from);
            let fields =
                names.map(|it| format!("{it:?}: {}", value(random, &kind["properties"][&it])));
            format!("{{{}}}", Vec::from_iter(fields).join(", "))
        }
        None if kind.is_null() => r#"["unlisted"]"#.to_owned(),
        None => {
            let branch = &kind["anyOf"][random.usize(..2)];
            value(random, branch)
        }
    }
}

#[test]
fn every_document_comes_back_equal() {
    let mut accepted = Vec::new();
    for mut random in seeds() {
        let kind = object(&mut random, 2);
        let schema = compile(Format::Json, &kind);
        for _ in 0..VALUES_PER_SCHEMA {
            let text = value(&mut random, &kind);
            let bytes = schema.encode_text(1, &text, JsonStyle::Plain, None).unwrap();
            for found in [plain(&schema, &bytes), printed(&converted(&schema, &bytes))] {
                assert_eq!(canonical(&found), canonical(&text), "{text} in {kind}");
            }
            accepted.push(through_serde(&schema, &bytes).is_some());
        }
    }
    assert_mostly_accepted(&accepted);
}

#[test]
fn an_unlisted_property_or_a_long_number_leaves_its_neighbours_their_types() {
    let price = json!({"type": "string", "connect.type": "bytes", "title": crate::Schema::DECIMAL,
        "connect.parameters": {"scale": "2"}});
    let line = json!({"type": "object", "properties": {"price": price, "x": {"type": "number"}}});
    let lines = json!({"type": "array", "items": line});
    let kind = json!({"type": "object", "properties": {"lines": lines, "price": price}});
    let schema = compile(Format::Json, kind);
    for text in [
        r#"{"price":"BOI=","more":{"a":1}}"#,
        r#"{"lines":[{"price":"BOI=","x":0.10000000000000001},{"x":1,"more":2}]}"#,
    ] {
        let bytes = schema.encode_text(1, text, JsonStyle::Plain, None).unwrap();
        let expected = canonical(&text.replace(r#""BOI=""#, "12.50"));
        assert_eq!(canonical(&printed(&converted(&schema, &bytes))), expected);
    }
}
