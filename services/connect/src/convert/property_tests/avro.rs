//! Avro. Names and values come from small pools, so that the branches of unions often collide.

use std::collections::BTreeMap;

use serde_json::json;

use super::*;
use crate::Type;
use crate::convert::{avro, avro_schema};

const FIELDS: [&str; 4] = ["a", "long", "map", "R1"];
const TEXTS: [&str; 9] = ["", "A", "AAAA", "NaN", "Infinity", "5", "0.05", "1970-01-06", "é\"\n"];
const TIMES: [(&str, &str); 5] = [
    ("int", "date"),
    ("int", "time-millis"),
    ("long", "time-micros"),
    ("long", "timestamp-millis"),
    ("long", "local-timestamp-nanos"),
];

struct Drawer {
    random: Rng,
    /// The named types that are complete.
    named: BTreeMap<String, Json>,
    names: usize,
}

/// The label of a type in a union.
fn name_of(kind: &Json) -> &str {
    kind.as_str().or(kind["name"].as_str()).or(kind["type"].as_str()).unwrap()
}

impl Drawer {
    fn define(&mut self, mut kind: Json) -> Json {
        self.names += 1;
        let name = format!("{}R{}", pick(&mut self.random, &["", "n."]), self.names);
        // A name without a namespace would inherit that of its record.
        (kind["name"], kind["namespace"]) = (json!(name), json!(""));
        self.named.insert(name, kind.clone());
        kind
    }

    fn record(&mut self, depth: usize) -> Json {
        let skipped = self.random.usize(..3) / 2 * self.random.usize(..4);
        let names = FIELDS.into_iter().skip(skipped).take(self.random.usize(..3).max(depth / 2));
        let fields = Vec::from_iter(names.map(|it| json!({"name": it, "type": self.kind(depth)})));
        self.define(json!({"type": "record", "fields": fields}))
    }

    fn kind(&mut self, depth: usize) -> Json {
        if self.random.usize(..4) > depth {
            return self.branch(depth);
        }
        let mut branches = Vec::<Json>::new();
        for _ in 0..self.random.usize(2..6) {
            let branch = self.branch(depth);
            if branches.iter().all(|it| name_of(it) != name_of(&branch)) {
                branches.push(branch);
            }
        }
        json!(branches)
    }

    fn branch(&mut self, depth: usize) -> Json {
        const PLAIN: [&str; 8] =
            ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
        let decimal = |kind: &str| {
            let mut decimal = json!({"logicalType": "decimal", "precision": 6, "scale": 2});
            (decimal["type"], decimal["size"]) = (json!(kind), json!(3));
            decimal
        };
        match self.random.usize(..if depth == 0 { 14 } else { 22 }) {
            index @ 0..8 => json!(PLAIN[index]),
            8 => {
                let (kind, unit) = pick(&mut self.random, &TIMES);
                json!({"type": kind, "logicalType": unit})
            }
            9 => decimal("bytes"),
            10 => self.define(decimal("fixed")),
            11 => self.define(json!({"type": "fixed", "size": 3})),
            12 | 13 => {
                let symbols = pick(&mut self.random, &[["A", "NaN"], ["AAAA", "A"], ["B", "C"]]);
                self.define(json!({"type": "enum", "symbols": symbols}))
            }
            14 => json!({"type": "array", "items": self.kind(depth - 1)}),
            15 | 16 => json!({"type": "map", "values": self.kind(depth - 1)}),
            _ => self.record(depth - 1),
        }
    }

    /// A value in Avro's JSON encoding, which names every branch.
    fn value(&mut self, kind: &Json) -> Json {
        let random = &mut self.random;
        if let Json::Array(branches) = kind {
            let branch = &branches[random.usize(..branches.len())];
            return if branch == "null" {
                Json::Null
            } else {
                json!({name_of(branch): self.value(branch)})
            };
        }
        let count = random.usize(..3);
        match kind["type"].as_str().unwrap_or(name_of(kind)) {
            "null" => Json::Null,
            "boolean" => json!(random.bool()),
            "int" => json!(pick(random, &[0, 5, -1, i32::MAX])),
            "long" => json!(pick(random, &[0, 5, 432_000_000, 1 << 40, i64::MIN, i64::MAX])),
            "float" | "double" => pick(
                random,
                &[json!(0.05), json!(5.0), json!(1e30), json!("NaN"), json!("Infinity")],
            ),
            "string" => json!(pick(random, &TEXTS)),
            "bytes" if kind.is_object() => json!(pick(random, &["\0", "\u{5}", "\u{1}ô", "ÿ"])),
            "bytes" => json!(pick(random, &["", "\u{5}", "\0\0\0", "\"wâ\u{9e}+r"])),
            "fixed" => json!(pick(random, &["\0\0\0", "\0\0\u{5}", "ÿÿÿ"])),
            "enum" => kind["symbols"][count % 2].clone(),
            "array" => Json::from_iter((0..count).map(|_| self.value(&kind["items"]))),
            "map" => {
                let keys = Vec::from_iter(FIELDS.iter().map(|it| (*it).to_owned()));
                let keys = [keys, Vec::from_iter(self.named.keys().take(3).cloned())].concat();
                let entry = |_| (pick(&mut self.random, &keys), self.value(&kind["values"]));
                Json::from_iter((0..count).map(entry))
            }
            _ => {
                let fields = kind["fields"].as_array().unwrap().iter();
                Json::from_iter(
                    fields.map(|it| (it["name"].as_str().unwrap(), self.value(&it["type"]))),
                )
            }
        }
    }
}

/// Writes data with the schema that a source's converter derives from it.
fn with_derived_schema(data: &Data) -> (Arc<Schema>, Vec<u8>) {
    let (schema, mut bytes) = (data.schema.as_ref().unwrap(), vec![0, 0, 0, 0, 1]);
    avro::write(schema, &data.value, &mut bytes).unwrap();
    (compile(Format::Avro, avro_schema::Writer::default().required(schema)), bytes)
}

#[test]
fn every_value_comes_back_with_its_bytes() {
    let mut accepted = Vec::new();
    for random in seeds() {
        let mut drawer = Drawer { random, named: BTreeMap::new(), names: 0 };
        let kind = drawer.record(2);
        let schema = compile(Format::Avro, &kind);
        for _ in 0..VALUES_PER_SCHEMA {
            let value = drawer.value(&kind);
            let bytes = schema.encode(1, &value, JsonStyle::Avro, None).unwrap();
            let decode = |style| (schema.decode(&framed(&bytes), style).unwrap(), style);
            assert_eq!(decode(JsonStyle::Avro).0.parse::<Json>().unwrap(), value, "{kind}");
            let iso = (schema.decode_with_iso_times(&framed(&bytes)).unwrap(), JsonStyle::Plain);
            for (text, style) in [decode(JsonStyle::Plain), decode(JsonStyle::Raw), iso] {
                let again = schema.encode_text(1, &text, style, None);
                assert_eq!(again.as_ref(), Ok(&bytes), "{value} as {text} in {kind}");
            }
            let data = converted(&schema, &bytes);
            let given = avro::encode_as(&schema, 1, data.view());
            assert_eq!(given.as_ref(), Ok(&bytes), "{value} as {} in {kind}", printed(&data));
            if !data.schema.as_ref().unwrap().json().windows(5).any(|it| it == b"\"any\"") {
                let (derived, bytes) = with_derived_schema(&data);
                assert_eq!(printed(&converted(&derived, &bytes)), printed(&data), "{kind}");
            }
            // A JSON value has no NaN, and its bytes are numbers, which decimals take too.
            let is_finite = !["NaN", "Infinity"].iter().any(|it| value.to_string().contains(it));
            if is_finite && !["array", "decimal"].iter().all(|it| kind.to_string().contains(it)) {
                accepted.push(through_serde(&schema, &bytes).is_some());
            }
        }
    }
    assert_mostly_accepted(&accepted);
}

#[test]
fn a_union_leaves_its_neighbours_their_types() {
    let price = json!({"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2});
    let fields =
        json!([{"name": "what", "type": ["long", price]}, {"name": "price", "type": price}]);
    let schema = compile(Format::Avro, json!({"type": "record", "name": "R", "fields": fields}));
    let bytes = schema.encode(1, &json!({"what": "1.5", "price": 2}), JsonStyle::Plain, None);
    let data = converted(&schema, &bytes.unwrap());
    assert_eq!(printed(&data), r#"{"what":"1.50","price":2.00}"#);
    let kind = |name| data.view().field(name).unwrap().schema.map(crate::Schema::kind);
    assert_eq!([kind("what"), kind("price")], [None, Some(&Type::Bytes)]);
}

#[test]
fn a_decimal_keeps_its_value_alone_and_at_another_scale() {
    let finer = json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 4});
    let finer = compile(Format::Avro, finer);
    for text in ["0.00", "5.12", "12.50", "-327.68"] {
        let value = Value::decimal(&text.parse().unwrap(), 2);
        let data = Data::new(crate::Schema::decimal(2), value);
        let (derived, bytes) = with_derived_schema(&data);
        assert_eq!(plain(&derived, &bytes), format!("\"{text}\""));
        let bytes = avro::encode_as(&finer, 1, data.view()).unwrap();
        assert_eq!(plain(&finer, &bytes), format!("\"{text}00\""));
    }
}
