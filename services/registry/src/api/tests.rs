//! Tests of the endpoints on a log in memory. After each call, a compacted copy of the log must
//! give the same state.

mod ids;
mod java;
mod options;

use ottla_metadata::acl::Resource;

use super::*;
use crate::Operation;

#[derive(Default)]
struct Log {
    state: State,
    records: Vec<Record>,
}

fn apply(state: &mut State, offset: usize, Record { key, value }: &Record) {
    _ = state.apply(offset as i64, key, value.as_deref().unwrap_or_default().as_bytes());
}

impl Log {
    fn append(&mut self, record: Record) {
        apply(&mut self.state, self.records.len(), &record);
        self.records.push(record);
    }

    fn compacted(&self) -> State {
        let mut state = State::default();
        for (offset, record) in self.records.iter().enumerate() {
            if record.value.is_some()
                && self.records[offset + 1..].iter().all(|it| it.key != record.key)
            {
                apply(&mut state, offset, record);
            }
        }
        state
    }

    /// The response, or the error code.
    fn call(&mut self, call: Call) -> Value {
        let (response, records) =
            call.decide(&self.state, None).unwrap_or_else(|it| (it.code.into(), vec![]));
        records.into_iter().for_each(|record| self.append(record));
        let all = SCHEMAS.call().with("deleted", true);
        let contents = |state: &State| (all.decide(state, None).unwrap().0, state.highest_id(""));
        assert_eq!(contents(&self.compacted()), contents(&self.state));
        response
    }

    /// The id, or the error code.
    fn register(&mut self, subject: &str, body: Value) -> Value {
        let response = self.call(REGISTER.of(subject).body(body));
        response.get("id").unwrap_or(&response).clone()
    }

    /// Appends the first version of a subject, as another writer of the topic would.
    fn store(&mut self, subject: &str, value: Value) {
        let key = crate::record::key(crate::record::KeyType::Schema, subject, Some(1));
        self.append(Record::new(key, &value));
    }

    fn erase(&mut self, subject: &str) -> Value {
        self.call(DELETE_SUBJECT.of(subject));
        self.call(DELETE_SUBJECT.of(subject).with("permanent", "True"))
    }
}

fn avro(schema: impl Into<Value>) -> Value {
    json!({"schema": schema.into().to_string(), "schemaType": null, "references": null})
}

fn unit() -> Value {
    avro(json!({"type": "enum", "name": "Unit", "symbols": ["KM"]}))
}

fn user_of(subject: &str) -> Value {
    let references = json!([{"name": "Unit", "subject": subject, "version": -1}]);
    json!({"schema": r#"["Unit"]"#, "references": references})
}

#[test]
fn equal_schemas_share_an_id_that_no_other_ever_gets() {
    let mut log = Log::default();
    assert_eq!(log.register("a", avro("int")), 1);
    assert_eq!(log.records[0].key, br#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#);
    assert_eq!(log.register("b", avro(json!({"type": "int"}))), 1);
    assert_eq!(log.register(":.other:a", avro("string")), 1);
    assert_eq!(log.register("a", avro("long")), 2);
    assert_eq!(log.register(":.:a", avro("int")), 1);
    assert_eq!(log.call(CONTEXTS.call()), json!([".", ".other"]));
    assert_eq!(log.call(BY_ID.of(":.other:").with("id", 1))["schema"], "\"string\"");
    assert_eq!(log.erase("a"), json!([1, 2]));
    assert_eq!(log.call(BY_ID.call().with("id", 2)), 40403);
    assert_eq!(log.call(BY_ID.call().with("id", 1))["schema"], "\"int\"");
    assert_eq!(log.register("a", avro("bytes")), 3);
}

#[test]
fn each_level_checks_its_directions_and_versions() {
    let candidates = [json!("double"), json!("int"), json!(["long"]), json!(["long", "string"])];
    for (level, expected) in [
        ("NONE", [true, true, true, true]),
        ("BACKWARD", [true, false, true, true]),
        ("FORWARD", [false, true, true, false]),
        ("FULL", [false, false, true, false]),
        ("BACKWARD_TRANSITIVE", [false, false, false, true]),
        ("FORWARD_TRANSITIVE", [false, true, false, false]),
        ("FULL_TRANSITIVE", [false, false, false, false]),
    ] {
        for (candidate, is_accepted) in candidates.iter().cloned().map(avro).zip(expected) {
            let mut log = Log::default();
            log.call(SET_GLOBAL_LEVEL.call().body(json!({"compatibility": "none"})));
            log.register("a", avro(json!(["int", "string"])));
            log.register("a", avro("long"));
            log.call(SET_LEVEL.of("a").body(json!({"compatibility": level})));
            assert_eq!(
                log.call(TEST.of("a").body(candidate.clone()))["is_compatible"],
                is_accepted
            );
            assert_eq!(
                log.register("a", candidate),
                if is_accepted { 3 } else { 40901 },
                "{level}"
            );
        }
    }
}

#[test]
fn deletion_has_two_steps_and_spares_what_is_referenced() {
    let mut log = Log::default();
    assert_eq!(log.register("user", user_of("unit")), 42201);
    log.register("unit", unit());
    assert_eq!(log.register("user", user_of("unit")), 2);
    let delete = |subject, permanent| {
        DELETE_VERSION.of(subject).with("version", 1).with("permanent", permanent)
    };
    for (subject, permanent, expected) in [
        ("unit", false, 42206),
        ("user", true, 40407),
        ("user", false, 1),
        ("user", false, 40406),
        ("unit", false, 1),
        ("unit", true, 42206),
        ("user", true, 1),
        ("unit", true, 1),
        ("unit", true, 40401),
    ] {
        assert_eq!(log.call(delete(subject, permanent)), expected);
    }
}

#[test]
fn a_subject_keeps_its_level_until_it_is_erased() {
    for deletion in [DELETE_SUBJECT.of("a"), DELETE_VERSION.of("a").with("version", 1)] {
        let mut log = Log::default();
        log.call(SET_LEVEL.of("a").body(json!({"compatibility": "FULL"})));
        log.register("a", avro("int"));
        log.call(deletion);
        assert_eq!([log.register("a", avro("int")), log.register("a", avro("long"))], [1, 40901]);
        log.erase("a");
        assert_eq!(log.call(LEVEL.of("a")), 40408);
    }
}

#[test]
fn an_import_keeps_ids_and_overwrites_nothing() {
    let mut log = Log::default();
    let exact =
        |kind, id, version| json!({"schema": avro(kind)["schema"], "id": id, "version": version});
    let mode = |mode| SET_GLOBAL_MODE.call().body(json!({"mode": mode}));
    log.register("a", avro("int"));
    assert_eq!(log.register("a", exact("string", 70, 5)), 42205);
    assert_eq!(log.call(mode("IMPORT")), 42205);
    log.call(mode("IMPORT").with("force", true));
    assert_eq!(log.register("a", exact("string", 1, 5)), 42205);
    assert_eq!(log.register("a", exact("string", 70, 1)), 42207);
    assert_eq!(log.register("a", exact("string", 70, 5)), 70);
    log.call(mode("READONLY"));
    assert_eq!([log.register("a", avro("string")), log.register("a", avro("bytes"))], [70, 42205]);
    assert_eq!(log.call(DELETE_SUBJECT.of("a")), 42205);
    log.call(RESET_GLOBAL_MODE.call());
    assert_eq!(log.register("a", avro("bytes")), 71);
    assert_eq!(log.call(VERSIONS.of("a")), json!([1, 5, 6]));
}

#[test]
fn foreign_records_keep_their_meaning_and_their_fields() {
    let mut log = Log::default();
    for (seq, text) in [(0, "unparsable"), (0, "lost the race")] {
        let key =
            json!({"keytype": "SCHEMA", "subject": "a", "version": 1, "seq": seq, "node": text});
        log.append(Record::new(key.to_string().into(), &json!({"id": 9, "schema": text, "x": 1})));
    }
    log.append(Record::new(b"not JSON".into(), &json!(1)));
    assert_eq!(log.call(TEXT_BY_ID.call().with("id", 9)), "unparsable");
    assert_eq!(log.register("a", json!({"schema": "unparsable"})), 9);
    assert_eq!(log.register("a", avro("int")), 40901);
    log.call(DELETE_VERSION.of("a").with("version", "latest"));
    assert!(log.records[3].value.as_ref().unwrap().contains(r#""x":1"#));
    assert_eq!(log.erase("a"), json!([1]));
}

#[test]
fn bad_input_is_refused_and_writes_nothing() {
    let mut log = Log::default();
    assert_eq!(log.register("a", json!([])), 42201);
    assert_eq!(log.register("a", json!({"schema": "{", "schemaType": "XML"})), 42201);
    assert_eq!(log.register("a", avro("x".repeat(1 << 20))), 42209);
    assert_eq!(log.register("a\n", avro("int")), 42208);
    assert_eq!(log.call(VERSION.of("a").with("version", 0)), 42202);
    assert_eq!(log.call(SET_LEVEL.of("a").body(json!({"compatibility": "SOME"}))), 42203);
    assert_eq!(log.call(SET_LEVEL.of("a").body(json!({"defaultRuleSet": {}}))), 42205);
    assert!(log.records.is_empty());
}

/// Has every right on one topic.
struct Owner(&'static str);

impl Rights for Owner {
    fn allows(&self, _: Operation, resource: Resource<'_>) -> bool {
        resource == Resource::topic(self.0)
    }
}

#[test]
fn without_the_right_every_endpoint_answers_as_an_empty_registry_does() {
    let mut log = Log::default();
    log.register("secret-value", unit());
    for endpoint in ENDPOINTS {
        let call = endpoint.of("secret-value").with("id", 1).with("version", 1).body(unit());
        let answer = |state| {
            call.decide(state, Some(&Owner("own"))).map(|(it, records)| (it, records.len()))
        };
        let empty = State::default();
        assert_eq!(answer(&log.state), answer(&empty), "{}", endpoint.path);
        assert_eq!(answer(&log.state).is_ok(), endpoint.need == Need::Filter);
    }
    let code = |log: &Log, call: Call| {
        call.decide(&log.state, Some(&Owner("own"))).err().map(|it| it.code)
    };
    assert_eq!(code(&log, REGISTER.of("own-key").body(user_of("secret-value"))), Some(40301));
    assert_eq!(code(&log, SET_MODE.of("own-key").body(json!({"mode": "IMPORT"}))), Some(40301));
    log.register("own-key", user_of("secret-value"));
    assert_eq!(code(&log, VERSION.of("secret-value").with("version", 1)), None);
    log.register(
        "secret-value",
        avro(json!(["null", {"type": "enum", "name": "Unit", "symbols": ["KM"]}])),
    );
    let unreferenced = log.call(VERSION.of("secret-value").with("version", 2));
    for endpoint in [&LOOKUP, &REGISTER] {
        let with = |body: Value| code(&log, endpoint.of("secret-value").body(body));
        assert_eq!(with(unit()), None);
        assert_eq!([with(unreferenced.clone()), with(avro("int"))], [Some(40301); 2]);
    }
}
