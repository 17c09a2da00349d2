//! Compares two outputs for equal meaning while allowing their sentences to be worded differently.
//!
//! Columns, values, names and the phrases that scripts search for must match Kafka's exactly. A
//! line with several consecutive plain words is a sentence. Ottla's sentence must mention the same
//! facts as Kafka's (command-line arguments, numbers, errors) and may word the rest freely.

/// An output line of Kafka's tool counts as a sentence, which Ottla may word differently, if it has
/// this many consecutive plain words. Table rows have fewer.
const RUN: usize = 4;
/// Output lines with these prefixes count as sentences, which Ottla may word differently, however
/// short they are.
const COMPLAINTS: [&str; 4] = ["Error: ", "Warning: ", "WARNING: ", "WARN: "];

/// Prefixes that scripts search for: if Kafka's line begins with one, Ottla's must too.
const FIRST_WORDS: [&str; 24] = [
    "All configs for ",
    "Cluster ID: ",
    "Completed updating ",
    "Consumer group ",
    "Created topic ",
    "Default configs for ",
    "Deletion of requested consumer groups ",
    "Dynamic configs for ",
    "ERROR",
    "Error: ",
    "Error: Deletion of some consumer groups failed:",
    "Error: Executing consumer group command failed due to",
    "Error while executing config command with args ",
    "Error while executing topic command : ",
    "Executing records delete operation",
    "Processed a total of ",
    "Querying brokers for log directories information",
    "Quota configs for ",
    "Received log directory information from brokers ",
    "Records delete operation completed:",
    "Request succeeded for deleting offsets from group ",
    "The regular expression ",
    "These consumer groups were deleted successfully: ",
    "WARN",
];

/// The package prefix of Kafka's exception names.
const ERROR: &str = "org.apache.kafka.common.errors.";

/// Compares the output of Kafka's tool and of Ottla for one command line, allowing sentences to be
/// worded differently.
pub(crate) struct Sentences<'a> {
    typed: Vec<&'a str>,
    free: bool,
}

impl<'a> Sentences<'a> {
    pub(crate) fn about(args: &'a [String]) -> Self {
        let values = args.iter().filter(|word| !word.starts_with('-'));
        let parts = values.flat_map(|word| word.split(['=', ',', ' ', ':', '[', ']']));
        Self { typed: parts.filter(|part| part.len() > 1).collect(), free: false }
    }

    /// If `free` is set, Ottla's sentences need not mention the same arguments, numbers and
    /// exception names as Kafka's.
    pub(crate) fn free(self, free: bool) -> Self {
        Self { free, ..self }
    }

    /// Whether Kafka's output `wanted` and Ottla's output `found` match line by line: data lines
    /// exactly, and sentences in the facts that they mention.
    pub(crate) fn same(&self, wanted: &str, found: &str) -> bool {
        let (mut wanted, mut found) = (wanted.lines(), found.lines());
        loop {
            match (wanted.next(), found.next()) {
                (None, None) => return true,
                (Some(one), Some(other)) if self.same_line(one, other) => {}
                _ => return false,
            }
        }
    }

    /// Like [`same`](Self::same), but for lines in any order.
    pub(crate) fn same_unsorted(&self, wanted: &str, found: &str) -> bool {
        let mut left: Vec<&str> = found.lines().collect();
        let takes = |line: &str, left: &mut Vec<&str>| {
            let at = left.iter().position(|found| line == *found);
            let at = at.or_else(|| left.iter().position(|found| self.same_line(line, found)));
            at.map(|at| left.swap_remove(at)).is_some()
        };
        // Match Kafka's data lines before its sentences, so that a loosely matched sentence cannot
        // use up the line that a data line needs.
        let (said, data): (Vec<&str>, Vec<&str>) = wanted.lines().partition(|l| is_sentence(l));
        data.into_iter().chain(said).all(|line| takes(line, &mut left)) && left.is_empty()
    }

    fn same_line(&self, wanted: &str, found: &str) -> bool {
        wanted == found
            || is_sentence(wanted) && has_words(found, 2) && self.is_equivalent(wanted, found)
    }

    /// Whether Ottla's sentence `found` keeps any prefix of Kafka's sentence `wanted` that scripts
    /// search for, and mentions the same arguments, numbers and exception names.
    pub(crate) fn is_equivalent(&self, wanted: &str, found: &str) -> bool {
        let begins = |line: &str, words: &str| line.trim_start().starts_with(words);
        FIRST_WORDS.iter().all(|words| !begins(wanted, words) || begins(found, words))
            && (self.free
                || self.facts(wanted).iter().all(|fact| words(found).any(|word| word == *fact)))
    }

    fn facts<'t>(&self, sentence: &'t str) -> Vec<&'t str> {
        let fact = |word: &&str| {
            let number = word.bytes().all(|byte| byte.is_ascii_digit());
            number || word.starts_with(ERROR) || self.typed.contains(word)
        };
        words(sentence).filter(fact).collect()
    }
}

/// Splits a line into words, without surrounding punctuation.
fn words(line: &str) -> impl Iterator<Item = &str> {
    let inner = |c: char| c.is_alphanumeric() || "._-/".contains(c);
    let parts = line.split(move |c: char| !inner(c));
    parts.map(|word| word.trim_matches(['.', '-'])).filter(|word| !word.is_empty())
}

fn is_sentence(line: &str) -> bool {
    COMPLAINTS.iter().any(|words| line.starts_with(words)) || has_words(line, RUN)
}

/// Whether the line has at least `least` consecutive plain words.
fn has_words(line: &str, least: usize) -> bool {
    let mut run = 0;
    line.split(' ').any(|word| {
        let ends = word.ends_with(':');
        let word = word.trim_matches(|c: char| ",.;!?()\"'`".contains(c));
        let mut letters = word.chars();
        let plain = letters.next().is_some_and(char::is_alphabetic)
            && letters.all(|c| c.is_lowercase() || c == '\'' || c == '-');
        run = if plain && !ends { run + 1 } else { 0 };
        run >= least
    })
}

#[test]
fn sentences_may_differ_and_facts_may_not() {
    let args = ["--topic", "t1", "--config", "retention.ms=soon"].map(str::to_owned);
    let about = Sentences::about(&args);
    let kafka = "Error while executing topic command : Topic 't1' has 3 partitions and that is it.";
    for (found, same) in [
        ("Error while executing topic command : there are 3 partitions in t1, no more", true),
        ("Error while executing topic command : there are 4 partitions in t1, no more", false),
        ("Error while executing topic command : there are 3 partitions in t2, no more", false),
        ("Error: there are only 3 partitions in t1, no more", false),
        ("", false),
    ] {
        assert_eq!(about.same(kafka, found), same, "{found}");
        assert_eq!(about.same_unsorted(kafka, found), same, "{found}");
    }
    let row = "Topic: t1 Partition: 0 Leader: 1 Replicas: 1 Isr: 1";
    assert!(about.same(row, row) && !about.same(row, &row.replace("Isr: 1", "Isr: 2")));
    assert!(!about.same(row, "t1 has one partition, which is well"));
    assert!(!about.same(row, &format!("{row}\n{row}")) && !about.same("", row));
    let [one, other] = [format!("{row}\n{kafka}"), format!("{kafka}\n{row}")];
    assert!(!about.same(&one, &other) && about.same_unsorted(&one, &other));
    let named = "it is gone for some reason (org.apache.kafka.common.errors.TimeoutException)";
    assert!(!about.same(named, "it is gone for some reason (TimeoutException)"));
}
