//! How nodes form a cluster, and what they say while they wait for each other.

use std::process::Command;

use ottla_integration::{ChildProcess, OttlaCluster, OttlaOptions, binary};

use crate::backups::quorum_leader;
use crate::cluster_faults::{cluster_id, command_output, wait_for_line};

const SERVERS: &str = "controller.quorum.bootstrap.servers";

fn kill_all(cluster: &mut OttlaCluster) {
    (1..=3).for_each(|id| cluster.node(id).kill());
}

#[test]
fn an_emptied_first_address_waits_for_its_silent_peers() {
    let mut cluster = OttlaCluster::start_by_addresses(3, &OttlaOptions::default());
    let (bootstrap, id) = (cluster.node(1).bootstrap(), cluster_id(&cluster.node(1).data_dir()));
    wait_for_line("2 followers", || followers(&bootstrap));
    kill_all(&mut cluster);
    let dir = tempfile::tempdir().expect("a directory");
    let first = cluster.node(1).options().spawn(dir.path());
    // The node responds like this only after more than a second.
    wait_for_line("waiting for controllers 127.0.0.1:", || command_output("doctor", &bootstrap));
    cluster.start_again(&[2, 3]);
    wait_for_line(" serves ", || first.output());
    assert_eq!(cluster_id(&dir.path().join("data")), id);
}

#[test]
fn an_emptied_voter_that_the_majority_needs_joins_with_the_advised_voter_list() {
    let mut cluster = OttlaCluster::start_by_addresses(2, &OttlaOptions::default());
    let bootstrap = cluster.bootstrap();
    wait_for_line("1 followers", || followers(&bootstrap));
    command_output("topics create kept", &bootstrap);
    let leader = quorum_leader(&cluster);
    let emptied = leader % 2 + 1;
    cluster.node(emptied).kill();
    wait_for_line("no quorum", || command_output("top --once", &cluster.node(leader).bootstrap()));

    let dir = tempfile::tempdir().expect("a directory");
    let options = cluster.node(emptied).options().clone().data_dir(dir.path().join("data"));
    let waiting = options.spawn(dir.path());
    wait_for_line("if that is not enough, list all voters", || waiting.output());
    drop(waiting);
    let (first, second) =
        options.get(SERVERS).and_then(|it| it.split_once(',')).expect("two addresses");
    let voters = format!("1@{first},2@{second}");
    let joined = options.set("controller.quorum.voters", voters).start();
    assert_eq!(command_output("topics", &joined.bootstrap()), "kept\n");
}

/// The number of followers in the metadata quorum.
fn followers(bootstrap: &str) -> String {
    let table = command_output("metadata-quorum describe --replication", bootstrap);
    format!("{} followers", table.matches("Follower").count())
}

#[test]
fn nodes_that_each_list_themselves_first_say_what_to_set() {
    // This cluster is started only to obtain the settings for two nodes.
    let mut cluster = OttlaCluster::start_by_addresses(2, &OttlaOptions::default());
    (1..=2).for_each(|id| cluster.node(id).kill());
    let [first, second] = [1, 2].map(|id| cluster.node(id).options().clone());
    let reversed: Vec<_> = first.get(SERVERS).expect("addresses").rsplit(',').collect();
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let one = first.spawn(dirs[0].path());
    let mistaken = second.clone().set(SERVERS, reversed.join(",")).spawn(dirs[1].path());
    let advice = format!("set the same {SERVERS} on all nodes");
    wait_for_line(&advice, || command_output("doctor", &cluster.node(1).bootstrap()));
    drop(mistaken);
    let two = second.spawn(dirs[1].path());
    [&one, &two].iter().for_each(|node| wait_for_line(" serves ", || node.output()));
    assert_eq!(cluster_id(&dirs[0].path().join("data")), cluster_id(&dirs[1].path().join("data")));
}

#[test]
#[ignore = "gate"]
fn the_tools_name_the_controllers_that_a_node_waits_for() {
    const WAITING: &str = "waiting for controllers 2 and 3";
    let mut cluster = OttlaCluster::start(3, &OttlaOptions::default());
    kill_all(&mut cluster);
    let (bootstrap, old_data) = (cluster.node(1).bootstrap(), cluster.node(1).data_dir());
    let dir = tempfile::tempdir().expect("a directory");
    // Once with the metadata of a cluster, and once before there is one.
    for data in [old_data, dir.path().join("empty")] {
        let _alone = cluster.node(1).options().clone().data_dir(&data).spawn(dir.path());
        wait_for_line(WAITING, || command_output("doctor", &bootstrap));
        wait_for_line(WAITING, || {
            let mut status = Command::new(binary::ottla());
            let status = status.arg("status").arg("--data").arg(&data).output().expect("it runs");
            String::from_utf8_lossy(&[status.stdout, status.stderr].concat()).into_owned()
        });
        let mut topics = Command::new(binary::ottla());
        topics.args(["topics", "--bootstrap-server", &bootstrap]);
        let log = data.with_extension("topics");
        let topics = ChildProcess::start("topics", &mut topics, &log).expect("it runs");
        wait_for_line(WAITING, || topics.output());
    }
}

#[test]
fn a_removed_controller_stays_an_observer_until_it_is_added() {
    let mut cluster = OttlaCluster::start(3, &OttlaOptions::default());
    let bootstrap = cluster.node(1).bootstrap();
    wait_for_line("Removed", || {
        command_output("metadata-quorum remove-controller -i 3", &bootstrap)
    });
    wait_for_line("runs as an observer", || cluster.node(3).log());
    cluster.node(3).restart();
    wait_for_line("1 followers", || followers(&bootstrap));
    let (data, file) =
        (cluster.node(3).data_dir(), tempfile::NamedTempFile::new().expect("a file"));
    std::fs::write(&file, format!("node.id=3\nlog.dirs={}\n", data.display())).expect("written");
    let add = format!("metadata-quorum add-controller --command-config {}", file.path().display());
    // This would be rejected if the node had become a voter by itself.
    wait_for_line("Added", || command_output(&add, &bootstrap));
    wait_for_line("2 followers", || followers(&bootstrap));
}

#[test]
fn a_new_id_at_the_address_of_a_voter_votes_only_after_that_is_removed() {
    const VOTERS: &str = "controller.quorum.voters";
    let mut cluster = OttlaCluster::start(3, &OttlaOptions::default());
    let bootstrap = cluster.node(1).bootstrap();
    cluster.node(3).kill();
    let dir = tempfile::tempdir().expect("a directory");
    let options = cluster.node(3).options().clone().data_dir(dir.path().join("data"));
    let voters = options.get(VOTERS).expect("voters").replace(",3@", ",4@");
    let _replacement = options.set("node.id", 4).set(VOTERS, voters).spawn(dir.path());
    wait_for_line("another voter has its address", || {
        cluster.node(1).log() + &cluster.node(2).log()
    });
    assert_eq!(followers(&bootstrap), "2 followers");
    wait_for_line("Removed", || {
        command_output("metadata-quorum remove-controller -i 3", &bootstrap)
    });
    wait_for_line("voters=[1, 2, 4]", || cluster.node(1).log() + &cluster.node(2).log());
}
