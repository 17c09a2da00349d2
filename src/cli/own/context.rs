//! `ottla context`: names for clusters, and the one that commands talk to.

use ottla_tools::kit::check_form;
use ottla_tools::kit::contexts::{Context, Contexts};

use crate::cli::failure::Failure;
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
    /// How the result is printed; as JSON it is all contexts, also after a change
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Add a cluster, or change it
    Add {
        /// What it is called
        name: String,
        /// Its addresses: host:port, separated by commas
        #[arg(value_name = "host:port", required_unless_present = "bootstrap_server")]
        address: Option<String>,
        /// Its addresses, as other commands take them
        #[arg(long, value_name = "host:port", conflicts_with = "address")]
        bootstrap_server: Option<String>,
        /// A property file for clients of this cluster
        #[arg(long, value_name = "F")]
        command_config: Option<String>,
        /// Let commands ask before they delete or overwrite something there, or insist on --yes;
        /// that holds until the context is removed
        #[arg(long)]
        protected: bool,
    },
    /// Make commands without --bootstrap-server talk to this cluster
    Use {
        /// What it is called
        name: String,
    },
    /// List the clusters; a star marks the one in use
    List,
    /// Remove a cluster
    Remove {
        /// What it is called
        name: String,
    },
}

/// Reads, changes and writes the file of contexts.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut contexts = Contexts::load().map_err(Failure::Context)?;
    let done = match &arguments.action {
        Action::Add { name, address, bootstrap_server, command_config, protected } => {
            let address = address.as_deref().or(bootstrap_server.as_deref()).unwrap_or_default();
            address.split(',').map(str::trim).try_for_each(check_form).map_err(Failure::Context)?;
            // Whoever changes its addresses does not mean to give up its protection.
            let protected = *protected || contexts.all.get(name).is_some_and(|it| it.protected);
            let context = Context {
                bootstrap_server: address.to_owned(),
                command_config: command_config.as_deref().map(whole).transpose()?,
                protected,
            };
            contexts.all.insert(name.clone(), context);
            format!(
                "Saved context {name} ({address}){}.",
                if protected { ", protected" } else { "" }
            )
        }
        Action::Use { name } => {
            known(&contexts, name)?;
            contexts.current = Some(name.clone());
            format!("Commands now talk to {name}.")
        }
        Action::Remove { name } => {
            known(&contexts, name)?;
            contexts.all.remove(name);
            contexts.current = contexts.current.filter(|current| current != name);
            format!("Removed context {name}.")
        }
        Action::List => return arguments.output.print(&table(&contexts), &json(&contexts)),
    };
    contexts.save().map_err(Failure::Context)?;
    // Scripts count on an empty standard output.
    eprintln!("{done}");
    arguments.output.print("", &json(&contexts))
}

/// The path as it is from anywhere: commands that use the context run in other directories.
fn whole(path: &str) -> Result<String, Failure> {
    let whole = std::path::absolute(path);
    let whole = whole.map_err(|error| Failure::Context(format!("cannot use '{path}': {error}")))?;
    Ok(whole.display().to_string())
}

fn known(contexts: &Contexts, name: &str) -> Result<(), Failure> {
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
        text.push('\n');
    }
    text
}
