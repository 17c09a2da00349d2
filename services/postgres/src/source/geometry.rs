//! PostgreSQL's geometric types and those of PostGIS, in Debezium's structures around WKB.

use bytes::{Buf, BufMut};
use ottla_connect::{Field, Schema, Type, Value};

use super::literals::hex;

const WKB_POINT: u32 = 1;
const WKB_LINE_STRING: u32 = 2;
const WKB_POLYGON: u32 = 3;
const EWKB_HAS_SRID: u32 = 0x2000_0000;

pub(super) const TYPES: [&str; 9] =
    ["point", "circle", "line", "box", "lseg", "path", "polygon", "geometry", "geography"];

pub(super) fn schema(kind: &str) -> Schema {
    let float = |name| Field::new(name, Schema::new(Type::Float64));
    let wkb = Field::new("wkb", Schema::new(Type::Bytes).with_optional(kind == "point"));
    let srid = Field::new("srid", Schema::new(Type::Int32).optional());
    let map = Schema::new(Type::Map(Schema::new(Type::String), Schema::new(Type::String)));
    let (name, doc, fields) = match kind {
        "point" => ("Point", "Geometry (POINT)", vec![float("x"), float("y"), wkb, srid]),
        "circle" => (
            "Circle",
            "Geometry (CIRCLE)",
            vec![Field::new("center", schema("point")), float("radius")],
        ),
        "line" => ("Line", "Geometry (LINE)", ["a", "b", "c"].map(float).into()),
        "geography" => ("Geography", "Geography", vec![wkb, srid]),
        _ => ("Geometry", "Geometry", vec![wkb, srid, Field::new("extensions", map.optional())]),
    };
    let schema =
        Schema::new(Type::Struct(fields)).named(&format!("io.debezium.data.geometry.{name}"));
    schema
        .with_version(if name == "Geometry" { 2 } else { 1 })
        .with_doc(doc)
        .with_optional(kind != "point")
}

fn wkb(header: &[u32], coordinates: &[f64]) -> Value {
    let mut little_endian = vec![1];
    header.iter().for_each(|it| little_endian.put_u32_le(*it));
    coordinates.iter().for_each(|it| little_endian.put_f64_le(*it));
    Value::Bytes(little_endian.into())
}

pub(super) fn decode(kind: &'static str, text: &str) -> Option<Value> {
    if kind.starts_with("geo") {
        return postgis(kind, text);
    }
    let numbers = text.split(|c| "()[]{}<>,".contains(c)).filter(|it| !it.is_empty());
    let mut numbers: Vec<f64> = numbers.map(|it| it.parse().ok()).collect::<Option<_>>()?;
    let point = |x: f64, y: f64| {
        Value::Struct(vec![x.into(), y.into(), wkb(&[WKB_POINT], &[x, y]), Value::Null])
    };
    let mut extensions = vec![("type".into(), kind.into())];
    match (kind, &*numbers) {
        ("point", &[x, y]) => return Some(point(x, y)),
        ("circle", &[x, y, radius]) => {
            return Some(Value::Struct(vec![point(x, y), radius.into()]));
        }
        ("line", &[a, b, c]) => return Some(Value::Struct(vec![a.into(), b.into(), c.into()])),
        ("point" | "circle" | "line", _) => return None,
        ("box", &[x1, y1, x2, y2]) => numbers = vec![x1, y1, x1, y2, x2, y2, x2, y1, x1, y1],
        ("polygon", &[x, y, ..]) if !numbers.ends_with(&[x, y]) => numbers.extend([x, y]),
        ("path", _) => extensions.push(("closed".into(), text.starts_with('(').to_string().into())),
        _ => {}
    }
    let count = numbers.len() as u32 / 2;
    let shape = match kind {
        "box" | "polygon" => wkb(&[WKB_POLYGON, 1, count], &numbers),
        _ => wkb(&[WKB_LINE_STRING, count], &numbers),
    };
    Some(Value::Struct(vec![shape, Value::Null, Value::Map(extensions)]))
}

fn postgis(kind: &str, text: &str) -> Option<Value> {
    let ewkb = hex(text)?;
    let (order, mut rest) = ewkb.split_first()?;
    let mut word =
        || if *order == 1 { rest.try_get_u32_le().ok() } else { rest.try_get_u32().ok() };
    let srid = if word()? & EWKB_HAS_SRID == 0 { None } else { Some(word()? as i32) };
    let mut fields = vec![Value::Bytes(ewkb.into()), srid.into()];
    fields.extend((kind == "geometry").then_some(Value::Null));
    Some(Value::Struct(fields))
}
