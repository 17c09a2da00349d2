//! `ottla context`: named clusters, one of which is the default for all commands.

use ottla_tools::kit::contexts::{Context, Contexts};
use ottla_tools::kit::{Properties, check_address};

use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
    /// Output format; JSON lists all contexts, even after a change
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Add or update a context
    Add {
        /// The context name
        name: String,
        /// The bootstrap servers: host:port, comma-separated [default: those of --command-config]
        #[arg(value_name = "host:port")]
        #[arg(required_unless_present_any = ["bootstrap_server", "command_config"])]
        address: Option<String>,
        /// The bootstrap servers, given as an option as in other commands
        #[arg(long, value_name = "host:port", conflicts_with = "address")]
        bootstrap_server: Option<String>,
        /// A client properties file for this cluster
        #[arg(long, value_name = "F")]
        command_config: Option<String>,
        /// The URL for `ottla connect` [default: the one that the brokers report]
        #[arg(long, value_parser = http_url)]
        url: Option<String>,
        /// Require confirmation or --yes before commands change or delete anything in this
        /// cluster; stays set until the context is removed
        #[arg(long)]
        protected: bool,
    },
    /// Use this context for commands without --bootstrap-server
    Use {
        /// The context name
        name: String,
    },
    /// List the contexts; * marks the current one
    List,
    /// Remove a context
    Remove {
        /// The context name
        name: String,
    },
}

/// Loads the contexts file, applies the action and saves the file.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut contexts = Contexts::load().map_err(Failure::Context)?;
    let done = match &arguments.action {
        Action::Add { name, address, bootstrap_server, command_config, url, protected } => {
            let address = match address.as_ref().or(bootstrap_server.as_ref()) {
                Some(address) => address.clone(),
                None => address_in(command_config.as_deref().unwrap_or_default())?,
            };
            address
                .split(',')
                .map(str::trim)
                .try_for_each(check_address)
                .map_err(Failure::Context)?;
            // Re-adding an existing context, for example to change its addresses, keeps it
            // protected even without `--protected`.
            let protected = *protected || contexts.all.get(name).is_some_and(|it| it.protected);
            let context = Context {
                bootstrap_server: address.clone(),
                command_config: command_config.as_deref().map(absolute_path).transpose()?,
                url: url.clone(),
                protected,
            };
            contexts.all.insert(name.clone(), context);
            format!(
                "Saved context {name} ({address}){}.",
                if protected { ", protected" } else { "" }
            )
        }
        Action::Use { name } => {
            require_context(&contexts, name)?;
            contexts.current = Some(name.clone());
            format!("Switched to context {name}.")
        }
        Action::Remove { name } => {
            require_context(&contexts, name)?;
            contexts.all.remove(name);
            contexts.current = contexts.current.filter(|current| current != name);
            format!("Removed context {name}.")
        }
        Action::List => return arguments.output.print(&table(&contexts), &json(&contexts)),
    };
    contexts.save().map_err(Failure::Context)?;
    // The confirmation goes to stderr, because scripts rely on stdout being empty.
    eprintln!("{done}");
    if let Action::Add { name, .. } = &arguments.action
        && let Some(context) = contexts.all.get(name).filter(|it| it.protected)
        && let Err(why) = context.identify()
    {
        eprintln!("WARN {name} may not be recognised at other addresses until it responds: {why}");
    }
    arguments.output.print("", &json(&contexts))
}

fn http_url(text: &str) -> Result<String, &'static str> {
    let url = ottla_client::web_url(text).filter(|_| !text.contains([',', '@']));
    url.map(|_| text.to_owned()).ok_or("write a URL without a login, such as https://broker:8081")
}

/// Reads `bootstrap.servers` from a client properties file.
fn address_in(path: &str) -> Result<String, Failure> {
    let file = Properties::file(path).map_err(|error| Failure::Context(error.to_string()))?;
    let missing = || Failure::Context(format!("{path} has no bootstrap.servers: give the address"));
    file.get("bootstrap.servers").map(str::to_owned).ok_or_else(missing)
}

/// Makes the path absolute, because commands that use the context run in other directories.
fn absolute_path(path: &str) -> Result<String, Failure> {
    let whole = std::path::absolute(path);
    let whole = whole.map_err(|error| Failure::Context(format!("cannot use '{path}': {error}")))?;
    Ok(whole.display().to_string())
}

fn require_context(contexts: &Contexts, name: &str) -> Result<(), Failure> {
    match contexts.all.contains_key(name) {
        true => Ok(()),
        false => Err(Failure::Context(format!("there is no context '{name}'"))),
    }
}

fn json(contexts: &Contexts) -> serde_json::Value {
    let all = contexts.all.iter().map(|(name, context)| {
        serde_json::json!({
            "context": name,
            "bootstrapServer": context.bootstrap_server,
            "commandConfig": context.command_config,
            "url": context.url,
            "protected": context.protected,
            "inUse": contexts.current.as_ref() == Some(name),
        })
    });
    all.collect()
}

fn table(contexts: &Contexts) -> String {
    let mut text = String::new();
    for (name, context) in &contexts.all {
        let star = if contexts.current.as_ref() == Some(name) { '*' } else { ' ' };
        text.push_str(&format!("{star} {name}\t{}", context.bootstrap_server));
        if let Some(file) = &context.command_config {
            text.push_str(&format!("\t{file}"));
        }
        if context.protected {
            text.push_str("\tprotected");
        }
        if let Some(url) = &context.url {
            text.push_str(&format!("\t{url}"));
        }
        text.push('\n');
    }
    text
}
