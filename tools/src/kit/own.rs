//! The two manners of a command.
//!
//! By a name of Kafka's (`kafka-topics`, `kafka-topics.sh`) it does what Kafka's tool does, for
//! scripts that were written for that. Called as `ottla topics` it serves people: it finds the
//! cluster by itself, prints help as what was asked for, says what it has changed and where, asks
//! before it deletes something on a cluster that nobody named or that is protected, and its exit
//! code tells whether all went well. What programs read of it is the same in both.

use super::given::Given;

/// How a program is called that serves people; usages begin so.
const OWN: &str = "ottla ";

/// Whether a command that usages call so was called as `ottla NAME`.
pub(super) fn is_own(program: &str) -> bool {
    program.starts_with(OWN)
}

/// What is added to a call that leaves something open: options with their values.
pub(crate) type Usual = fn(&Given) -> Added;

/// Options by name, with their values; a flag has an empty one.
pub type Added = Vec<(&'static str, String)>;

/// Who named the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Origin {
    /// The command line, or a file that it names.
    #[default]
    Line,
    /// The context of this name.
    Context(String),
    /// Nobody.
    Nobody,
}

impl Given {
    /// Whether it was called as `ottla NAME`, and not by a name of Kafka's.
    pub fn is_own(&self) -> bool {
        is_own(&self.program)
    }

    /// The cluster, for sentences about what was changed there: `prod (a:9092)`.
    pub fn place(&self) -> String {
        let address = self.values("bootstrap-server").first().copied().unwrap_or_default();
        match &self.origin {
            Origin::Context(name) => format!("{name} ({address})"),
            Origin::Line | Origin::Nobody => address.to_owned(),
        }
    }

    /// The end of a sentence about what was changed, where a context chose the cluster.
    pub fn on_context(&self) -> String {
        match &self.origin {
            Origin::Context(_) if self.is_own() => format!(" on {}", self.place()),
            _ => String::new(),
        }
    }
}

/// `1 partition`, `3 partitions`.
pub fn counted(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}
