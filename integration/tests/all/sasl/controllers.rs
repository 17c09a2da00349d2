//! Kafka's tools and Ottla's commands with `--bootstrap-controller`.

use ottla_integration::cluster::free_ports;
use ottla_integration::tools::Java;
use ottla_integration::wait::wait_for;
use ottla_integration::{OttlaCluster, OttlaOptions};

use super::{AUTHORIZER, Home, LIMIT, PLAIN, SECRET, login};
use crate::cluster::stall_tolerant;
use crate::kafka_tools::{run_tool, start_tools};

const DENIED: &str = "ClusterAuthorizationException";

/// A node whose controller listener requires a login. Its client listener is open to everybody.
fn node() -> OttlaOptions {
    let users = ["node", "admin", "alice"].map(|user| format!("user_{user}=\"{SECRET}\""));
    let jaas = format!("{PLAIN} username=\"node\" password=\"{SECRET}\" {};", users.join(" "));
    stall_tolerant(OttlaOptions::default())
        .set("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("sasl.mechanism.controller.protocol", "PLAIN")
        .set("listener.name.controller.plain.sasl.jaas.config", jaas)
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:admin;User:ANONYMOUS")
        .set("ottla.cores", 1)
}

/// The class of Kafka's tool that has this name in Ottla.
fn class_of(tool: &str) -> &'static str {
    match tool {
        "acls" => "org.apache.kafka.tools.AclCommand",
        "cluster" => "org.apache.kafka.tools.ClusterTool",
        "configs" => "org.apache.kafka.tools.ConfigCommand",
        "features" => "org.apache.kafka.tools.FeatureCommand",
        "metadata-quorum" => "org.apache.kafka.tools.MetadataQuorumCommand",
        "reassign-partitions" => "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
        other => panic!("there is no tool {other}"),
    }
}

/// Commands that succeed, with a part of their output. `@` stands for the address and the login.
const COMMANDS: [(&str, &str); 12] = [
    ("cluster cluster-id @", "Cluster ID: "),
    ("cluster list-endpoints @", "null       controller"),
    ("metadata-quorum @ describe --status", "CONTROLLER://127.0.0.1:"),
    ("features @ describe", "Feature: eligible.leader.replicas.version"),
    ("features @ upgrade --feature kraft.version=1", "kraft.version was upgraded to 1."),
    ("configs @ --alter --broker-defaults --add-config log.retention.ms=7200000", "Completed"),
    ("configs @ --describe --broker-defaults", "log.retention.ms=7200000"),
    ("configs @ --alter --broker 1 --add-config log.retention.ms=9000000", "Completed"),
    ("configs @ --describe --broker 9 --all", "process.roles=controller"),
    ("acls @ --add --allow-principal User:alice --operation Describe --cluster", ""),
    ("acls @ --list", "principal=User:alice"),
    ("reassign-partitions @ --list", "No partition reassignments found."),
];

#[test]
#[ignore = "gate"]
fn tools_reach_the_controllers_with_their_login_and_rights() {
    let (home, mut cluster) = (Home::new(), OttlaCluster::start_single(&node()));
    let (broker, options) = (cluster.node(1).bootstrap(), cluster.node(1).options().clone());
    let combined = options.get("controller.quorum.bootstrap.servers").unwrap().to_owned();
    let dedicated = format!("127.0.0.1:{}", free_ports(1)[0]);
    let dir = tempfile::tempdir().unwrap();
    let _controller = options
        .set("node.id", 9)
        .set("process.roles", "controller")
        .set("listeners", format!("CONTROLLER://{dedicated}"))
        .spawn(dir.path());
    let access = |user: &str, address: &str| {
        let settings = login("PLAIN", user, SECRET);
        let file = home.write(user, &format!("security.protocol=SASL_PLAINTEXT\n{settings}\n"));
        format!("--bootstrap-controller {address} --command-config {}", file.display())
    };
    let (admin, alice) = (access("admin", &dedicated), access("alice", &combined));
    wait_for("the controller to serve", LIMIT, || {
        home.ottla(&format!("cluster list-endpoints {admin}")).ok()?.find("\n9 ")
    });

    let mut tools = start_tools(Java::fetch(), home.0.path());
    let mut kafka = |line: &str| {
        let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        let outcome = run_tool(&mut tools, class_of(&words[0]), &words[1..], "");
        if outcome.exit == 0 { Ok(outcome.out) } else { Err(outcome.out + &outcome.err) }
    };
    for (command, text) in COMMANDS {
        let line = command.replace('@', &admin);
        for result in [home.ottla(&line), kafka(&line)] {
            assert!(result.as_ref().is_ok_and(|it| it.contains(text)), "{command}: {result:?}");
        }
    }

    // Describe on the cluster does not suffice, and Alter does not cover settings.
    let describe = format!("metadata-quorum {alice} describe --status");
    assert!(kafka(&describe).unwrap_err().contains(DENIED));
    assert!(home.ottla(&describe).is_err());
    let grant = "--add --allow-principal User:alice --operation Alter --cluster";
    home.ottla(&format!("acls {admin} {grant}")).unwrap();
    wait_for("the ACL", LIMIT, || home.ottla(&describe).ok());
    let alter = format!("configs {alice} --alter --broker-defaults --add-config num.io.threads=9");
    assert!(kafka(&alter).unwrap_err().contains(DENIED));

    let mismatch = kafka(&format!("cluster cluster-id --bootstrap-controller {broker}"));
    assert!(mismatch.unwrap_err().contains("not a controller endpoint"));
    let as_broker = admin.replace("--bootstrap-controller", "--bootstrap-server");
    assert!(kafka(&format!("acls {as_broker} --list")).unwrap_err().contains("METADATA"));
}
