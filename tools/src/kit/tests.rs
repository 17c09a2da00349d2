//! Tests of the two parsers: what they accept and how they report errors.

use super::argparse::{parse, parse_str};
use super::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool};

fn spec() -> Spec {
    Spec::joptsimple()
        .example("--list")
        .bootstrap()
        .required()
        .flag("list", "List all.")
        .value("topic", Kind::Text, "name", "The topic.")
        .value("partitions", Kind::Integer, "count", "How many.")
        .value("delete-config", Kind::Text, "", "Keys.")
        .separated_by(',')
        .value("time", Kind::Text, "when", "Which of them.")
        .default("latest")
}

const TOOL: Tool = Tool {
    name: "tool",
    about: "Do it",
    actions: &[],
    spec,
    run: |_: &ParsedArgs, _: &mut Out| Ok(()),
};

fn given(words: &str) -> Result<ParsedArgs, Stop> {
    let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
    TOOL.parse("kafka-tool", &words)
}

/// Parses the arguments as if given to `ottla tool`.
fn own(words: &str) -> Result<ParsedArgs, Stop> {
    let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
    TOOL.parse("ottla tool", &words)
}

fn complaint<T>(result: Result<T, Stop>) -> String {
    match result {
        Ok(_) => String::from("no complaint"),
        Err(stop) => stop.message().unwrap_or("nothing said").to_owned(),
    }
}

#[test]
fn joptsimple_takes_every_spelling() {
    for words in ["--topic a --list", "-topic a -list", "--topic=a --list=x", "-topic=a --list"] {
        let given = given(words).expect("understood");
        assert_eq!(given.value("topic"), Ok(Some("a")), "{words}");
        assert!(given.has("list"), "{words}");
    }
    let given = given("--topic --list - rest -- --list").expect("understood");
    assert_eq!(given.value("topic"), Ok(Some("--list")));
    assert!(!given.has("list"));
    assert_eq!(given.positional(), ["-", "rest", "--list"]);
}

#[test]
fn a_word_that_withholds_consent_is_never_ignored() {
    const ACTIONS: &[Action] = &[Action::reads("--list"), Action::changes("--execute", "Do it")];
    let parsed = |words: &str| {
        let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
        let spec = spec().flag("execute", "Act.").flag("yes", "Confirm.");
        super::joptsimple::parse("ottla tool", &words, spec).expect("understood")
    };
    assert!(!parsed("--yes=False").has("yes") && !parsed("--execute=").has("execute"));
    assert!(parsed("--yes=true").has("yes"));
    for words in
        ["--execute false", "--execute --yes no", "--execute \u{2013}dry-run", "0 --execute"]
    {
        assert!(parsed(words).check_stray_words(ACTIONS).is_err(), "{words}");
    }
    for words in ["--execute true", "0 --list", "--list dry-run", "--execute --topic dry-run"] {
        assert!(parsed(words).check_stray_words(ACTIONS).is_ok(), "{words}");
    }
}

#[test]
fn a_mistake_is_named_with_the_way_to_the_help() {
    let said = |words: &str| complaint(given(words)).replace("\ntry: kafka-tool --help", "!");
    assert_eq!(said("--lisst"), "unknown option --lisst!");
    assert_eq!(said("--lis"), "unknown option --lis!");
    assert_eq!(said("-lq"), "unknown option -l!");
    assert_eq!(said("--topic"), "--topic needs a value!");
    let first = |said: String| said.lines().next().unwrap_or_default().to_owned();
    let twice = given("--topic a --topic b").expect("understood");
    assert_eq!(first(complaint(twice.value("topic"))), "--topic takes one value: give it once");
    let letters = given("--partitions x").expect("understood");
    let wrong = complaint(letters.number::<i32>("partitions"));
    assert_eq!(first(wrong), "--partitions takes a whole number, not 'x'");
    let lacking = given("--list").expect("understood");
    assert_eq!(first(complaint(lacking.require(&["topic"]))), "--topic is missing");
    let both = given("--list --topic a").expect("understood");
    let said = first(complaint(both.exclude("list", &["time", "topic"])));
    assert_eq!(said, "--list and --topic cannot be used together");
    let said = first(complaint(lacking.require_one(&["topic", "time"])));
    assert_eq!(said, "one of these options is required: --topic, --time");
}

#[test]
fn help_says_first_what_the_command_is_for() {
    for words in ["", "--help"] {
        let page = complaint(given(words));
        let lines: Vec<&str> = page.lines().collect();
        assert_eq!(lines[..3], ["Do it.", "Example: kafka-tool --list", ""]);
        assert!(page.contains("\n  --partitions <count>        How many.\n"), "{page}");
        assert!(page.contains("\n  --time <when>               Which of them. Default: latest.\n"));
        assert!(page.contains("is enough. Required.\n"), "{page}");
        assert!(lines.iter().all(|line| line.len() <= 80), "{page}");
    }
}

#[test]
fn native_help_succeeds() {
    assert!(matches!(own("--help"), Err(Stop::Exit(0))));
    assert!(matches!(own("-h"), Err(Stop::Exit(0))));
    // Parsing succeeds without arguments: the tool checks its required options itself.
    assert!(own("").is_ok_and(|given| given.is_native()));
    assert!(given("--list").is_ok_and(|given| !given.is_native()));
}

#[test]
fn people_need_no_address() {
    let named = own("--list --bootstrap-server a:1").expect("understood");
    assert_eq!((named.cluster_label(), named.context_suffix()), ("a:1".to_owned(), String::new()));
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "bootstrap.servers=b:2\n").expect("written");
    let spec = || spec().command_config();
    let tool = Tool { spec, ..TOOL };
    let words = ["--command-config".to_owned(), file.path().display().to_string()];
    assert_eq!(tool.parse("ottla tool", &words).expect("understood").cluster_label(), "b:2");
}

#[test]
fn a_typo_gets_a_suggestion() {
    let said = complaint(own("--lisst"));
    assert_eq!(said, "unknown option --lisst; did you mean --list?\ntry: ottla tool --help");
    let said = complaint(
        own("--bootstrap-server http://localhost:9092").and_then(|given| given.client().map(drop)),
    );
    assert!(said.ends_with("write localhost:9092"), "{said}");
}

#[test]
fn positional_and_implicit_arguments_become_options() {
    let spec = || {
        spec().positional("topic", "TOPIC").implicit(|given| match given.has("list") {
            true => Vec::new(),
            false => vec![("time", "soon".to_owned())],
        })
    };
    let tool = Tool { spec, ..TOOL };
    let given = |words: &str| {
        let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
        tool.parse("ottla tool", &words)
    };
    let one = given("orders").expect("understood");
    assert_eq!((one.value("topic"), one.value("time")), (Ok(Some("orders")), Ok(Some("soon"))));
    assert_eq!(given("orders --list").expect("understood").value("time"), Ok(Some("latest")));
    assert!(complaint(given("orders more")).starts_with("unexpected argument 'more'"));
}

#[test]
fn values_have_defaults_and_separators() {
    let given = given("--delete-config a,b --delete-config c").expect("understood");
    assert_eq!(given.values("delete-config"), ["a", "b", "c"]);
    assert_eq!(given.value("time"), Ok(Some("latest")));
    assert!(!given.has("time"));
    let order: Vec<_> = given.in_order().map(|(name, _)| name).collect();
    assert_eq!(order, ["delete-config"; 3]);
}

#[test]
fn old_names_of_the_address_work() {
    let given = given("--broker-list a:1,b:2").expect("understood");
    assert_eq!(given.value("bootstrap-server"), Ok(Some("a:1,b:2")));
    assert!(given.has("bootstrap-server"));
    let config = given.client().expect("a configuration");
    assert_eq!(config.bootstrap, ["a:1", "b:2"]);
}

#[test]
fn addresses_are_checked() {
    let bad = given("--bootstrap-server nowhere").expect("understood");
    assert_eq!(
        complaint(bad.client()),
        "bootstrap.servers: 'nowhere' is not an address; write host:port, such as localhost:9092"
    );
}

#[test]
fn zookeeper_gets_the_same_command() {
    let said = complaint(given("--list --zookeeper h:2181"));
    assert!(said.ends_with("kafka-tool --list --bootstrap-server h:9092"), "{said}");
}

fn cluster() -> Spec {
    let inner = Spec::argparse4j()
        .bootstrap()
        .short("b")
        .hidden_alias("broker-list")
        .group(1)
        .value("bootstrap-controller", Kind::Text, "", "Where.")
        .short("C")
        .group(1)
        .value("id", Kind::Integer, "", "Which.")
        .short("i")
        .required();
    Spec::argparse4j().command("unregister", "Unregister a broker.", inner)
}

#[test]
fn argparse4j_takes_abbreviations_and_short_names() {
    for words in [
        "unregister -b h:1 -i 7",
        "unregister --bootstrap-s h:1 --id=7",
        "unregister -bh:1 --i 7",
        "unregister --broker-list=h:1 -i 7",
    ] {
        let given = parse_str(words, cluster()).expect("understood");
        let (name, inner) = given.command().expect("a command");
        assert_eq!(name, "unregister");
        assert_eq!(inner.value("bootstrap-server"), Ok(Some("h:1")), "{words}");
        assert_eq!(inner.number("id"), Ok(Some(7)), "{words}");
    }
}

#[test]
fn options_may_follow_the_subcommand() {
    let inner = || Spec::argparse4j().flag("status", "How it is.");
    let spec = || Spec::argparse4j().bootstrap().command("describe", "Tell.", inner());
    let words = ["describe", "--bootstrap-server", "h:1", "--status"].map(str::to_owned);
    let given = parse("ottla quorum", &words, spec()).expect("understood");
    assert_eq!(given.value("bootstrap-server"), Ok(Some("h:1")));
    assert!(given.command().is_some_and(|(_, inner)| inner.has("status")));
    assert!(parse("kafka-quorum", &words, spec()).is_err());
}

#[test]
fn argparse4j_enforces_required_options() {
    let said = |words| {
        let said = complaint(parse_str(words, cluster()));
        let (message, help) = said.split_once("\ntry: ").expect("where the help is");
        assert!(help.starts_with("tool") && help.ends_with(" --help"), "{help}");
        message.to_owned()
    };
    assert_eq!(said(""), "specify a command: unregister");
    assert_eq!(said("nope"), "unknown command nope: use unregister");
    assert_eq!(said("unregister -b h:1"), "--id is missing");
    assert_eq!(
        said("unregister --id 1"),
        "one of these options is required: --bootstrap-server, --bootstrap-controller"
    );
    assert_eq!(
        said("unregister -b a -C b --id 1"),
        "--bootstrap-controller and --bootstrap-server cannot be used together"
    );
    assert_eq!(said("unregister -b a --id x"), "--id takes a whole number, not 'x'");
    assert_eq!(said("unregister -b"), "--bootstrap-server needs a value");
    assert_eq!(
        said("unregister --boot a"),
        "--boot is ambiguous: it could be --bootstrap-server or --bootstrap-controller"
    );
    assert_eq!(said("unregister --nope"), "unknown option --nope");
}

#[test]
fn socket_buffer_options_claim_no_effect() {
    for tool in [crate::kafka::consumer_perf_test::TOOL, crate::kafka::console_producer::TOOL] {
        let spec = tool.full_spec();
        let about = &spec.option("socket-buffer-size").expect("declared").about;
        assert!(about.starts_with("No effect"), "{}: {about}", tool.name);
    }
}
