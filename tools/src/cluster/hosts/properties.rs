//! Derives each host's `server.properties` from the hosts file and from the files that are already
//! installed.
//!
//! The hosts file alone describes only a new cluster. Once a cluster exists, editing the file must
//! not renumber its nodes, drop voters, lower its replication defaults or abandon data.

use super::file::Host;
use crate::secure::{NODE_KEYSTORE, common_settings};

const VOTERS: &str = "controller.quorum.voters";

/// The value of `key` in a file that [`generate`] wrote.
fn value<'a>(file: &'a str, key: &str) -> Option<&'a str> {
    let pairs = file.lines().filter_map(|line| line.split_once('='));
    pairs.filter(|(other, _)| other.trim() == key).map(|(_, value)| value.trim()).next_back()
}

/// Whether [`generate`] wrote this file for a secure cluster.
pub(super) fn is_secure(file: &str) -> bool {
    value(file, "ssl.keystore.location") == Some(NODE_KEYSTORE)
        && value(file, "ottla.scram.bootstrap.file").is_some()
}

/// The listeners of a broker at `address`. In a secure cluster, clients log in with SCRAM, and
/// other brokers present their certificates on a listener of their own.
fn broker_listeners(address: &str, port: u16, is_secure: bool) -> String {
    match is_secure {
        true => format!("SASL_SSL://{address}:{port},BROKER://{address}:{}", u32::from(port) + 2),
        false => format!("PLAINTEXT://{address}:{port}"),
    }
}

fn security_settings(host: &Host) -> Vec<(&'static str, String)> {
    let mut settings = common_settings(str::to_owned);
    let map = "SASL_SSL:SASL_SSL,BROKER:SSL,CONTROLLER:SSL";
    settings.push(("listener.security.protocol.map", map.to_owned()));
    // On a listener with SASL, this common setting has no effect.
    settings.push(("ssl.client.auth", "required".to_owned()));
    settings.extend(host.is_broker().then(|| ("inter.broker.listener.name", "BROKER".to_owned())));
    settings
}

/// Opens the console, the registry and the connectors on the loopback interface of a broker. A
/// cluster that was installed without them, or that is secured by hand, gets no further port.
fn http_settings(host: &Host, cluster: &str, is_secure: bool) -> Vec<(&'static str, String)> {
    const LISTENER: &str = "ottla.http.listener";
    const REQUIRED: &str = "ottla.http.listener.required";
    const BY_HAND: [&str; 6] =
        [LISTENER, "authorizer.", "listener.", "max.connections.per.ip", "sasl.", "ssl."];
    let url = if is_secure { "https://127.0.0.1:8081" } else { "http://127.0.0.1:8081" };
    let is_by_hand = |(key, _): &(String, String)| BY_HAND.iter().any(|it| key.starts_with(it));
    let is_wanted = cluster.is_empty() || value(cluster, REQUIRED) == Some("false");
    if !is_wanted || host.settings.iter().any(is_by_hand) {
        return Vec::new();
    }
    // A controller's file gets this key too, because a new host follows the first file.
    let mut settings = vec![(REQUIRED, "false".to_owned())];
    settings.extend(host.is_broker().then(|| (LISTENER, url.to_owned())));
    // Users log in with their passwords; only nodes have certificates.
    settings.extend(is_secure.then(|| ("listener.name.http.ssl.client.auth", "none".to_owned())));
    settings
}

/// The host's entry in the voter list.
fn voter_entry(host: &Host) -> String {
    format!("{}@{}:{}", host.id, host.address(), host.port + 1)
}

/// The voter list of a new cluster: the first one, three or five hosts.
fn initial_voters(hosts: &[Host]) -> Vec<String> {
    let may_vote = |host: &&Host| host.setting("process.roles") != Some("broker");
    let candidates: Vec<String> = hosts.iter().filter(may_vote).map(voter_entry).collect();
    let count = match candidates.len() {
        0..3 => 1,
        3..5 => 3,
        _ => 5,
    };
    candidates.into_iter().take(count).collect()
}

/// Returns the properties file of each host. `existing` has the file that is installed on each, or
/// an empty text.
pub(super) fn generate(
    hosts: &[Host],
    existing: &[&str],
    is_secure: bool,
) -> Result<Vec<String>, String> {
    // A new host follows the cluster that exists on the others.
    let first = existing.iter().copied().find(|file| !file.is_empty()).unwrap_or_default();
    let files = hosts.iter().zip(existing).map(|(host, own)| {
        check_identity(host, own)?;
        render(host, hosts, if own.is_empty() { first } else { own }, is_secure)
    });
    files.collect()
}

/// Fails if the host's line no longer describes the node that is installed there.
fn check_identity(host: &Host, installed: &str) -> Result<(), String> {
    let name = &host.name;
    if let Some(id) = value(installed, "node.id").filter(|id| *id != host.id.to_string()) {
        return Err(format!(
            "{name} is node {id}, but the hosts file now makes it node {}: add node.id={id} to its \
             line",
            host.id
        ));
    }
    let wanted = host.setting("log.dirs").unwrap_or("data");
    let mut dirs = value(installed, "log.dirs").into_iter().flat_map(|dirs| dirs.split(','));
    match dirs.find(|dir| wanted.split(',').all(|kept| kept != *dir)) {
        Some(dir) => Err(format!(
            "{name} has data in {dir}, but the hosts file gives it log.dirs={wanted}: list {dir} \
             there, or move the data and edit server.properties on the host too"
        )),
        None => Ok(()),
    }
}

/// Returns the properties file of one host. `cluster` is a file of the existing cluster, or empty.
fn render(host: &Host, hosts: &[Host], cluster: &str, is_secure: bool) -> Result<String, String> {
    let initial = initial_voters(hosts);
    // A cluster may gain voters through the hosts file, but not lose any: only its metadata
    // decides that, and a node that is left out of the list would not start as a controller.
    let is_covered = |list: &&str| list.split(',').all(|it| initial.iter().any(|own| own == it));
    let kept = value(cluster, VOTERS).filter(|list| !is_covered(list));
    let voters = host.setting(VOTERS).or(kept).map_or_else(|| initial.join(","), str::to_owned);
    let listed = voters.split(',').find(|entry| entry.starts_with(&format!("{}@", host.id)));
    if let Some(entry) = listed.filter(|entry| *entry != voter_entry(host))
        && host.setting(VOTERS).is_none()
    {
        return Err(format!(
            "the cluster has the voter {entry}, but the hosts file has {}: give a new host an \
             unused node.id, or put the new {VOTERS} on every line",
            voter_entry(host)
        ));
    }
    let votes =
        host.setting("process.roles").map_or(listed.is_some(), |it| it.contains("controller"));
    // A controller does not start with a voter list that omits it.
    let voters = match votes && listed.is_none() {
        true => format!("{voters},{}", voter_entry(host)),
        false => voters,
    };
    let (address, port) = (host.address(), host.port);
    let listeners = [
        host.is_broker().then(|| broker_listeners("", port, is_secure)),
        votes.then(|| format!("CONTROLLER://:{}", port + 1)),
    ];
    let replicas = hosts.iter().filter(|host| host.is_broker()).count().clamp(1, 3);
    let at_least = |key: &'static str, count: usize| {
        let installed = value(cluster, key).and_then(|text| text.parse::<usize>().ok());
        (key, count.max(installed.unwrap_or(0)).to_string())
    };
    let mut own = vec![
        ("node.id", host.id.to_string()),
        ("process.roles", if votes { "broker,controller" } else { "broker" }.to_owned()),
        (VOTERS, voters),
        ("controller.listener.names", "CONTROLLER".to_owned()),
        ("listeners", listeners.into_iter().flatten().collect::<Vec<_>>().join(",")),
        ("log.dirs", "data".to_owned()),
        at_least("default.replication.factor", replicas),
        at_least("offsets.topic.replication.factor", replicas),
        at_least("min.insync.replicas", replicas.div_ceil(2)),
    ];
    if host.is_broker() {
        own.push(("advertised.listeners", broker_listeners(address, port, is_secure)));
    }
    if is_secure {
        own.extend(security_settings(host));
    }
    own.extend(http_settings(host, cluster, is_secure));
    let own = own.iter().filter(|(key, _)| host.setting(key).is_none());
    let own = own.map(|(key, value)| format!("{key}={value}\n"));
    let more = host.settings.iter().map(|(key, value)| format!("{key}={value}\n"));
    Ok(own.chain(more).collect())
}

#[cfg(test)]
mod tests {
    use super::super::file::parse;
    use super::*;

    /// The files for the hosts file `now`, where `before` was installed earlier.
    fn edited(before: &str, now: &str) -> Result<Vec<String>, String> {
        let (before, now) = (parse(before).unwrap(), parse(now).unwrap());
        let files = generate(&before, &vec![""; before.len()], false).unwrap();
        let installed = |host: &Host| {
            let at = before.iter().position(|old| old.name == host.name);
            at.map_or("", |at| files[at].as_str())
        };
        generate(&now, &now.iter().map(installed).collect::<Vec<_>>(), false)
    }

    #[test]
    fn a_new_cluster_gets_an_odd_number_of_voters() {
        let files = edited("other", "a\nroot@b port=9192 log.dirs=/data\nc\nd").unwrap();
        assert_eq!(value(&files[1], VOTERS), Some("1@a:9093,2@b:9193,3@c:9093"));
        assert!(files[1].contains("log.dirs=/data\n") && !files[1].contains("log.dirs=data"));
        assert_eq!(value(&files[3], "process.roles"), Some("broker"));
    }

    #[test]
    fn removing_a_line_leaves_the_other_nodes_as_they_are() {
        let all = edited("a\nb\nc", "a\nb\nc").unwrap();
        assert_eq!(edited("a\nb\nc", "a\nb").unwrap(), all[..2]);
        assert!(edited("a\nb\nc", "a\nc").expect_err("refused").contains("add node.id=3"));
        assert_eq!(edited("a\nb\nc", "a\nc node.id=3").unwrap()[1], all[2]);
    }

    #[test]
    fn only_a_new_cluster_gets_an_http_listener() {
        let listener = |file: &str| value(file, "ottla.http.listener").map(str::to_owned);
        let files = edited("a", "a\nb ottla.http.listener=\nc ssl.client.auth=required").unwrap();
        assert_eq!(listener(&files[0]).unwrap(), "http://127.0.0.1:8081");
        assert_eq!(listener(&files[1]).unwrap(), "");
        assert_eq!(listener(&files[2]), None);
        let files = generate(&parse("a").unwrap(), &["node.id=1"], false).unwrap();
        assert_eq!(listener(&files[0]), None);
    }

    #[test]
    fn a_cluster_grows_by_new_lines() {
        let files = edited("a", "a\nb\nc").unwrap();
        assert_eq!(files, edited("other", "a\nb\nc").unwrap());
        let files = edited("a\nb\nc", "a\nb\nd node.id=4 process.roles=broker,controller").unwrap();
        assert_eq!(value(&files[2], VOTERS), Some("1@a:9093,2@b:9093,3@c:9093,4@d:9093"));
        assert_eq!(value(&files[2], "listeners"), Some("PLAINTEXT://:9092,CONTROLLER://:9093"));
    }

    #[test]
    fn a_voter_or_its_data_cannot_move_by_accident() {
        assert!(edited("a\nb\nc", "a\nb\nd").expect_err("refused").contains("3@c:9093"));
        assert!(edited("a log.dirs=/x", "a").expect_err("refused").contains("has data in /x"));
        assert!(edited("a log.dirs=/x", "a log.dirs=/x,/y").is_ok());
    }
}
