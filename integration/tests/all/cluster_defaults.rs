//! What a growing cluster keeps: its topic defaults, its producers and enough copies.

use std::time::Duration;

use kafka_protocol::messages::{FindCoordinatorRequest, InitProducerIdRequest, TransactionalId};
use ottla_integration::cluster::free_ports;
use ottla_integration::raw::RawClient;
use ottla_integration::{OttlaCluster, OttlaOptions, wait_for};

use crate::cluster_faults::{command_output, wait_for_line};
use crate::upgrade::previous_release;

#[test]
fn an_added_broker_takes_the_defaults_of_the_cluster_and_cannot_lower_its_retention() {
    let original = OttlaOptions::default().set("log.retention.hours", 2).set("num.partitions", 3);
    let mut cluster = OttlaCluster::start_single(&original);
    cluster.join(&OttlaOptions::default(), false);
    let added = cluster.node(2).bootstrap();
    let settings = || command_output("configs --describe --all --broker 2", &added);
    let doctor = || command_output("doctor", &added);
    wait_for_line("  log.retention.ms=7200000 ", settings);
    wait_for_line("  num.partitions=3 ", settings);
    wait_for_line("is 7200000 on broker 1; not set on broker 2", doctor);

    cluster.node(2).set("log.retention.ms", 1);
    cluster.node(2).restart();
    wait_for_line("  log.retention.ms=7200000 ", settings);
    wait_for_line("; 1 on broker 2: all use 7200000", doctor);
    wait_for_line("log.retention.ms=1 has no effect", || cluster.node(2).log());

    cluster.node(1).set("log.retention.ms", 1);
    cluster.node(1).restart();
    wait_for_line("  log.retention.ms=1 ", settings);
}

#[test]
#[ignore = "gate"]
fn a_default_survives_the_replacement_of_the_last_broker_that_set_it() {
    let plain = OttlaOptions::default();
    let for_ever = plain.clone().set("log.retention.ms", -1);
    let mut cluster = OttlaCluster::start_single(&for_ever);
    cluster.join(&for_ever, false);
    cluster.node(1).set("log.retention.ms", 1);
    cluster.node(1).restart();
    cluster.join(&plain, false);
    command_output("topics create t --replica-assignment 1", &cluster.node(1).bootstrap());

    cluster.node(2).stop();
    std::fs::remove_dir_all(cluster.node(2).data_dir()).unwrap();
    cluster.node(2).set("log.retention.ms", 1);
    cluster.start_again(&[2]);
    let replaced = cluster.node(2).bootstrap();
    wait_for_line("is 1 on brokers 1, 2; not set on broker 3: all use -1", || {
        command_output("doctor", &replaced)
    });
}

#[test]
fn a_lost_broker_without_replicas_does_not_hold_up_a_rolling_change() {
    let options = OttlaOptions::default().set("log.retention.ms", -1);
    let mut cluster = OttlaCluster::start_single(&options);
    cluster.join(&options, false);
    cluster.node(2).stop();
    let first = cluster.node(1).bootstrap();
    wait_for_line("fenced", || command_output("cluster status", &first));
    cluster.node(1).set("log.retention.ms", 1);
    cluster.node(1).restart();
    let settings = || command_output("configs --describe --all --broker 1", &first);
    wait_for_line("  log.retention.ms=1 ", settings);
    cluster.start_again(&[2]);
    wait_for_line("  log.retention.ms=-1 ", settings);
}

#[test]
fn the_schemas_require_two_replicas_once_they_get_three() {
    let options = OttlaOptions::default();
    let mut cluster = OttlaCluster::start_single(&options);
    let bootstrap = cluster.bootstrap();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("name.avsc");
    std::fs::write(&file, r#"{"type": "string"}"#).unwrap();
    command_output(&format!("schemas register name --file {}", file.display()), &bootstrap);
    for expected in ["min.insync.replicas=1", "min.insync.replicas=2"] {
        cluster.join(&options, false);
        wait_for_line(expected, || {
            command_output("topics --describe --topic _schemas", &bootstrap)
        });
    }
}

#[test]
#[ignore = "gate"]
fn a_grown_broker_keeps_three_copies_of_new_topics_and_doctor_names_the_cure_for_old_ones() {
    let options = OttlaOptions::default();
    let mut cluster = OttlaCluster::start_single(&options);
    let bootstrap = cluster.bootstrap();
    let run = |command: &str| command_output(command, &bootstrap);
    for (topic, replicas, minimum) in [("one", 1, 1), ("two", 2, 1), ("three", 3, 2)] {
        if replicas > 1 {
            cluster.join(&options, false);
        }
        run(&format!("topics --create --topic {topic}"));
        let expected = format!("Factor: {replicas}\tConfigs: min.insync.replicas={minimum}\n");
        wait_for_line(&expected, || run(&format!("topics --describe --topic {topic}")));
    }
    assert!(!run("configs --describe --topic three").contains("min.insync.replicas"));
    let settings = run("configs --describe --all --broker 1");
    assert!(settings.contains("  default.replication.factor=3 "), "{settings}");

    let (report, cure) = (run("doctor"), "cluster balance --replication-factor 3 --execute");
    assert!(report.contains("2 topics have fewer than 3") && report.contains(cure), "{report}");
    run(&format!("{cure} --sample 0"));
    for topic in ["one", "two"] {
        let describe = || run(&format!("topics --describe --topic {topic}"));
        wait_for_line("Factor: 3\tConfigs: min.insync.replicas=2\n", describe);
    }
    assert!(!run("doctor").contains("new topics would keep"));
}

#[test]
#[ignore = "gate"]
fn a_new_topic_waits_for_the_brokers_that_the_settings_list() {
    // This cluster is started and killed only to obtain the settings for three nodes.
    let mut cluster = OttlaCluster::start(3, &OttlaOptions::default());
    (1..=3).for_each(|id| cluster.node(id).kill());
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    OttlaOptions::default().data_dir(dirs[0].path().join("data")).start().stop();
    let bootstrap = cluster.node(1).bootstrap();
    let mut spawn = |id: u64| cluster.node(id).options().spawn(dirs[id as usize - 1].path());
    let first = spawn(1);
    wait_for_line(" serves ", || first.output());
    std::thread::scope(|scope| {
        let creation = scope.spawn(|| command_output("topics --create --topic t", &bootstrap));
        // A topic with its own replication factor does not wait.
        command_output("topics --create --topic own --replication-factor 1", &bootstrap);
        assert!(!creation.is_finished());
        let _others = [spawn(2), spawn(3)];
        creation.join().unwrap();
        wait_for_line("Factor: 3", || command_output("topics --describe --topic t", &bootstrap));
    });
}

/// The producer id of a transactional id, which changes if the cluster replaces its ids.
fn producer_id(port: u16) -> i64 {
    let find = FindCoordinatorRequest::default().with_key("till".into()).with_key_type(1);
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId("till".into())))
        .with_transaction_timeout_ms(60_000);
    wait_for("a producer id", Duration::from_secs(90), || {
        let mut client = RawClient::connect(port).ok()?;
        client.call(2, &find).ok()?;
        let response = client.call(4, &init).ok()?;
        (response.error_code == 0).then_some(response.producer_id.0)
    })
}

fn assert_growth_keeps_producer_ids(options: &OttlaOptions) {
    for is_killed in [false, true] {
        let mut broker = options.clone().set("transaction.state.log.num.partitions", 1).start();
        let before = producer_id(broker.port());
        match is_killed {
            true => broker.kill(),
            false => broker.stop(),
        }
        let controller = format!("127.0.0.1:{}", free_ports(1)[0]);
        let listeners = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}");
        let first_node = OttlaOptions::default()
            .data_dir(broker.data_dir())
            .set("node.id", 1)
            .set("process.roles", "broker,controller")
            .set("controller.listener.names", "CONTROLLER")
            .set("controller.quorum.bootstrap.servers", controller)
            .set("listeners", listeners)
            .start();
        assert_eq!(producer_id(first_node.port()), before, "killed: {is_killed}");
    }
}

#[test]
fn a_single_broker_that_becomes_a_cluster_keeps_its_producer_ids() {
    assert_growth_keeps_producer_ids(&OttlaOptions::default());
}

#[test]
#[ignore = "full: previous release"]
fn a_single_broker_that_is_upgraded_as_it_becomes_a_cluster_keeps_its_producer_ids() {
    assert_growth_keeps_producer_ids(&OttlaOptions::default().binary(previous_release()));
}
