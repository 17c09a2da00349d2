//! A protected cluster is recognised at other addresses, also while its context is out of reach.

use std::fs;

use ottla_integration::{OttlaOptions, OttlaProcess, ZooKeeperProcess};
use tempfile::TempDir;

use crate::cli::fixture::{run, text};

const ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

/// A configuration directory with the protected context `prod`, which is not the current one.
struct Home(TempDir);

impl Home {
    fn protecting(address: &str) -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        home.set_reachable(true);
        home.expect(&format!("context add prod {address} --command-config c --protected"), "Saved");
        home
    }

    /// Without its client file, the context cannot connect.
    fn set_reachable(&self, is_reachable: bool) {
        let file = self.0.path().join("c");
        let done = if is_reachable { fs::write(file, "") } else { fs::remove_file(file) };
        done.unwrap();
    }

    fn set_memory(&self, json: &str) {
        fs::write(self.0.path().join("ottla/clusters.json"), json).unwrap();
    }

    #[track_caller]
    fn expect(&self, line: &str, wanted: &str) -> String {
        let output = run(self.0.path(), line, "");
        let said = text(&output.stderr) + &text(&output.stdout);
        assert!(said.contains(wanted), "{line}: {said}");
        said
    }
}

fn delete_connector(broker: &OttlaProcess) -> String {
    format!("connect delete absent --url {}", broker.http().url())
}

#[test]
#[ignore = "gate"]
fn a_url_is_judged_while_the_protected_context_is_out_of_reach() {
    let options = OttlaOptions::default().with_http();
    let prod = options.clone().start();
    let other = options.start();
    let home = Home::protecting(&prod.bootstrap());
    let assert_known = || {
        home.set_reachable(false);
        home.expect(&delete_connector(&prod), "is protected");
        assert!(!home.expect(&delete_connector(&other), "absent").contains("protected"));
    };
    assert_known();

    // A context of an earlier release has only its addresses, until it is used.
    home.set_memory("");
    home.expect(&delete_connector(&prod), "is protected");
    assert!(home.expect(&delete_connector(&other), "absent").starts_with("WARN"));
    home.set_reachable(true);
    home.expect("topics list --context prod", "");
    assert_known();

    // The cluster has been created anew at the same address.
    home.set_memory(&format!(r#"{{"{}": {{"id": "old", "brokers": []}}}}"#, prod.bootstrap()));
    home.expect(&delete_connector(&prod), "is protected");
    home.set_reachable(true);
    home.expect(&delete_connector(&other), "absent");
    assert!(
        !fs::read_to_string(home.0.path().join("ottla/clusters.json")).unwrap().contains("\"old\"")
    );
}

#[test]
#[ignore = "gate"]
fn the_cluster_id_protects_all_but_a_copy_that_runs_beside_the_original() {
    let options = OttlaOptions::default().with_http().set("ottla.cluster.id", ID);
    let prod = options.clone().start();
    let copy = options.start();
    let home = Home::protecting(&prod.bootstrap());
    let delete_topic = format!("topics delete absent -b {}", copy.bootstrap());
    let lines = [delete_topic, delete_connector(&copy)];
    for line in &lines {
        assert!(!home.expect(line, "absent").contains("protected"));
    }
    // The target may now be the original, which has moved.
    home.set_reachable(false);
    for line in &lines {
        home.expect(line, "is protected");
    }

    // While a cluster is stopped, its ZooKeeper lists no brokers.
    let zookeeper = ZooKeeperProcess::start();
    let shell = format!("zookeeper-shell {}", zookeeper.address());
    home.expect(&format!("{shell} create /cluster"), "");
    home.expect(&format!(r#"{shell} create /cluster/id {{"id":"{ID}"}}"#), "");
    home.expect(&format!("{shell} deleteall /cluster"), "is protected");
}

#[test]
fn a_hosts_file_may_name_another_listener_than_the_context() {
    let prod = OttlaOptions::default()
        .set("listeners", "PLAINTEXT://127.0.0.1:0,INNER://127.0.0.1:0")
        .set("advertised.listeners", "PLAINTEXT://127.0.0.1:0,INNER://127.0.0.1:1")
        .set("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,INNER:PLAINTEXT")
        .start();
    let home = Home::protecting(&prod.bootstrap());
    fs::write(home.0.path().join("hosts"), "127.0.0.1 port=1").unwrap();
    home.expect("cluster stop --hosts hosts --ssh false", "is protected");
    home.set_reachable(false);
    home.expect("cluster stop --hosts hosts --ssh false", "is protected");
}
