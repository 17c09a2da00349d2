//! Our compatibility verdicts against those of Apache Avro and of Apicurio.

use std::path::Path;

use fastrand::Rng;
use ottla::schemas::{Definition, Format, Schema};
use ottla_integration::tools::avro_checker;
use serde_json::{Value, json};

use super::run;

fn reads(format: Format, reader: &Value, writer: &Value) -> Result<bool, String> {
    let parse = |it: &Value| {
        Schema::parse(Definition::new(format, it.to_string()), &[])
            .map_err(|error| format!("{error}: {it}"))
    };
    Ok(parse(reader)?.problems_reading(&parse(writer)?, true).is_empty())
}

/// Builds the Avro schema of a seed, except that `noise` changes a few of the choices.
struct Generator {
    noise: Rng,
    defined: Vec<String>,
}

impl Generator {
    fn choose(&mut self, plan: &mut Rng, count: usize) -> usize {
        let planned = plan.usize(..count);
        if self.noise.usize(..24) == 0 { self.noise.usize(..count) } else { planned }
    }

    fn schema(&mut self, mut plan: Rng, path: &str) -> Value {
        let kinds = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
        let child = format!("{path}c");
        match self.choose(&mut plan, if path.len() > 3 { 5 } else { 14 }) {
            2 if !self.defined.is_empty() => json!(self.defined[plan.usize(..self.defined.len())]),
            0..3 => json!(kinds[self.choose(&mut plan, 8)]),
            3 => self.named(plan, path, "enum"),
            4 => self.named(plan, path, "fixed"),
            5 => json!({"type": "array", "items": self.schema(plan, &child)}),
            6 => json!({"type": "map", "values": self.schema(plan, &child)}),
            7..10 => {
                let mut branches = vec![self.named(plan.fork(), &child, "record")];
                branches.extend(
                    kinds.iter().filter(|_| self.choose(&mut plan, 3) == 0).map(|it| json!(it)),
                );
                branches.into()
            }
            _ => self.named(plan, path, "record"),
        }
    }

    fn named(&mut self, mut plan: Rng, path: &str, kind: &str) -> Value {
        let names = ["n.A", "m.A", "n.B"].map(|it| format!("{it}{path}"));
        let name = &names[self.choose(&mut plan, 3)];
        let aliases: Vec<_> = names.iter().filter(|it| self.noise.bool() && *it != name).collect();
        let mut schema = json!({"type": kind, "name": name, "aliases": aliases});
        self.defined.push(name.clone());
        let count = 1 + self.choose(&mut plan, 3);
        match kind {
            "fixed" => schema["size"] = count.into(),
            "enum" => schema["symbols"] = json!(["X", "Y", "Z"][..count]),
            _ => {
                schema["fields"] =
                    (0..count).map(|at| self.field(plan.fork(), &format!("{path}{at}"))).collect()
            }
        }
        if kind == "enum" && self.noise.bool() {
            schema["default"] = "X".into();
        }
        schema
    }

    fn field(&mut self, mut plan: Rng, path: &str) -> Value {
        let choice = self.choose(&mut plan, 2);
        let mut field =
            json!({"name": format!("f{choice}{path}"), "type": self.schema(plan, path)});
        match self.noise.usize(..3) {
            0 => field["default"] = Value::Null,
            1 => field["aliases"] = json!([format!("f{}{path}", 1 - choice)]),
            _ => {}
        }
        field
    }
}

#[test]
#[ignore = "full"]
fn avros_own_checker_agrees_on_generated_pairs() {
    let mut checker = avro_checker();
    let count = 1000 * std::env::var("OTTLA_TEST_SEEDS").map_or(1, |it| it.parse().unwrap());
    let mut seeds = Rng::with_seed(1);
    let pairs = (0..count).map(|_| {
        let plan = seeds.fork();
        [(); 2]
            .map(|()| Generator { noise: seeds.fork(), defined: vec![] }.schema(plan.clone(), ""))
    });
    let (pairs, file) = (Vec::from_iter(pairs), tempfile::NamedTempFile::new().unwrap());
    let lines = pairs.iter().map(|[reader, writer]| format!("{reader}\t{writer}\n"));
    std::fs::write(&file, lines.collect::<String>()).unwrap();
    let verdicts: Vec<_> =
        run(checker.arg(file.path())).unwrap().lines().map(|it| it == "COMPATIBLE").collect();
    let accepted = verdicts.iter().filter(|it| **it).count();
    assert!(
        verdicts.len() == count && (count / 5..count * 4 / 5).contains(&accepted),
        "{accepted}"
    );
    for ([reader, writer], verdict) in pairs.iter().zip(verdicts) {
        assert_eq!(reads(Format::Avro, reader, writer), Ok(verdict), "\n{reader}\n{writer}");
    }
}

#[test]
#[ignore = "full"]
fn apicurios_verdicts_differ_only_where_it_compares_structure() {
    let directory = std::env::var("OTTLA_TEST_SCHEMA_PAIRS")
        .expect("set OTTLA_TEST_SCHEMA_PAIRS to Apicurio's files, as CONTRIBUTING.md describes");
    let mut differing = Vec::new();
    for (format, name) in [(Format::Avro, "avro"), (Format::Json, "json-schema")] {
        let text = std::fs::read(Path::new(&directory).join(format!("apicurio-{name}-pairs.json")));
        for pair in
            serde_json::from_slice::<Value>(&text.unwrap()).unwrap()["tests"].as_array().unwrap()
        {
            let (old, new, kind) = (&pair["original"], &pair["updated"], &pair["compatibility"]);
            for (reader, writer, expected) in
                [(new, old, kind != "none"), (old, new, kind == "both")]
            {
                let found = reads(format, reader, writer);
                differing
                    .extend((found != Ok(expected)).then(|| format!("{} {found:?}", pair["id"])));
            }
        }
    }
    // Both schemas of "pattern 2" accept every string: their patterns match the empty one anywhere.
    let known =
        ["String: pattern 2", "Const", "Complex: anyOf 1", "Complex: oneOf", "Conditional: if"];
    let is_known = |it: &String| known.iter().any(|name| it.contains(name));
    assert!(differing.len() == 10 && differing.iter().all(is_known), "{differing:#?}");
}
