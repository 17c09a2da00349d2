//! Runs each transform on a JSON object and on the same data as a struct.

use ottla_registry::Part;
use serde_json::{Value as Json, json};

use super::*;
use crate::Value;
use crate::convert::Converter;
use crate::data::parse;

/// Builds one transform from its class and `key=value` settings, separated by semicolons.
fn chain(settings: &str) -> Result<Chain, Problem> {
    let settings = format!("type={settings}");
    let pairs = settings.split(';').map(|it| it.split_once('=').unwrap());
    let fixed = [("transforms", "t"), ("predicates.gone.type", "RecordIsTombstone")];
    let pairs = pairs.map(|(key, value)| (format!("transforms.t.{key}"), value));
    Chain::new(&Config::new(&[], pairs.chain(fixed.map(|(key, it)| (key.to_owned(), it)))))
}

fn show(record: &Record) -> String {
    let mut out = record.topic.as_bytes().to_vec();
    for data in
        [&record.key, &record.value].into_iter().chain(record.headers.iter().map(|it| &it.1))
    {
        out.push(b' ');
        data.view().write_json(&mut out);
    }
    String::from_utf8(out).unwrap().replace('"', "'")
}

/// The results without and with a schema, as topic, key, value and header values.
fn results(settings: &str, json: &str) -> [String; 2] {
    let plain = Data::from(parse::value(&json.replace('\'', "\"").into(), None).unwrap());
    let mut chain = chain(settings).unwrap();
    [plain, typed(json)].map(|value| {
        let mut first = Record { timestamp: Some(86_400_000), ..Record::new("db.t", value) };
        let mut second = first.clone();
        let is_kept = chain.apply(&mut first, Some(5)).unwrap();
        chain.apply(&mut second, Some(5)).unwrap();
        let schemas = first.value.schema.as_ref().zip(second.value.schema.as_ref());
        assert!(schemas.is_none_or(|(a, b)| a.is_same(b)), "{settings} builds a schema per record");
        if is_kept { show(&first) } else { "dropped".to_owned() }
    })
}

fn check(settings: &str, json: &str, expected: &str) {
    assert_eq!(results(settings, json), [expected; 2], "{settings}");
}

#[test]
fn fields_are_added_removed_and_moved() {
    let row = "{'a':1,'b':{'c.d':2}}";
    let insert = "InsertField$Value;offset.field=o!;static.field=b;static.value=x";
    check(insert, row, "db.t null {'a':1,'b':'x','o':5}");
    check(insert, "null", "db.t null null");
    check("ReplaceField$Value;blacklist=b;renames=a:z", row, "db.t null {'z':1}");
    check("ExtractField$Value;field=b.`c.d`;field.syntax.version=v2", row, "db.t null 2");
    check("ExtractField$Key;field=a", "1", "db.t null 1");
    check("ValueToKey;fields=a", row, &format!("db.t {{'a':1}} {row}"));
}

#[test]
fn records_are_routed_and_filtered() {
    check(r"RegexRouter;regex=(\w+)\.(.*);replacement=$2_of_$1", "1", "t_of_db null 1");
    check("RegexRouter;regex=db;replacement=x", "1", "db.t null 1");
    check("TimestampRouter", "1", "db.t-19700102 null 1");
    check("Filter;predicate=gone", "null", "dropped");
    check("Filter;predicate=gone;negate=true", "null", "db.t null null");
}

#[test]
fn times_are_converted() {
    let to = |rest| format!("TimestampConverter$Value;target.type={rest}");
    let iso = to("string;format=yyyy-MM-dd'T'HH:mm:ss.SSSXXX;unix.precision=microseconds");
    check(&iso, "1500000", "db.t null '1970-01-01T00:00:01.500Z'");
    let nginx = to("unix;field=t;format=[dd/MMM/yyyy:HH:mm:ss Z];unix.precision=seconds");
    check(&nginx, "{'t':'[01/Jan/1970:00:00:01 -0130]'}", "db.t null {'t':5401}");
    let dates = results(&to("Date;field=t"), "{'t':-1}");
    assert_eq!(dates, ["db.t null {'t':'1969-12-31'}", "db.t null {'t':-1}"]);
}

#[test]
fn a_number_in_an_unlikely_unit_needs_a_stated_one() {
    let convert = |more: &str, data: Data| {
        let settings = format!("TimestampConverter$Value;target.type=Timestamp{more}");
        let mut record = Record::new("t", data);
        chain(&settings).unwrap().apply(&mut record, None).map(|_| record.value.value)
    };
    let seconds = 1_798_911_471_i64;
    for number in [seconds, seconds * 1_000_000] {
        let error = convert("", Value::Int(number).into()).unwrap_err();
        assert!(error.to_string().contains("unix.precision"), "{error}");
    }
    let stated = convert(";unix.precision=milliseconds", Value::Int(seconds).into());
    assert_eq!(stated, Ok(Value::Int(seconds)));
    let micros = crate::Schema::new(crate::Type::Int64).named("io.debezium.time.MicroTimestamp");
    let typed = convert("", Data::new(micros, Value::Int(seconds * 1_000_000)));
    assert_eq!(typed, Ok(Value::Int(seconds * 1000)));
}

#[test]
fn change_events_become_rows() {
    let event =
        |op| format!("{{'before':{{'a':1}},'after':{{'a':2}},'source':{{'lsn':9}},'op':'{op}'}}");
    let plain = "ExtractNewRecordState";
    check(plain, &event("u"), "db.t null {'a':2}");
    check(plain, &event("d"), "db.t null null");
    check(plain, &event("t"), "dropped");
    check(plain, "{'ts_ms':1}", "db.t null {'ts_ms':1}");
    let old = format!("{plain};drop.tombstones=false");
    check(&old, &event("d"), "dropped");
    check(&old, "null", "db.t null null");
    let rewrite = format!("{plain};delete.handling.mode=rewrite;add.fields=lsn:at;add.headers=op");
    check(&rewrite, &event("d"), "db.t null {'a':1,'__deleted':'true','__at':9} 'd'");
}

#[test]
fn outbox_rows_become_events() {
    let row = r"{'id':7,'aggregatetype':'Order','aggregateid':'k','payload':'{\'n\':1}'}";
    let event = |op| format!("{{'after':{row},'source':{{}},'op':'{op}'}}");
    let expanded = "EventRouter;table.expand.json.payload=true";
    check(expanded, &event("c"), "outbox.event.Order 'k' {'n':1} 7");
    check(expanded, &event("d"), "dropped");
    let placed = format!("{expanded};table.fields.additional.placement=id:envelope:e");
    check(&placed, &event("c"), "outbox.event.Order 'k' {'payload':{'n':1},'e':7} 7");
}

fn typed(json: &str) -> Data {
    let plain = Data::from(parse::value(&json.replace('\'', "\"").into(), None).unwrap());
    let schema = outbox::infer(&plain.value).unwrap();
    Data::new(schema.clone(), parse::conform(plain.view(), &schema).unwrap())
}

#[test]
fn fields_are_cast_masked_and_nested() {
    let row = "{'a':1,'b':{'c':'2'}}";
    check("Cast$Value;spec=a:string", row, "db.t null {'a':'1','b':{'c':'2'}}");
    check("Cast$Value;spec=float32", "'0.1'", "db.t null 0.1");
    check("MaskField$Value;fields=a;replacement=9", row, "db.t null {'a':9,'b':{'c':'2'}}");
    check("Flatten$Value;delimiter=_;surplus=1", row, "db.t null {'a':1,'b_c':'2'}");
    check("HoistField$Value;field=line", "'x'", "db.t null {'line':'x'}");
    check("HoistField$Value;field=line", "null", "db.t null null");
    check("HeaderFrom$Value;fields=a;headers=h;operation=move", row, "db.t null {'b':{'c':'2'}} 1");
}

#[test]
fn a_transform_that_would_lose_data_rejects_the_record() {
    for settings in ["Cast$Value;spec=a_b:int8", "Flatten$Value;delimiter=_"] {
        let mut record = Record::new("t", typed("{'a_b':300,'a':{'b':1}}"));
        let error = chain(settings).unwrap().apply(&mut record, None).unwrap_err();
        assert!(error.to_string().contains("a_b"), "{error}");
    }
}

#[test]
fn a_mask_that_fails_leaves_nothing_for_the_dead_letter() {
    let mut record = Record::new("t", typed("{'pin':1234,'name':'Ann'}"));
    let mut chain = chain("MaskField$Value;fields=pin,name;replacement=*").unwrap();
    assert!(chain.apply(&mut record, None).is_err());
    assert_eq!(show(&record), "t null {'pin':null,'name':'*'}");
}

#[test]
fn shards_share_a_topic_and_keep_their_keys_apart() {
    let topics = r"ByLogicalTableRouter;topic.regex=(.*)_\d;topic.replacement=$1";
    let keys = r"key.field.name=shard;key.field.regex=.*_(\d);key.field.replacement=$1";
    let mut chain = chain(&format!("{topics};{keys}")).unwrap();
    let mut route = |topic: &str, value: &str| {
        let mut record = Record::new(topic, typed(value)).with_key(typed("{'id':7}"));
        assert!(chain.apply(&mut record, None).unwrap());
        record
    };
    assert_eq!(show(&route("db.t_1", "null")), "db.t {'id':7,'shard':'1'} null");
    assert_eq!(show(&route("db.u", "null")), "db.u {'id':7} null");
    let event = route("db.t_2", "{'after':{'id':7},'source':{},'op':'c'}");
    let parts = [event.key.view(), event.value.view(), event.value.view().field("after").unwrap()];
    let names = parts.map(|it| it.schema.unwrap().name().unwrap());
    assert_eq!(names, ["db.t.Key", "db.t.Envelope", "db.t.Value"]);
}

#[test]
fn a_setting_that_cannot_be_honoured_is_named() {
    for (settings, key) in [
        ("Unknown", "transforms.t.type"),
        ("ReplaceField$Value;exlude=a", "transforms.t.exlude"),
        ("ReplaceField$Value;renames=a:b;exlude=a", "transforms.t.exlude"),
        ("ReplaceField$Value;fields=a", "transforms.t.fields"),
        ("Cast$Value;spec=int8,a:int8", "transforms.t.spec"),
        ("HeaderFrom$Key;fields=a,b;headers=a;operation=copy", "transforms.t.headers"),
        ("RegexRouter;regex=a;replacement=$1", "transforms.t.replacement"),
        ("TimestampRouter;timestamp.format=G", "transforms.t.timestamp.format"),
        ("Filter;predicate=other", "predicates.other.type"),
    ] {
        assert_eq!(chain(settings).err().unwrap().key, key);
    }
}

/// The value with its schema, then the headers, as `RecordTransforms.java` prints them.
async fn recorded_form(settings: &str, input: &str) -> Json {
    let mut converter = Converter::new(&Config::default(), Part::Value, None).unwrap();
    let value = converter.decode(Some(&input.to_owned().into()), &[]).await.unwrap();
    let mut record = Record::new("t", value).with_header("h", "1");
    if chain(settings).unwrap().apply(&mut record, Some(5)).is_err() {
        return json!("error");
    }
    let mut text = Vec::new();
    converter.encode(&record.topic, &record.value, &mut text).unwrap();
    let mut parts: Vec<Json> = vec![serde_json::from_slice(&text).unwrap()];
    for (name, data) in &record.headers {
        let value = data.view().to_plain().map(|it| String::from_utf8(it).unwrap());
        parts.extend([json!(name.to_string()), json!(value)]);
    }
    Json::Array(parts)
}

#[tokio::test]
async fn values_schemas_and_headers_equal_those_of_kafkas_transforms() {
    let mut differences = Vec::new();
    for line in include_str!("../../fixtures/transforms.tsv").lines() {
        let columns = Vec::from_iter(line.split('\t'));
        let ours = recorded_form(columns[0], columns[1]).await;
        let kafkas: Json = columns[2].parse().unwrap();
        if ours != kafkas {
            differences.push(format!("{}\n   ours: {ours}\n  Kafka: {kafkas}", columns[0]));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
