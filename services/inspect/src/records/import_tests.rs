//! Tests that a file gives exactly its records, or an error with the line and the cause.

use std::sync::Arc;

use ottla_client::{ConsumerRecord, Header};
use ottla_registry::{Definition, Format, Framed, JsonStyle, Registry, Schema};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::TimestampType;

use super::super::{Decoder, Detail, Formats, WriterSchema, write_json_line};
use super::*;

/// A registry that no test asks.
fn registry() -> Registry {
    Registry::remote("http://127.0.0.1:0").unwrap()
}

fn records(import: &Import, file: &[u8]) -> Result<Vec<NewRecord>> {
    encoded(import, file, &mut Encoder::new(registry(), "t", None))
}

fn encoded(import: &Import, mut file: &[u8], encoder: &mut Encoder) -> Result<Vec<NewRecord>> {
    let mut found = Vec::new();
    import.read(&mut file, encoder, &mut |record| {
        found.push(record);
        Ok(())
    })?;
    Ok(found)
}

/// The records as `key=value`, each with its headers.
fn texts(import: &Import, file: impl AsRef<[u8]>) -> Vec<String> {
    let text = |it: Option<Bytes>| String::from_utf8(it.unwrap_or_default().into()).unwrap();
    let texts = records(import, file.as_ref()).unwrap().into_iter().map(|record| {
        let headers = record.headers.into_iter().map(|it| (Some(it.key), it.value));
        let pairs = [(record.key, record.value)].into_iter().chain(headers);
        pairs.map(|it| format!("{}={}", text(it.0), text(it.1))).collect::<Vec<_>>().join(" ")
    });
    texts.collect()
}

/// Loads `file` with a schema for its values, and returns the records as `key=value` in JSON.
fn typed(import: &Import, format: Format, schema: &str, file: &str) -> Result<Vec<String>> {
    let schema = Arc::new(Schema::parse(Definition::new(format, schema), &[]).map_err(invalid)?);
    let mut encoder = Encoder::new(registry(), "t", None);
    encoder.review.heed(&[]);
    let writer = WriterSchema { id: 1, schema: Arc::clone(&schema), message: None };
    encoder.review.choose(Part::Value, writer)?;
    let texts = encoded(import, file.as_bytes(), &mut encoder)?.into_iter().map(|record| {
        let (key, value) = (record.key.unwrap_or_default(), record.value.unwrap_or_default());
        let framed = Framed::parse(&value, None).ok_or_else(|| invalid("no schema id"))?;
        let value = schema.decode(&framed, JsonStyle::Plain).map_err(invalid)?;
        Ok(format!("{}={value}", String::from_utf8_lossy(&key)))
    });
    texts.collect()
}

fn notes(import: &Import, file: &str) -> Vec<String> {
    let mut encoder = Encoder::new(registry(), "t", None);
    import.read(&mut file.as_bytes(), &mut encoder, &mut |_| Ok(())).unwrap()
}

fn csv() -> Import {
    Import { format: InputFormat::Csv, ..Import::default() }
}

#[tokio::test]
async fn files_from_spreadsheets_give_the_same_rows() {
    for file in [
        "Key,Value\né,\"1,5\"",
        "sep=;\r\nkey;value\r\né;1,5\r\n;\r\n",
        "Orders, May;;\n;;\n VALUE ;key;\n1,5;é;\n",
        "key\tvalue\ré\t1,5\t\r",
    ] {
        assert_eq!(texts(&csv(), file), ["é=1,5"], "{file}");
        let units = [0xfeff].into_iter().chain(file.encode_utf16());
        let utf16: Vec<u8> = units.flat_map(u16::to_le_bytes).collect();
        assert_eq!(texts(&csv(), utf16), ["é=1,5"], "{file}");
    }
    let expected = [r#"={"id":"007","city":"Köln,\r\n\"Süd\""}"#];
    for start in ["\u{feff}id,city\n007,", "sep=:\nid:city\n007:", "A, B\n\nid;city;\r\n007;"] {
        assert_eq!(texts(&csv(), format!("{start}\"Köln,\r\n\"\"Süd\"\"\"\r\n")), expected);
    }
    let windows = Import { encoding: Some("windows-1252".into()), ..csv() };
    assert_eq!(texts(&windows, b"a\n\x80\xf6"), [r#"={"a":"€ö"}"#]);
}

#[tokio::test]
async fn no_column_is_dropped() {
    for (file, expected) in [
        (",value,note\n0,a,", r#"={"column_1":"0","value":"a","note":""}"#),
        (",name\n0,a", r#"={"column_1":"0","name":"a"}"#),
        ("a,b,\n1,2,late", r#"={"a":"1","b":"2","column_3":"late"}"#),
        ("id\tValue, EUR\na\t1,5", r#"={"id":"a","Value, EUR":"1,5"}"#),
        ("timestamp,value\n1,2", r#"={"timestamp":"1","value":"2"}"#),
        ("key,value,unit\na,2,m", "a=2 unit=m"),
        ("key,vaule\na,value", r#"={"key":"a","vaule":"value"}"#),
        ("key,value,timestamp,\na,b,1,c", "a=b timestamp=1 column_4=c"),
        ("partition,offset,key,value,n\n0,1,a,b,c", "a=b partition=0 offset=1 n=c"),
        ("offset,value,value_format,Note\n1,a,text,b", "=a Note=b"),
    ] {
        assert_eq!(texts(&csv(), file), [expected]);
    }
    assert_eq!(texts(&csv(), "a\nvalue\nb"), [r#"={"a":"value"}"#, r#"={"a":"b"}"#]);
}

#[tokio::test]
async fn a_table_of_records_keeps_its_values_with_fewer_or_more_columns() {
    assert_eq!(texts(&csv(), "partition,offset,timestamp,key,value\n0,1,5,a,b"), ["a=b"]);
    assert_eq!(texts(&csv(), "partition,offset,value\n0,1,b"), ["=b"]);
    let keeping = Import { keep_timestamps: Some(true), ..csv() };
    let file = b"timestamp,value,note\n5,b,c";
    assert_eq!(texts(&keeping, file), ["=b note=c"]);
    assert_eq!(records(&keeping, file).unwrap()[0].timestamp, Some(5));
}

#[tokio::test]
async fn a_doubtful_file_is_refused_with_the_cause() {
    for (file, cause) in [
        (&b"key, value\na, b"[..], "line 2: remove the spaces"),
        (b"value,Value\na,b", "line 1: two columns"),
        (b"a,b,a\n1,2,3", "line 1: two columns"),
        (b"key,value\na,1,5", "this row 3"),
        (b"a,b\r\n1,\"\r\n\"\r\n\r\n2", "line 5: the header has 2 cells, this row 1"),
        (b"key,value\na,\"b\nc,d", "line 2: a quote is not closed"),
        (b"key,value\na,\"{\"b\":1}\"", "line 2: text follows"),
        (b"value\n\xe9", "line 2 is not UTF-8"),
        (b"a,b\n\xc3,\xa9", "line 2 is not UTF-8"),
        (b"\xff\xfea\0\n\0b", "line 2 is not"),
        (b"name\nAnn\nLee, Bo", "line 3: the header has 1"),
        (b"Orders\nid;n\n1;2", "line 1 names one column"),
        (b"name;price,net\na;1,5", "could separate"),
        (b"Value, EUR;Name\n1,5;a", "such as sep=;"),
        (b"id;price,net;city\na;1,5;b", "such as sep=;"),
        (b"name;price,net\na;1,5\nb;2,5;", "such as sep=;"),
        (b"Report,May,\n,,\nid,name,city\n1,a,b", "line 1 names fewer columns than line 3"),
        (b"Report,May,,\nid,name,city,zip\n1,a,b,c", "line 1 names fewer columns than line 2"),
        (b"a,\tb\n1,\t2", "could separate"),
        (b"1,Ann\n2,Bo", "must name the columns"),
    ] {
        let error = records(&csv(), file).unwrap_err();
        assert!(error.message.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn a_preamble_is_skipped_with_a_note() {
    for (preamble, delimiter, line) in [
        ("Land-Ocean: Global Means\n", ",", 2),
        ("Anomalies, January\nUnits: Celsius\nMissing: -999\n", ",", 4),
        ("\"Anomalies, January\",,\r\nUnits: Celsius,,\r\n", ",", 3),
        ("\"Source\",\"Indicators\",\n\n\"Updated\",\"2027-01-02\",\n\n", ",", 5),
        ("# Free to use, with credit, by all\n#\n", ",", 3),
        ("# Means, by year, and place\n", ",", 2),
        ("Account;Savings\nCurrency;EUR\n\n", ";", 4),
        (&"a note\n".repeat(8), "\t", 9),
        (&"# a note\n".repeat(300), ",", 301),
    ] {
        let table = "year,mean,place\n1880,-.18,a\n1881,-.09,b\n".replace(',', delimiter);
        let file = format!("{preamble}{table}");
        let found = texts(&csv(), &file);
        assert_eq!(found.len(), 2, "{file}");
        assert_eq!(found[0], r#"={"year":"1880","mean":"-.18","place":"a"}"#, "{file}");
        assert!(notes(&csv(), &file)[0].contains(&format!("above line {line},")), "{file}");
    }
}

#[tokio::test]
async fn a_doubtful_preamble_names_the_option_that_settles_it() {
    for (file, line, first) in [
        ("Guests\nname,city\nAnn,Rome\nBo,Oslo", 2, r#"={"name":"Ann","city":"Rome"}"#),
        ("Means,2027\nin mm\nyear,mean\n1,2\n3,4", 3, r#"={"year":"1","mean":"2"}"#),
        ("a,b\nx,1\ny,2\n\nc,d,e\n1,2,3\n4,5,6", 5, r#"={"c":"1","d":"2","e":"3"}"#),
    ] {
        let error = records(&csv(), file.as_bytes()).unwrap_err();
        assert!(error.message.contains(&format!("--header-line {line} ")), "{error}");
        assert_eq!(texts(&Import { header_line: Some(line), ..csv() }, file)[0], first);
    }
    let third = Import { header_line: Some(3), ..csv() };
    assert_eq!(texts(&third, "sep=:\r\n\"open\r\n2026:b\r\n1:2"), [r#"={"2026":"1","b":"2"}"#]);
    assert!(records(&third, b"a\nb\n").unwrap_err().message.contains("no header at line 3"));
}

#[tokio::test]
async fn a_title_as_wide_as_its_table_is_refused_or_gets_a_warning() {
    let adjacent = "Sales, May\nregion,total\nnorth,5\nsouth,6";
    assert!(notes(&csv(), adjacent)[1].contains("--header-line 2 "));
    assert_eq!(notes(&Import { header_line: Some(1), ..csv() }, adjacent).len(), 1);
    for (file, line) in [
        ("Station,7\nHeight,38\n\nday,rain\nMon,5\nTue,6", 4),
        (",Sales,\n,,\n,region,total\n,north,5\n,south,6", 3),
    ] {
        let error = records(&csv(), file.as_bytes()).unwrap_err();
        assert!(error.message.contains(&format!("--header-line {line} ")), "{error}");
        assert_eq!(notes(&Import { header_line: Some(1), ..csv() }, file).len(), 1, "{file}");
    }
    for file in ["a,n\nx,n/a\ny,1\nz,2", "a,n\nv,1\nw,few\nx,1\ny,2\nz,3", "a,b\n\nw,x\ny,z"] {
        assert_eq!(notes(&csv(), file).len(), 1, "{file}");
    }
}

#[tokio::test]
async fn no_row_of_a_table_is_taken_for_a_preamble() {
    assert_eq!(texts(&csv(), "#id,name,\na,Ann,late\nb,Bo,3\nc,Cy,4").len(), 3);
    assert_eq!(texts(&csv(), "# place, mean\nRome,nan\nOslo,3\nBern,4").len(), 3);
    assert_eq!(texts(&csv(), "#name,n,note\nAnn,few,\nBo,1,\nCy,2,").len(), 3);
    assert_eq!(texts(&csv(), "value\nINFO|started\nINFO|12\nWARN|13").len(), 3);
    assert_eq!(texts(&csv(), "#name,n\nAnn,none\nBo,1\nCy,2").len(), 3);
    assert_eq!(texts(&csv(), "day,rain\nunit,mm\nMon,1\nTue,2").len(), 3);
    for ragged in ["name,n\nAnn\nBo,none\nCy,1\nDi,2", "a;b\nc\nd;e,f\ng;1,5\nh;2,5"] {
        assert!(records(&csv(), ragged.as_bytes()).is_err(), "{ragged}");
    }
}

#[tokio::test]
async fn the_items_of_an_array_are_values() {
    let format = |format| Import { format, ..Import::default() };
    let (array, values) = (format(InputFormat::Array), format(InputFormat::Values));
    let items = [r#"={"b":1.0,"a":"x y"}"#, "=[12345678901234567890123]"];
    let pretty = "\n[\n  {\"b\": 1.0,\n \"a\": \"x y\"},\n  [12345678901234567890123]\n]\n";
    let line = pretty.replace('\n', "");
    assert_eq!(texts(&values, pretty), items);
    assert_eq!(texts(&array, &line), items);
    assert_eq!(texts(&values, &line), [format!("={line}")]);
    assert!(notes(&values, &line)[0].contains("json-array"));
    let document = Import { may_be_document: true, ..format(InputFormat::Values) };
    assert_eq!(texts(&document, format!("{line}\n\n")), items);
    assert_eq!(texts(&document, format!("{line}\n[]")), [format!("={line}"), "=[]".to_owned()]);
    let keyed = Import { key_field: Some("a".into()), ..values };
    for (file, cause) in [
        ("[{\"a\":1},{}]", "item 2: it has no field a"),
        ("\n[\n{\"a\":1},\n]", "line 4"),
        ("[\n{\"a\":1}", "EOF"),
        ("[\n][]", "trailing"),
        ("{\n\"data\": []\n}", "jq -c"),
    ] {
        let error = records(&keyed, file.as_bytes()).unwrap_err();
        assert!(error.message.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn a_time_in_another_unit_is_an_obstacle() {
    let avro = r#"{"type": "record", "name": "R", "fields": [
        {"name": "on", "type": {"type": "int", "logicalType": "date"}}]}"#;
    let load = |import: &Import, file| typed(import, Format::Avro, avro, file);
    assert_eq!(load(&csv(), "on\n2026-01-31\n20484").unwrap(), [r#"={"on":20484}"#; 2]);
    let record = r#"{"timestamp": 1798911471, "value": {"on": 1}}"#;
    for (import, file, time) in
        [(csv(), "on\n46053", "2096-"), (Import::default(), record, "1970-01-21")]
    {
        let error = load(&import, file).unwrap_err().to_string();
        assert!(error.contains(time) && error.ends_with("[time]"), "{error}");
    }
}

#[tokio::test]
async fn a_number_in_a_column_of_times_is_not_taken_for_1970() {
    let avro = r#"{"type": "record", "name": "R", "fields": [
        {"name": "on", "type": {"type": "int", "logicalType": "date"}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}}]}"#;
    let load = |format: Option<&str>, row: &str| {
        let cells = CellFormat { date: format.map(str::to_owned), ..CellFormat::default() };
        typed(&Import { cells, ..csv() }, Format::Avro, avro, &format!("on,at\n{row}"))
    };
    for row in ["1.2.2026,46387", "1.2.2026,20260201", "24000,1.2.2026", "1/2/26,1.2.2026"] {
        let error = load(Some("%d.%m.%Y"), row).unwrap_err().message;
        assert!(error.contains("does not match") && !error.contains("give a"), "{error}");
    }
    for row in ["2026-02-01,46387", "2026-02-01,20260201"] {
        assert!(load(None, row).unwrap_err().to_string().ends_with("[time]"), "{row}");
    }
    let expected = load(None, "20485,1769904000000").unwrap();
    assert_eq!(load(Some("%Y%m%d"), "20260201,2026-02-01T00:00:00Z").unwrap(), expected);
    let values = Import { format: InputFormat::Values, ..Import::default() };
    let late = r#"{"on":38351,"at":0}"#;
    assert_eq!(typed(&values, Format::Avro, avro, late).unwrap(), [format!("={late}")]);
}

#[tokio::test]
async fn a_string_stays_one_if_the_schema_takes_it() {
    let load = |format, schema, value: &serde_json::Value| {
        typed(&Import::default(), format, schema, &json!({"value": value}).to_string()).unwrap()
    };
    for text in ["123", "null", "hi", "\"hi\"", "[INFO] up", ""] {
        for value in [json!(text), json!({"format": "text", "text": text})] {
            let found = load(Format::Avro, r#"["null", "string", "long"]"#, &value);
            assert_eq!(found, [format!("={}", json!(text))]);
        }
    }
    assert_eq!(load(Format::Avro, r#"["null", "string", "long"]"#, &json!(123)), ["=123"]);
    let avro = r#"{"type": "map", "values": "int"}"#;
    for (format, schema) in [(Format::Avro, avro), (Format::Json, r#"{"properties": {"a": {}}}"#)] {
        assert_eq!(load(format, schema, &json!(r#"{"a":1}"#)), [r#"={"a":1}"#]);
    }
}

#[tokio::test]
async fn a_value_that_fits_several_messages_needs_the_name_of_one() {
    let schema = r#"syntax = "proto3"; message A { int32 id = 1; int32 a = 2; }
        message B { int32 id = 1; }"#;
    let values = Import { format: InputFormat::Values, ..Import::default() };
    let error = typed(&values, Format::Protobuf, schema, r#"{"id":1}"#).unwrap_err().message;
    assert!(error.contains("(A, B)") && error.contains("latest#NAME"), "{error}");
    assert!(typed(&values, Format::Protobuf, schema, "{\"a\":1}\n{\"id\":1}").is_ok());
}

#[tokio::test]
async fn a_european_table_fits_a_schema_with_two_options() {
    let avro = r#"{"type": "record", "name": "R", "fields": [{"name": "id", "type": "int"},
        {"name": "netPrice", "type": "double"}, {"name": "note", "type": "string"},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}}]}"#;
    let protobuf = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; message R {
        int32 id = 1; double netPrice = 2; string note = 3; google.protobuf.Timestamp at = 4; }"#;
    let json = r#"{"properties": {"id": {"type": "integer"}, "netPrice": {"type": "number"},
        "note": {"type": "string"}, "at": {"type": "string", "format": "date-time"}}}"#;
    let table = |row: &str| format!("ID;Net price;NOTE;At\n{row}");
    let plain = Import { key_field: Some("id".into()), ..csv() };
    let cells = CellFormat { has_decimal_comma: true, date: Some("%d.%m.%Y".into()) };
    let european = Import { cells, key_field: Some("id".into()), ..csv() };
    for (format, text) in [(Format::Avro, avro), (Format::Protobuf, protobuf), (Format::Json, json)]
    {
        let load = |import, row| typed(import, format, text, &table(row));
        let expected = load(&plain, "1001;1234.5;1,5;2027-02-01T09:05:00Z").unwrap();
        assert!(expected[0].starts_with("1001=") && expected[0].contains(r#""note":"1,5""#));
        assert_eq!(load(&european, "1.001;1.234,5;1,5;1.2.2027 9:05").unwrap(), expected);
        let from_pandas = load(&plain, "1001.0;1.5;a;2027-02-01T09:05:00Z").unwrap();
        assert!(from_pandas[0].starts_with("1001="), "{from_pandas:?}");
        for (import, row, cause) in [
            (&plain, "1;1,5;a;2027-02-01T09:05:00Z", "--decimal-comma"),
            (&european, "1;1.5;a;01.02.2027", "has a decimal point"),
        ] {
            let error = load(import, row).unwrap_err();
            assert!(error.message.contains(cause), "{format}: {error}");
        }
    }
    for (import, row) in [(&plain, "1;2;a;01.02.2027"), (&european, "1;2;a;01.02.27")] {
        let error = typed(import, Format::Avro, avro, &table(row)).unwrap_err();
        assert!(error.message.contains("--date-format"), "{error}");
    }
    let cells = CellFormat { date: Some("dd.MM.yyyy".into()), ..CellFormat::default() };
    let error = typed(&Import { cells, ..csv() }, Format::Avro, avro, &table("")).unwrap_err();
    assert!(error.message.contains("strftime"), "{error}");
    assert!(records(&european, b"id\n1").unwrap_err().message.contains("needs a schema"));
}

#[tokio::test]
async fn the_first_line_tells_records_from_values() {
    let either = |key: Option<&str>| Import {
        format: InputFormat::RecordsOrValues,
        key_field: key.map(str::to_owned),
        ..Import::default()
    };
    let printed = r#"{"partition":0,"offset":"1","timestamp":5,"key":"k","value":"v"}"#;
    assert_eq!(texts(&either(None), r#"{"id":1}"#), [r#"={"id":1}"#]);
    assert_eq!(texts(&either(None), r#"{"key":"k","value":"v"}"#), ["k=v"]);
    let exported = "partition,offset,key,value,value_format\n0,1,k,v,text";
    for (format, file) in [(InputFormat::RecordsOrValues, printed), (InputFormat::Csv, exported)] {
        assert_eq!(texts(&Import { format, ..either(Some("key")) }, file), ["k=v"]);
        let refused = records(&Import { format, ..either(Some("offset")) }, file.as_bytes());
        assert!(refused.unwrap_err().message.contains("whole records"));
    }
    let error = records(&either(None), br#"{"a": NaN}"#).unwrap_err().message;
    assert!(error.contains("JSON has no NaN") && !error.contains("csv"), "{error}");
}

#[tokio::test]
async fn an_endless_line_is_refused_at_its_limit() {
    let (mut endless, mut encoder) = (std::io::repeat(b'a'), Encoder::new(registry(), "t", None));
    let error = Import::default().read(&mut endless, &mut encoder, &mut |_| Ok(())).unwrap_err();
    assert!(error.message.starts_with("line 1 is longer than 32 MiB"), "{error}");
}

#[tokio::test]
async fn a_schema_gives_the_cells_their_types() {
    let avro = r#"{"type": "record", "name": "R", "fields": [{"name": "id", "type": "string"},
        {"name": "n", "type": ["null", "int"]}, {"name": "ok", "type": "boolean"}]}"#;
    let protobuf = r#"syntax = "proto3"; message R { string id = 1; int32 n = 2; bool ok = 3; }"#;
    let json = r##"{"definitions": {"n": {"type": "integer"}}, "properties": {
        "id": {"type": "string"}, "n": {"$ref": "#/definitions/n"}, "ok": {"type": "boolean"}}}"##;
    for (format, text) in [(Format::Avro, avro), (Format::Protobuf, protobuf), (Format::Json, json)]
    {
        let found = typed(&csv(), format, text, "id,n,ok\n12,3,TRUE\n007,,false").unwrap();
        assert_eq!(found[0], r#"={"id":"12","n":3,"ok":true}"#);
        for doubtful in ["1.000", "1.2E+5", "1,5"] {
            let file = format!("id;n;ok\na;{doubtful};true");
            assert!(typed(&csv(), format, text, &file).is_err(), "{format}: {doubtful}");
        }
    }
}

#[tokio::test]
async fn json_values_and_their_keys_stay_as_they_are_written() {
    let import = Import { format: InputFormat::Values, key_field: Some("a.b".into()), ..csv() };
    for (line, key) in [
        (r#"{"z": 1.0, "a": {"b": 123456789012345678901234}} "#, "123456789012345678901234"),
        (r#"{"a.b": "\u00e9"}"#, "é"),
    ] {
        assert_eq!(texts(&import, format!("{line}\r\n\r\n")), [format!("{key}={line}")]);
    }
    assert_eq!(records(&import, b"\n{}").unwrap_err().message, "line 2: it has no field a.b");
}

#[tokio::test]
async fn printed_and_exported_records_are_read_back_exactly() {
    let samples: [&[u8]; 6] =
        [b"", b"null", b"\xff\0", b"\xef\xbf\xbd\r\n", b" 1.0", br#"{"format":"hex","text":"00"}"#];
    for data in samples.map(|it| Some(Bytes::from(it))).into_iter().chain([None]) {
        let header = Header { key: data.clone().unwrap_or_default(), value: data.clone() };
        let record = ConsumerRecord {
            topic: "t".into(),
            partition: 1,
            offset: Offset(2),
            timestamp: 3,
            timestamp_type: TimestampType::CreateTime,
            leader_epoch: LeaderEpoch(0),
            key: data.clone(),
            value: data.clone(),
            headers: vec![header; 2],
        };
        let mut file = Vec::new();
        write_json_line(&record, &record, Some(1), &mut file);
        let exported = Decoder::new(registry(), Formats::default()).record(&record, Detail::Exact);
        serde_json::to_writer(&mut file, &exported).unwrap();
        let copies = records(&Import::default(), &file).unwrap();
        assert_eq!(copies.len(), 2);
        for copy in copies {
            assert_eq!((&copy.key, &copy.value, &copy.headers), (&data, &data, &record.headers));
            assert_eq!(copy.timestamp, Some(3));
        }
    }
}

#[tokio::test]
async fn an_edit_beside_the_stored_bytes_is_not_ignored() {
    for value in ["null", "\"edited\""] {
        let line = format!(r#"{{"value": {value}, "value_base64": "/w=="}}"#);
        let error = records(&Import::default(), line.as_bytes()).unwrap_err();
        assert!(error.message.contains("differs from value_base64"), "{error}");
    }
    assert_eq!(texts(&Import::default(), r#"{"value_base64": "YQ=="}"#), ["=a"]);
}
