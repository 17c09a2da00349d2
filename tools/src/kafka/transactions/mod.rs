//! `kafka-transactions`: lists, describes and aborts transactions (KIP-664).
//!
//! | file | what it does |
//! |---|---|
//! | `commands` | the subcommands of Kafka's tool |
//! | `open` | Ottla's own subcommand, which shows and aborts open transactions |

mod commands;
mod open;

use ottla_inspect::transactions::Scope;

use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on};

/// The definition of `ottla transactions`, also run as `kafka-transactions`.
pub const TOOL: Tool = Tool {
    name: "transactions",
    about: "Show transactions, and find and abort those that block consumers",
    actions: &[
        Action::reads("list"),
        Action::reads("describe"),
        Action::reads("describe-producers"),
        Action::reads("find-hanging"),
        Action::reads("open"),
        Action::changes("open --abort", "Abort open transactions"),
        Action::changes("abort", "Abort a transaction in {topic}"),
        Action::changes("forceTerminateTransaction", "Fence the producer of {transactionalId}"),
    ],
    spec,
    run,
};

fn spec() -> Spec {
    let list = Spec::argparse4j()
        .value("duration-filter", Kind::Long, "ms", "Only transactions older than this.")
        .value("transactional-id-pattern", Kind::Text, "regex", "Only ids that match.")
        .output();
    let with_id =
        |name| Spec::argparse4j().value(name, Kind::Text, "id", "The transactional id.").required();
    let producers = in_partition()
        .value("broker-id", Kind::Integer, "id", "Ask this replica instead of the leader.")
        .output();
    Spec::argparse4j()
        .example("list --bootstrap-server localhost:9092")
        .examples(&["--topic orders", "--abort", "describe --transactional-id billing-1"])
        .flag("version", "Print the Kafka release that this command is compatible with.")
        .short("v")
        .bootstrap()
        .required()
        .command_config()
        .command("list", "List the transactional ids", list)
        .command("describe", "Show the state of one id", with_id("transactional-id").output())
        .command("describe-producers", "Show the producers that a partition knows", producers)
        .command("abort", "Write an abort marker to one partition", abort_spec())
        .command("find-hanging", "Find old transactions unknown to coordinators", hanging_spec())
        .command(
            "forceTerminateTransaction",
            "Fence the producer of an id, which aborts its transaction",
            with_id("transactionalId").output(),
        )
        .command("open", "Explain or abort what holds consumers back (the default)", open_spec())
        .by_default()
}

fn in_partition() -> Spec {
    Spec::argparse4j()
        .value("topic", Kind::Text, "name", "The topic.")
        .required()
        .value("partition", Kind::Integer, "number", "The partition.")
        .required()
}

/// The options that narrow a search.
fn scoped() -> Spec {
    Spec::argparse4j().value("topic", Kind::Text, "name", "Search only this topic.").value(
        "partition",
        Kind::Integer,
        "number",
        "Search only this partition of it.",
    )
}

fn abort_spec() -> Spec {
    in_partition()
        .value("start-offset", Kind::Long, "offset", "The transaction's first offset.")
        .value("producer-id", Kind::Long, "id", "Or its producer, with the next two options.")
        .value("producer-epoch", Kind::Integer, "epoch", "The producer's epoch.")
        .value("coordinator-epoch", Kind::Integer, "epoch", "The epoch of its last coordinator.")
        .flag("force", "Write the marker even if a coordinator may still commit the transaction.")
        .ottla_only()
        .output()
}

fn hanging_spec() -> Spec {
    scoped()
        .value("broker-id", Kind::Integer, "id", "Search the replicas on this broker.")
        .value(
            "max-transaction-timeout",
            Kind::Integer,
            "minutes",
            "Ignore transactions that have written more recently than this.",
        )
        .default("15")
        .output()
}

fn open_spec() -> Spec {
    scoped()
        .value("producer-id", Kind::Long, "id", "Only the transactions of this producer.")
        .value("transactional-id", Kind::Text, "id", "Only the transactions with this id.")
        .flag(
            "abort",
            "Abort the transactions that no coordinator will end. With --transactional-id or \
             --producer-id, also one that is still running.",
        )
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let Some((command, options)) = given.command() else { return Ok(()) };
    block_on(async {
        let call = Call { given, options, admin: &given.admin()? };
        match command {
            "list" => call.list(out).await,
            "describe" => call.describe(out).await,
            "describe-producers" => call.describe_producers(out).await,
            "abort" => call.abort(out).await,
            "find-hanging" => call.find_hanging(out).await,
            "forceTerminateTransaction" => call.force_terminate(out).await,
            _ => call.open(out).await,
        }
    })
}

/// One run of a subcommand.
struct Call<'a> {
    /// The options before the subcommand.
    given: &'a ParsedArgs,
    /// The subcommand's own options.
    options: &'a ParsedArgs,
    admin: &'a ottla_client::Admin,
}

impl Call<'_> {
    /// Returns the topic and partition that the options select.
    fn scope(&self) -> Result<Scope, Stop> {
        let topic = self.options.value("topic")?.map(str::to_owned);
        let partition = self.options.number("partition")?;
        if topic.is_none() && partition.is_some() {
            return Err(self.options.usage("--partition needs --topic"));
        }
        Ok(Scope { topic, partition })
    }
}
