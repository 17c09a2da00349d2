//! The two modes of a command: Kafka-compatible and native.
//!
//! Invoked by a Kafka script name (`kafka-topics`, `kafka-topics.sh`), a command behaves like
//! Kafka's tool, for existing scripts. Invoked as `ottla topics` (native mode), it is adapted to
//! interactive use: it needs no address, treats `--help` as success, reports what it changed and
//! where, and reports any failure in its exit code. It also asks for confirmation before deleting
//! on a cluster that was selected by a context (a saved connection) or marked as protected.
//! Machine-readable output is the same in both modes.

use super::parsed_args::ParsedArgs;

/// The prefix of the program name in native mode.
const NATIVE_PREFIX: &str = "ottla ";

/// Whether `program`, as shown in usage messages, is an `ottla NAME` invocation.
pub(super) fn is_native(program: &str) -> bool {
    program.starts_with(NATIVE_PREFIX)
}

/// A function that returns the default options for an incomplete invocation.
pub(crate) type ImplicitOptions = fn(&ParsedArgs) -> Added;

/// Option names with their values. A flag has an empty value.
pub type Added = Vec<(&'static str, String)>;

/// Where the cluster address came from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Origin {
    /// The command line, or a file that it names.
    #[default]
    CommandLine,
    /// The context with this name.
    Context(String),
    /// Nowhere: the default address is used.
    Fallback,
}

impl ParsedArgs {
    /// Whether the command was invoked as `ottla NAME` rather than by a Kafka script name.
    pub(crate) fn is_native(&self) -> bool {
        is_native(&self.program)
    }

    /// Names the cluster for messages about changes: `prod (a:9092)`.
    pub(crate) fn cluster_label(&self) -> String {
        let address = self.values(self.address_option()).first().copied().unwrap_or_default();
        match &self.origin {
            Origin::Context(name) => format!("{name} ({address})"),
            Origin::CommandLine | Origin::Fallback => address.to_owned(),
        }
    }

    /// Returns the suffix that names the cluster in a message, if a context selected it.
    pub(crate) fn context_suffix(&self) -> String {
        match &self.origin {
            Origin::Context(_) if self.is_native() => format!(" on {}", self.cluster_label()),
            _ => String::new(),
        }
    }
}
