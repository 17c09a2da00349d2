//! Inputs at the limits on nesting, on the 2 MiB of stack that a thread has by default.

use super::*;

#[test]
fn the_longest_chain_of_imports_fits_the_stack() {
    let chain = |format, last: &str, link: fn(usize) -> String| {
        let texts = (1..500).map(link).chain([last.to_owned()]);
        let imports: Vec<_> =
            texts.zip(1..).map(|(text, at)| Import { name: format!("f{at}"), text }).collect();
        Schema::parse(Definition::new(format, link(0)), &imports)
    };
    chain(Protobuf, "message M {}", |at| format!("import public 'f{}';", at + 1)).unwrap();
    chain(Json, "{}", |at| json!({"items": {"$ref": format!("f{}", at + 1)}}).to_string()).unwrap();
    let avro = chain(Avro, "\"int\"", |at| {
        let field = json!({"name": "a", "type": format!("f{}", at + 1)});
        json!({"type": "record", "name": format!("f{at}"), "fields": [field]}).to_string()
    });
    assert!(avro.unwrap_err().to_string().contains("levels deep"));
}

#[test]
fn the_deepest_values_fit_the_stack() {
    for (schema, depth) in [
        (parse(Avro, record(json!([{"name": "a", "type": ["null", "R"]}]))), 126),
        (proto("message M { M a = 1; }"), 99),
        (parse(Json, json!({"properties": {"a": {"$ref": "#"}}})), 126),
    ] {
        let value = (0..depth).fold(json!({}), |inner, _| json!({"a": inner}));
        round_trip(&schema, &value, JsonStyle::Plain).unwrap();
    }
}

#[test]
fn comparing_a_long_chain_of_avro_records_fits_the_stack() {
    let chain = |prefix: &str| {
        let links = (0..300).map(|at: usize| {
            let field = json!({"name": "a", "type": format!("T{}", at.saturating_sub(1))});
            let link = json!({"type": "record", "name": format!("T{at}"), "fields": [field]});
            json!({"name": format!("{prefix}{at}"), "type": ["null", link], "default": null})
        });
        parse(Avro, record(links.chain([json!({"name": "last", "type": "T299"})]).collect()))
    };
    assert_problem(&chain("new"), &chain("old"), "nest too deeply");
}
