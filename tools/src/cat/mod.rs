//! `ottla cat`: a kcat equivalent, with kcat's options, formats and messages.

mod consume;
mod group;
mod json;
mod list;
mod names;
mod options;
mod produce;
mod query;
mod settings;
mod text;

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use options::{EarlyExit, Mode, Options};
use ottla_client::{ClientConfig, ConsumerConfig};

use super::kit::contexts::Context;
use super::kit::{Cluster, Out, Properties, Source, Stop, block_on, contexts, remember_cluster};
use crate::clients::{consuming, producing};

const USAGE: &str = "Usage: ottla cat <options> [file1 file2 .. | topic1 topic2 ..]
       ottla cat <topic>   print the contents of a topic and exit

Mode:
  -P  produce     -C  consume     -L  list metadata     -Q  query offsets by time
  -G <group>      consume the topics given after the options as a group member

For most modes:
  -b <host:port,..>  bootstrap servers; default: the current context, or else (except when
                     producing) localhost:9092
  --context <name>   the cluster, as named in `ottla context list`
  --command-config <file>  a client properties file, instead of the default of -F
  -t <topic>         topic; with -Q: topic:partition:timestamp, repeatable
  -p <partition>     partition
  -D <delimiter>     message delimiter (default \\n)
  -K <delimiter>     key delimiter
  -c <count>         exit after this many messages
  -m <seconds>       metadata timeout (default 5)
  -F <file>          config file of property=value; default: $KCAT_CONFIG or ~/.config/kcat.conf
  -X <name>=<value>  set a property; -X list: supported names, -X dump: effective values
  -q / -v            quiet / verbose
  -V / -h            version / this help

Producing:
  -z <codec>         none, gzip, snappy, lz4 or zstd
  -k <key>           the key for messages that have none
  -H <name=value>    add a header; repeatable
  -Z                 send an empty key or message (with -K) as null
  -T                 also write the messages to standard output
  -l                 split the file at delimiters; otherwise each file is one message

Consuming:
  -o <offset>        beginning, end, stored, N, -N (before the end), s@ms (from), e@ms (until)
  -e                 exit once every partition has been read to its end
  -f <format>        %t topic, %p partition, %o offset, %T timestamp, %k key, %K key length,
                     %s payload, %S its length, %R the same in 4 bytes, %h headers, %% percent
  -J, --output json  print each message as a JSON object
  -s [key=|value=]<letters>  unpack: < > b B h H i I q Q c s $
  -Z                 print NULL for null
  -u                 unbuffered output

Examples:
  ottla cat orders
  ottla cat -C -t orders -o -10 -e -f '%o %s\\n'
";

/// kcat's options, passed through unparsed.
#[derive(Debug, clap::Args)]
#[group(skip)]
#[command(disable_help_flag = true)]
pub struct Arguments {
    /// kcat's options; -h lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

/// Runs the command as kcat would with these arguments.
pub fn run(arguments: &Arguments) -> ExitCode {
    let mut out = Out::new();
    let done = start(&arguments.words, &mut out);
    let flushed = out.flush().map_err(Stop::from);
    match done.and(flushed) {
        Ok(()) => ExitCode::SUCCESS,
        // kcat treats a closed stdout as a request to stop.
        Err(Stop::Closed) => ExitCode::SUCCESS,
        Err(stop) => stop.end(),
    }
}

fn start(words: &[String], out: &mut Out) -> Result<(), Stop> {
    let mut options = match options::parse(words) {
        Ok(options) => options,
        Err(EarlyExit::Help) => {
            out.write_all(USAGE.as_bytes())?;
            return Ok(());
        }
        Err(EarlyExit::List) => {
            out.write_all(settings::list().as_bytes())?;
            return Ok(());
        }
        Err(EarlyExit::Version) => {
            out.line(concat!("ottla ", env!("CARGO_PKG_VERSION"), ", as kcat 1.7"))?;
            return Ok(());
        }
        Err(EarlyExit::Unknown(word)) => return Err(usage(&format!("unknown argument: {word}"))),
        Err(EarlyExit::Fatal(text)) => return Err(settings::fatal(&text)),
        Err(EarlyExit::Plain(text)) => return Err(Stop::error(format!("% {text}"))),
    };
    let mut properties = settings::properties(&options)?;
    if options.dump {
        out.write_all(settings::dump(&properties).as_bytes())?;
        return Ok(());
    }
    apply_topic_shorthand(&mut options);
    let brokers = address(&options, &mut properties, contexts::resolve)?;
    let mode = mode(&mut options);
    check(mode, &options)?;
    work(mode, &options, &brokers, properties, out).map_err(as_kcat)
}

/// Adds kcat's `% ERROR:` prefix to messages from code shared with the other commands.
fn as_kcat(stop: Stop) -> Stop {
    match stop {
        Stop::Message(message, code) if !message.starts_with('%') => {
            Stop::Message(format!("% ERROR: {message}"), code)
        }
        other => other,
    }
}

fn work(
    mode: Mode,
    options: &Options,
    brokers: &str,
    mut properties: Properties,
    out: &mut Out,
) -> Result<(), Stop> {
    let client = client(brokers, &properties)?;
    match mode {
        Mode::Produce => {
            // Asking for it first keeps it from being reported as unused.
            _ = properties.get("partitioner");
            let config = producing::configure(client, &properties)?;
            block_on(produce::produce(options, config, &properties, out))
        }
        Mode::List => block_on(list::list(options, client, out)),
        Mode::Query => block_on(query::query(options, client, out)),
        Mode::Consume => {
            let config = consumer(client, &properties)?;
            block_on(consume::consume(options, config, out))
        }
        Mode::Group => {
            properties.set("group.id", &options.group);
            let config = consumer(client, &properties)?;
            block_on(group::join(options, config, properties.group_protocol()?, out))
        }
    }
}

/// Chooses the bootstrap servers with the same precedence as the other commands: `-b` or `-X`,
/// `--context`, a config file, the current context, the default. If a context (a saved cluster
/// connection) is used, its client settings are added to `properties` as defaults.
fn address(
    options: &Options,
    properties: &mut Properties,
    resolve: impl FnOnce(Option<&str>) -> Result<Option<(String, Context)>, String>,
) -> Result<String, Stop> {
    let missing = || usage("-b <broker,..> missing");
    let given = properties.get("bootstrap.servers").map(str::to_owned);
    let is_inline = settings::has_inline_address(options);
    if is_inline && given.is_none() {
        // An empty `-b` or `-X` address, as from an unset shell variable, is an error. Falling back
        // to the current context or the default could select the wrong cluster.
        return Err(missing());
    }
    let inline = given.as_deref().filter(|_| is_inline);
    let named = options.context.as_deref();
    let cluster = Cluster::choose(inline, named, std::mem::take(properties), resolve)?;
    *properties = cluster.settings;
    // As with kcat, producing requires an explicit address.
    let has_default = options.mode.is_some_and(|mode| mode != Mode::Produce);
    (has_default || cluster.source != Source::Default)
        .then_some(cluster.bootstrap)
        .ok_or_else(missing)
}

fn usage(text: &str) -> Stop {
    Stop::error(format!("Error: {text}\ntry: ottla cat --help"))
}

/// Treats a lone argument without a mode as a topic to read to its end. kcat gives this form no
/// meaning.
fn apply_topic_shorthand(options: &mut Options) {
    if let ([topic], None, None) = (&options.words[..], options.mode, &options.topic) {
        options.topic = Some(topic.clone());
        options.words.clear();
        options.mode = Some(Mode::Consume);
        options.exit_at_end = true;
    }
}

/// Returns the explicit mode, or infers one from whether stdin is a terminal.
fn mode(options: &mut Options) -> Mode {
    if let Some(mode) = options.mode {
        return mode;
    }
    let (mode, doing) = match io::stdin().is_terminal() {
        true => (Mode::Consume, "Consuming (-C), because stdin is a terminal"),
        false => (Mode::Produce, "Producing (-P) from stdin"),
    };
    if options.verbosity > 0 {
        eprintln!("% {doing}");
    }
    options.mode = Some(mode);
    mode
}

fn check(mode: Mode, options: &Options) -> Result<(), Stop> {
    let needs_topic = matches!(mode, Mode::Produce | Mode::Consume);
    if needs_topic && options.topic.is_none() {
        return Err(usage("-t <topic> missing"));
    }
    if mode == Mode::Query && options.queries.is_empty() {
        return Err(usage("-t <topic>:<partition>:<offset_or_timestamp> missing"));
    }
    if !options.words.is_empty() && !matches!(mode, Mode::Produce | Mode::Group) {
        return Err(usage("positional arguments are only allowed with -P (files) and -G (topics)"));
    }
    let unpacks = options.key_pack.is_some() || options.payload_pack.is_some();
    if unpacks && !matches!(mode, Mode::Consume | Mode::Group) {
        return Err(settings::fatal("-s is only allowed when consuming: -C or -G"));
    }
    Ok(())
}

/// Builds a consumer configuration with librdkafka's defaults.
fn consumer(client: ClientConfig, properties: &Properties) -> Result<ConsumerConfig, Stop> {
    let mut properties = properties.clone();
    let reset = match properties.get("auto.offset.reset") {
        None | Some("largest" | "end") => "latest",
        Some("smallest" | "beginning") => "earliest",
        Some("error") => "none",
        Some(name) => name,
    };
    let reset = reset.to_owned();
    properties.set("auto.offset.reset", &reset);
    if properties.get("isolation.level").is_none() {
        properties.set("isolation.level", "read_committed");
    }
    consuming::configure(client, &properties)
}

fn client(brokers: &str, properties: &Properties) -> Result<ClientConfig, Stop> {
    // An address without a port uses Kafka's default port.
    let with_port = |address: &str| match address.trim().rsplit_once(':') {
        Some(_) => address.trim().to_owned(),
        None => format!("{}:9092", address.trim()),
    };
    let brokers: Vec<String> = brokers.split(',').map(with_port).collect();
    let mut config = ClientConfig::new(&brokers.join(","));
    properties.client(&mut config)?;
    config.auto_create_topics = true;
    config.api_timeout = config.api_timeout.max(Duration::from_secs(1));
    remember_cluster(&mut config);
    Ok(config)
}

#[cfg(test)]
mod address_tests;
