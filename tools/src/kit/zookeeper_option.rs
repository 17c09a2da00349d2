//! Handles `--zookeeper`, which many Kafka tutorials still use. Commands that had it in Kafka look
//! up the brokers there; the others suggest the equivalent command.

use ottla_bridge::Ensemble;
use ottla_wire::base::host_and_port;

use super::secrets::shown;
use super::zookeeper::TIMEOUT;
use super::{ParsedArgs, Stop};

const BROKER_PORT: u16 = 9092;

/// Sets `--bootstrap-server` to the brokers that are registered in the ZooKeeper of `--zookeeper`.
pub(super) fn resolve(given: &mut ParsedArgs) -> Result<(), Stop> {
    if !given.has("zookeeper") || given.spec.allows_both_addresses && given.has("bootstrap-server")
    {
        return Ok(());
    }
    given.exclude("zookeeper", &["bootstrap-server"])?;
    let address = given.value("zookeeper")?.unwrap_or_default();
    let search = ottla_bridge::find_brokers(address, ottla_bridge::Listeners::Plaintext, TIMEOUT);
    let why = match actix::System::new().block_on(search) {
        Ok(brokers) if !brokers.is_empty() => {
            given.add("bootstrap-server", &brokers.join(","));
            return Ok(());
        }
        Ok(_) if given.args().iter().any(|word| word.contains("SCRAM-SHA-")) => {
            "SCRAM users are stored by the brokers, and none with a PLAINTEXT listener is \
             registered. For the first user, set ottla.scram.bootstrap.users=NAME=PASSWORD on \
             the brokers and restart them, or run `ottla storage format --add-scram` before their \
             first start. For other users, add --command-config and"
                .to_owned()
        }
        Ok(_) => format!(
            "no broker is registered in ZooKeeper at {address} with a PLAINTEXT listener: start \
             one with that zookeeper.connect, or"
        ),
        Err(error) => format!("cannot read the brokers from ZooKeeper at {address} ({error});"),
    };
    Err(suggest(&why, &given.program, given.args()).unwrap_or_else(|| Stop::error(why)))
}

/// Rejects `--zookeeper` for a command that does not have it.
pub(super) fn reject(program: &str, words: &[String]) -> Option<Stop> {
    suggest("this command has no --zookeeper;", program, words)
}

/// If `--zookeeper` is among `words`, returns an error that starts with `why` and shows the same
/// command with `--bootstrap-server`.
fn suggest(why: &str, program: &str, words: &[String]) -> Option<Stop> {
    let is_it = |word: &String| {
        let name = word.split('=').next().unwrap_or_default();
        name == "--zookeeper" || name == "-zookeeper"
    };
    let at = words.iter().position(is_it)?;
    let mut command = vec![program.to_owned()];
    let mut brokers = "localhost:9092".to_owned();
    let mut rest = words.iter().enumerate();
    while let Some((index, word)) = rest.next() {
        if index != at {
            command.push(quoted(shown(word)));
            continue;
        }
        let value = match word.split_once('=') {
            Some((_, value)) => Some(value.to_owned()),
            None => rest.next().map(|(_, value)| value.clone()),
        };
        brokers = value.map_or(brokers, |value| translated(&value));
        command.push(format!("--bootstrap-server {brokers}"));
    }
    // `command` is the user's command line with `--zookeeper` replaced by `--bootstrap-server`.
    Some(Stop::error(format!("{why} use a broker's address: {}", command.join(" "))))
}

/// Converts `zk1:2181,zk2:2181/chroot` to broker addresses on the same hosts.
fn translated(zookeeper: &str) -> String {
    let hosts = Ensemble::hosts(zookeeper).into_iter();
    let brokers: Vec<_> = hosts.map(|host| host_and_port(host, BROKER_PORT)).collect();
    if brokers.is_empty() { format!("localhost:{BROKER_PORT}") } else { brokers.join(",") }
}

/// Quotes an argument for the shell, if necessary.
fn quoted(word: &str) -> String {
    let safe = |c: char| c.is_ascii_alphanumeric() || "-_./:=,+@%^".contains(c);
    if !word.is_empty() && word.chars().all(safe) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(program: &str, words: &str) -> Option<String> {
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        reject(program, &words).and_then(|stop| stop.message().map(str::to_owned))
    }

    #[test]
    fn the_same_command_for_brokers() {
        let said = said("kafka-topics.sh", "--list --zookeeper a:2181,b:2181/kafka --topic a.*");
        let said = said.expect("an answer");
        let command = "kafka-topics.sh --list --bootstrap-server a:9092,b:9092 --topic 'a.*'";
        assert!(said.ends_with(command), "{said}");
        assert!(!said.contains('\n'), "{said}");
    }

    #[test]
    fn zookeepers_port_is_never_suggested() {
        assert_eq!(translated("zk:9999"), "zk:9092");
        assert_eq!(translated("zk"), "zk:9092");
        assert_eq!(said("ottla topics", "--list"), None);
        let bare = said("ottla topics", "--zookeeper").expect("an answer");
        assert!(bare.ends_with("ottla topics --bootstrap-server localhost:9092"), "{bare}");
    }
}
