//! A setting or a parameter takes effect, or is refused by its name.

use super::*;

fn refusal(log: &Log, call: &Call) -> String {
    call.decide(&log.state, None).map(drop).expect_err("a refusal").message
}

fn object(properties: &Value, is_open: bool) -> Value {
    let item = json!({"type": "object", "properties": properties, "additionalProperties": is_open});
    let schema = json!({"properties": {"items": {"type": "array", "items": item}}});
    json!({"schemaType": "JSON", "schema": schema.to_string()})
}

#[test]
fn latest_erases_nothing_while_a_version_is_live() {
    let mut log = Log::default();
    for kind in ["int", "long"] {
        log.register("a", avro(kind));
    }
    let delete = DELETE_VERSION.of("a").with("version", "latest");
    let erase = delete.clone().with("permanent", true);
    let answers = [&delete, &erase, &delete, &erase].map(|call| log.call(call.clone()));
    assert_eq!(answers, [2, 40407, 1, 2]);
}

#[test]
fn what_would_have_no_effect_is_named() {
    let mut log = Log::default();
    for (name, value) in [
        ("compatibilityPolicy", json!("LOGICAL")),
        ("validateFields", json!(true)),
        ("normalize", json!("yes")),
        ("compatability", json!("FULL")),
    ] {
        let call = SET_LEVEL.of("a").body(json!({"compatibility": "NONE", name: value}));
        assert!(refusal(&log, &call).contains(name), "{name}");
    }
    assert!(refusal(&log, &SCHEMAS.call().with("ruleType", "CEL")).contains("ruleType"));
    let tags = json!({"schema": "\"int\"", "schemaTagsToAdd": [{}]});
    assert!(refusal(&log, &REGISTER.of("a").body(tags)).contains("schemaTagsToAdd"));
    let idle = json!({"compatibilityLevel": "FULL", "validateFields": false, "alias": null});
    assert_eq!(log.call(SET_LEVEL.of("a").body(idle)), json!({"compatibility": "FULL"}));
}

#[test]
fn the_lenient_policy_lets_properties_come_and_go_but_not_change() {
    let (text, number) = (json!({"type": "string"}), json!({"type": "integer"}));
    let old = json!({"id": text, "note": text});
    for is_open in [true, false] {
        for (new, expected) in [
            (json!({"id": text, "note": text, "size": number}), [false, true]),
            (json!({"id": text}), [false, true]),
            (json!({"id": number, "note": text, "size": number}), [false, false]),
        ] {
            let verdicts = ["STRICT", "lenient"].map(|policy| {
                let mut log = Log::default();
                log.call(SET_GLOBAL_LEVEL.call().body(json!({"compatibilityPolicy": policy})));
                log.call(SET_LEVEL.of("a").body(json!({"compatibility": "FULL"})));
                log.register("a", object(&old, is_open));
                log.register("a", object(&new, is_open)) == 2
            });
            assert_eq!(verdicts, expected, "{new}, open: {is_open}");
        }
    }
}

#[test]
fn metadata_alone_gives_the_latest_schema_a_new_version() {
    let mut log = Log::default();
    let body = json!({"metadata": {"properties": {"owner": "shop"}}});
    assert_eq!(log.register("user", body.clone()), 42201);
    log.register("unit", unit());
    log.register("user", user_of("unit"));
    assert_eq!(log.register("user", json!({})), 42201);
    assert_eq!([log.register("user", body.clone()), log.register("user", body.clone())], [3, 3]);
    let [old, new] = [1, 2].map(|it| log.call(VERSION.of("user").with("version", it)));
    assert_eq!([&new["schema"], &new["references"]], [&old["schema"], &old["references"]]);
    assert_eq!(new["metadata"], body["metadata"]);
}

/// May write schemas, but not change levels.
struct Producer;

impl Rights for Producer {
    fn allows(&self, operation: Operation, _: Resource<'_>) -> bool {
        operation == Operation::Write
    }
}

#[test]
fn force_skips_the_comparison_for_whoever_may_change_the_level() {
    let mut log = Log::default();
    log.register("a", avro("int"));
    let forced = REGISTER.of("a").with("force", true).body(avro("string"));
    assert_eq!(forced.decide(&log.state, Some(&Producer)).unwrap_err().code, 40301);
    assert_eq!(log.call(forced)["version"], 2);
}

#[test]
fn listings_and_the_reset_of_modes_follow_their_parameters() {
    let mut log = Log::default();
    let subjects = ["a", ":.eu:a", ":.eu:b", ":.us:a"];
    for subject in subjects {
        log.register(subject, avro("int"));
    }
    log.register("a", avro("long"));
    log.call(DELETE_VERSION.of("a").with("version", 2));
    let versions = VERSIONS.of("a").with("deleted", true).with("deletedAsNegative", true);
    assert_eq!(log.call(versions), json!([1, -2]));
    assert_eq!(log.call(CONTEXTS.call().with("contextPrefix", ".e")), json!([".eu"]));
    for subject in subjects {
        log.call(SET_MODE.of(subject).body(json!({"mode": "READONLY"})));
    }
    assert!(log.call(RESET_MODE.of(":.eu:").with("recursive", true)).is_object());
    assert_eq!(subjects.map(|it| log.call(MODE.of(it)) == 40409), [false, true, true, false]);
    log.call(RESET_GLOBAL_MODE.call().with("recursive", true));
    assert_eq!(subjects.map(|it| log.call(MODE.of(it)) == 40409), [true, true, true, false]);
}

#[test]
fn only_a_stored_subject_may_have_surrounding_spaces() {
    let mut log = Log::default();
    assert_eq!([" a", ":.eu:a "].map(|it| log.register(it, avro("int"))), [42208; 2]);
    assert_eq!(log.call(SET_LEVEL.of("a ").body(json!({"compatibility": "NONE"}))), 42208);
    log.store("a ", json!({"id": 1, "schema": "\"int\""}));
    assert_eq!(log.register("a ", avro("long")), 2);
}

#[test]
fn a_new_schema_is_compared_only_with_those_that_have_its_digest() {
    let mut log = Log::default();
    let fixed = |size: i32| avro(json!({"type": "fixed", "name": "F", "size": size}));
    for id in 1..=100 {
        log.store(&format!("s{id}"), json!({"id": id, "schema": fixed(id)["schema"]}));
    }
    log.erase("s7");
    for (size, expected) in [(50, 1), (7, 0), (101, 0)] {
        let definition = serde_json::from_value(fixed(size)).unwrap();
        let new = crate::state::Version::new("new", definition, serde_json::Map::new());
        let compared = std::cell::Cell::new(0);
        let found = log.state.find_same(&new, |_| {
            compared.set(compared.get() + 1);
            true
        });
        assert_eq!((compared.get(), found.is_some()), (expected, expected == 1));
    }
    assert_eq!([log.register("x", fixed(50)), log.register("y", fixed(7))], [50, 101]);
}
