//! Determines how the program was invoked: as `ottla topics …`, or through a link as
//! `kafka-topics.sh …`.

use std::ffi::OsString;
use std::path::Path;

/// Whether the script of a command does not start with `kafka-`.
fn is_unprefixed(command: &str) -> bool {
    command.starts_with("zookeeper-") || command.starts_with("connect-")
}

/// The names of Kafka's script for a command, without and with `.sh`.
pub(crate) fn script_names(command: &str) -> [String; 2] {
    let prefix = if is_unprefixed(command) { "" } else { "kafka-" };
    [format!("{prefix}{command}"), format!("{prefix}{command}.sh")]
}

/// A command invocation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Invocation {
    /// The command name, such as `topics`.
    pub(crate) name: String,
    /// The name shown in usage messages: `ottla topics`, or the link as it was typed.
    pub(crate) program: String,
    /// The arguments after the command name.
    pub(crate) args: Vec<String>,
    /// Whether the command was invoked as `ottla NAME` rather than by a Kafka script name.
    pub(crate) is_native: bool,
}

impl Invocation {
    /// Takes the command name from the program name, or else from the first argument.
    pub(crate) fn of(args: impl IntoIterator<Item = OsString>) -> Self {
        let mut args = args.into_iter().map(|arg| arg.to_string_lossy().into_owned());
        let program = args.next().unwrap_or_default();
        let base = Path::new(&program).file_name().map(|name| name.to_string_lossy().into_owned());
        let base = base.unwrap_or_default();
        let plain = base.strip_suffix(".sh").unwrap_or(&base);
        if let Some(name) = plain.strip_prefix("kafka-").or(is_unprefixed(plain).then_some(plain)) {
            let (name, program) = (name.to_owned(), base.clone());
            return Self { name, program, args: args.collect(), is_native: false };
        }
        let name = args.next().unwrap_or_default();
        Self { program: format!("ottla {name}"), name, args: args.collect(), is_native: true }
    }

    /// Returns the invocation as an argument list for clap.
    pub(crate) fn argv(&self) -> Vec<String> {
        let name = (!self.name.is_empty()).then(|| self.name.clone());
        let mut line = vec!["ottla".to_owned()];
        line.extend(name);
        line.extend(self.args.iter().cloned());
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(line: &str) -> Invocation {
        Invocation::of(line.split(' ').map(OsString::from))
    }

    #[test]
    fn links_name_the_command() {
        for line in
            ["/usr/bin/kafka-topics.sh --list", "kafka-topics --list", "./ottla topics --list"]
        {
            let call = of(line);
            assert_eq!(
                (call.name.as_str(), call.args.as_slice()),
                ("topics", &["--list".into()][..])
            );
        }
        assert_eq!(of("bin/kafka-topics.sh").program, "kafka-topics.sh");
        assert_eq!(of("bin/zookeeper-server-stop.sh").name, "zookeeper-server-stop");
        assert_eq!(of("ottla topics").program, "ottla topics");
    }

    #[test]
    fn clap_sees_an_ordinary_line() {
        assert_eq!(of("ottla").argv(), ["ottla"]);
        assert_eq!(of("kafka-server-start.sh f").argv(), ["ottla", "server-start", "f"]);
    }
}
