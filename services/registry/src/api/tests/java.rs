//! The requests of Java's serializers, and of those that share schemas with them.

use ottla_schema::Framed;

use super::*;

const MAP: &str = "map<string, string> tags = 1;";
const SPELLED_MAP: &str = "repeated .Event.TagsEntry tags = 1;
    message TagsEntry { option map_entry = true; string key = 1; string value = 2; }";

fn event(map: &str) -> Value {
    let text =
        format!("syntax = 'proto3'; message Event {{ {map} message A {{}} message B {{}} }}");
    json!({"schemaType": "PROTOBUF", "schema": text})
}

fn descriptor(map: &str) -> Value {
    let schema = ottla_schema::Schema::parse(serde_json::from_value(event(map)).unwrap(), &[]);
    json!({"schemaType": "PROTOBUF", "schema": schema.unwrap().serialized()})
}

/// The message that has the indexes [0, 1] in the first version of a subject.
fn second_nested(log: &Log, subject: &str) -> String {
    let schema = log.state.parsed(log.state.version(subject, 1).unwrap()).unwrap();
    schema.record_name(&Framed::parse(&[0, 0, 0, 0, 1, 4, 0, 2], None).unwrap()).unwrap()
}

#[test]
fn spellings_share_an_id_only_if_their_message_indexes_agree() {
    let mut log = Log::default();
    let normalizing = REGISTER.of("normal").with("normalize", true).body(event(SPELLED_MAP));
    assert_eq!(log.call(normalizing)["id"], 1);
    assert_eq!(log.register("file", event(MAP)), 1);
    assert_eq!(log.call(LOOKUP.of("file").body(event(SPELLED_MAP)))["id"], 2);
    assert_eq!(log.register("plain", event(SPELLED_MAP)), 2);
    assert_eq!(
        [second_nested(&log, "normal"), second_nested(&log, "plain")],
        ["Event.B", "Event.A"]
    );

    let mut descriptor = log.call(BY_ID.call().with("id", 2).with("format", "serialized"));
    descriptor["id"].take();
    let from_java = REGISTER.of("java").with("normalize", true).with(FROM_JAVA, true);
    assert_eq!(log.call(from_java.body(descriptor.clone()))["id"], 1);
    let mut other = Log::default();
    other.call(REGISTER.of("python").with("normalize", true).body(descriptor));
    assert_eq!(second_nested(&other, "python"), "Event.A");
    assert_eq!(other.register("python", event(SPELLED_MAP)), 1);
}

#[test]
fn stored_ids_keep_the_message_indexes_of_the_registry_that_gave_them() {
    let mut log = Log::default();
    let mut value = event(MAP);
    value["id"] = 1.into();
    log.store("foreign", value.clone());
    value["id"] = 2.into();
    value["deleted"] = false.into();
    log.store("legacy", value);
    for (subject, expected) in [("foreign", "Event.B"), ("legacy", "Event.A")] {
        assert_eq!(second_nested(&log, subject), expected);
        log.call(DELETE_VERSION.of(subject).with("version", 1));
        assert_eq!(second_nested(&log, subject), expected);
    }
}

#[test]
fn a_schema_is_found_with_its_references_inlined() {
    let mut log = Log::default();
    log.register("unit", unit());
    log.register("user", user_of("unit"));
    let inlined = avro(json!([{"type": "enum", "name": "Unit", "symbols": ["KM"]}]));
    assert_eq!(log.call(LOOKUP.of("user").body(inlined.clone()))["id"], 2);
    assert_eq!([log.register("user", inlined.clone()), log.register("other", inlined)], [2, 3]);
}

#[test]
fn a_new_version_may_keep_a_violation_but_not_add_one() {
    let row = |default: Value| {
        let fields = json!([
            {"name": "a", "type": "int", "default": "none"},
            {"name": "b", "type": "int", "default": default},
        ]);
        avro(json!({"type": "record", "name": "shop-db.Row", "fields": fields}))
    };
    let mut log = Log::default();
    assert_eq!(log.register("a", row(json!(1))), 42201);
    log.call(SET_GLOBAL_LEVEL.call().body(json!({"validateNewSchemas": false})));
    assert_eq!(log.register("a", row(json!(1))), 1);
    log.call(RESET_GLOBAL_LEVEL.call());
    assert_eq!(log.register("a", row(json!(2))), 2);
    assert_eq!(log.register("a", row(json!("none"))), 42201);
}

#[test]
fn go_and_kafkajs_get_the_maps_of_a_descriptor_as_map_fields() {
    let mut log = Log::default();
    log.register("python", descriptor(SPELLED_MAP));
    for client in [FROM_GO, FROM_KAFKAJS] {
        let response = log.call(BY_ID.call().with("id", 1).with(client, true));
        let (before, after) = response["schema"].as_str().unwrap().split_once("map<").unwrap();
        assert!(!before.contains("message A") && !after.contains("map_entry"), "{response}");
    }
}

#[test]
fn go_counts_an_earlier_map_and_javascript_does_not() {
    let mut log = Log::default();
    let from_go = |call: Call| call.with(FROM_GO, true).body(event(&format!(" {MAP}")));
    log.call(from_go(REGISTER.of("go")));
    assert_eq!(second_nested(&log, "go"), "Event.A");
    log.call(REGISTER.of("js").with(FROM_JAVASCRIPT, true).body(descriptor(SPELLED_MAP)));
    assert_eq!(second_nested(&log, "js"), "Event.B");

    let mut log = Log::default();
    log.register("map-first", event(MAP));
    assert_eq!(log.call(from_go(LOOKUP.of("map-first")))["id"], 2);
    assert_eq!(log.call(from_go(REGISTER.of("map-first")))["id"], 2);

    let mut log = Log::default();
    let text =
        format!("syntax = 'proto3'; message Event {{ message A {{}} message B {{}} {MAP} }}");
    log.register("map-last", json!({"schemaType": "PROTOBUF", "schema": text}));
    assert_eq!(log.call(from_go(REGISTER.of("map-last")))["id"], 1);
}

#[test]
fn declaring_nested_messages_first_is_a_new_version_that_all_serializers_find() {
    let mut log = Log::default();
    log.register("a", event(MAP));
    let text =
        format!("syntax = 'proto3'; message Event {{ message A {{}} message B {{}} {MAP} }}");
    assert_eq!(log.register("a", json!({"schemaType": "PROTOBUF", "schema": text})), 2);
    let from_go = LOOKUP.of("a").with(FROM_GO, true).body(event(&format!(" {MAP}")));
    assert_eq!(log.call(from_go)["id"], 2);
}

#[test]
fn an_import_keeps_the_message_indexes_of_its_source() {
    for (served, expected) in [
        (descriptor(SPELLED_MAP), "Event.A"),
        (descriptor(MAP), "Event.B"),
        (event(MAP), "Event.B"),
    ] {
        let mut log = Log::default();
        log.call(SET_GLOBAL_MODE.call().body(json!({"mode": "IMPORT"})));
        let mut body = event(MAP);
        body["id"] = 7.into();
        body[DESCRIPTOR] = served["schema"].clone();
        assert_eq!(log.register("a", body), 7);
        assert_eq!(second_nested(&log, "a"), expected);
    }
}

#[test]
fn the_sorted_records_of_karapace_have_javas_message_indexes() {
    let mut value = event(MAP);
    value["id"] = 1.into();
    value["deleted"] = false.into();
    for (key, separator) in [
        (r#"{"subject":"a","version":1,"magic":1,"keytype":"SCHEMA"}"#, ":"),
        (r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#, ": "),
    ] {
        let mut log = Log::default();
        let value = Some(value.to_string().replace(':', separator));
        log.append(Record { key: key.into(), value });
        assert_eq!(second_nested(&log, "a"), "Event.B");
    }
}

#[test]
fn a_serializer_with_other_indexes_gets_an_id_but_no_live_version() {
    for call in [
        LOOKUP.of("a").body(descriptor(SPELLED_MAP)),
        LOOKUP.of("a").body(event(SPELLED_MAP)),
        LOOKUP.of("a").with(FROM_GO, true).body(event(&format!(" {MAP}"))),
    ] {
        let mut log = Log::default();
        log.register("a", event(MAP));
        for _ in 0..2 {
            let found = log.call(call.clone());
            assert_eq!(json!([found["id"], found["version"]]), json!([2, 1]), "{call:?}");
        }
        assert_eq!(log.records.len(), 2);
        assert_eq!(log.call(VERSIONS.of("a")), json!([1]));
        let variant = log.state.version("a", 2).unwrap().clone();
        let record = Framed::parse(&[0, 0, 0, 0, 2, 4, 0, 2], None).unwrap();
        assert_eq!(log.state.parsed(&variant).unwrap().record_name(&record).unwrap(), "Event.A");
        assert!(log.state.is_in_use(&variant));
        log.call(DELETE_VERSION.of("a").with("version", 1));
        assert!(!log.state.is_in_use(&variant));
    }
}

#[test]
fn a_serializer_of_an_older_version_registers_without_replacing_the_latest() {
    let mut log = Log::default();
    log.register("a", event(MAP));
    log.register("a", event(&format!("{MAP} message New {{}}")));
    for _ in 0..2 {
        let found = log.call(REGISTER.of("a").body(descriptor(SPELLED_MAP)));
        assert_eq!(json!([found["id"], found["version"]]), json!([3, 1]));
    }
    assert_eq!((log.call(VERSIONS.of("a")), log.records.len()), (json!([1, 2]), 3));
}

#[test]
fn a_read_only_registry_serves_variants_but_adds_none() {
    let mut log = Log::default();
    log.register("a", event(MAP));
    let lookup = LOOKUP.of("a").body(descriptor(SPELLED_MAP));
    assert_eq!(log.call(lookup.clone().with(ON_READ_ONLY_NODE, true)), 40403);
    for (mode, id) in [("READONLY", None), ("READWRITE", Some(2)), ("READONLY", Some(2))] {
        log.call(SET_GLOBAL_MODE.call().body(json!({"mode": mode})));
        assert_eq!(log.call(lookup.clone())["id"].as_i64(), id);
    }
}

#[test]
fn the_audit_names_a_subject_until_its_nested_messages_come_first() {
    let mut log = Log::default();
    log.register("file", event(MAP));
    log.register("python", descriptor(SPELLED_MAP));
    log.register("cured", event(MAP));
    let text =
        format!("syntax = 'proto3'; message Event {{ message A {{}} message B {{}} {MAP} }}");
    log.register("cured", json!({"schemaType": "PROTOBUF", "schema": text}));
    let mut audit = crate::Audit::default();
    for (record, offset) in log.records.iter().zip(0..) {
        audit.add(offset, &record.key, record.value.as_ref().unwrap().as_bytes());
    }
    assert_eq!(Vec::from_iter(audit.with_ambiguous_indexes()), ["file", "python"]);
}
