//! Tests of parsing kcat's command line.

use super::{EarlyExit, Mode, Options, Query, Start, parse};

fn parsed(line: &str) -> Result<Options, EarlyExit> {
    parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
}

#[test]
fn short_options_can_be_combined() {
    let options = parsed("-CJeqt topic -p1 -b host:1 -c 5 -f %s -u").expect("understood");
    assert_eq!(options.mode, Some(Mode::Consume));
    assert!(options.json && options.exit_at_end && options.unbuffered);
    assert_eq!((options.verbosity, options.count, options.partition), (0, Some(5), Some(1)));
    assert_eq!(options.topic.as_deref(), Some("topic"));
    assert_eq!(options.properties, [("bootstrap.servers".to_owned(), "host:1".to_owned())]);
    assert_eq!(options.format.as_deref(), Some("%s"));
}

#[test]
fn a_cluster_is_named_as_for_other_commands() {
    assert_eq!(parsed("--bootstrap-server a:1"), parsed("-b a:1"));
    assert_eq!(parsed("--bootstrap-server=a:1"), parsed("-b a:1"));
    assert_eq!(parsed("--context prod t").expect("understood").context.as_deref(), Some("prod"));
}

#[test]
fn offsets_have_many_forms() {
    let start = |text: &str| parsed(&format!("-o {text}")).expect("understood").start;
    assert_eq!(start("beginning"), Some(Start::Beginning));
    assert_eq!(start("end"), Some(Start::End));
    assert_eq!(start("stored"), Some(Start::Stored));
    assert_eq!(start("12"), Some(Start::At(12)));
    assert_eq!(start("-3"), Some(Start::BeforeEnd(3)));
    let with_unit = parsed("-o s@1000ms").expect("understood");
    assert_eq!(with_unit.start_ts, Some(1_000));
    let between = parsed("-o s@5 -o e@9").expect("understood");
    assert_eq!((between.start_ts, between.stop_ts, between.start), (Some(5), Some(9), None));
}

#[test]
fn arguments_files_and_headers() {
    let options = parsed("-P a -t t b -H x=1 -H y -k key -Z -K : -D \\t -F none -X acks=1 -- -c");
    let options = options.expect("understood");
    assert_eq!(options.words, ["a", "b", "-c"]);
    let headers = [("x".to_owned(), Some("1".to_owned())), ("y".to_owned(), None)];
    assert_eq!(options.headers, headers);
    assert_eq!(options.key_delimiter.as_deref(), Some(&b":"[..]));
    assert_eq!((options.delimiter.as_slice(), options.files), (&b"\t"[..], Some(Vec::new())));
    let queries = parsed("-Q -t a:1:-1 -t b:0:5").expect("understood").queries;
    let query =
        |topic: &str, partition, timestamp| Query { topic: topic.into(), partition, timestamp };
    assert_eq!(queries, [query("a", 1, -1), query("b", 0, 5)]);
    assert_eq!(parsed("-G group one two").expect("understood").words, ["one", "two"]);
}

#[test]
fn errors_match_kcat() {
    let fatal = |line: &str| parsed(line).expect_err("refused").to_string();
    assert!(fatal("-X acks").starts_with("-X takes name=value, not acks;"));
    assert_eq!(fatal("-y"), "unknown argument: -y");
    assert_eq!(fatal("-t"), "unknown argument: -t");
    assert_eq!(fatal("-s z"), "-s: unknown format letter 'z' (key)");
    assert_eq!(fatal("-Q -t a:1"), "-Q takes -t topic:partition:time");
    assert_eq!(fatal("-H =1"), "-H takes name=value, or a name alone");
    assert_eq!(parsed("-h"), Err(EarlyExit::Help));
}
