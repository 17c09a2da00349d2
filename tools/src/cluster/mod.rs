//! `kafka-cluster`: shows the cluster id and endpoints, and dispatches the commands that operate on
//! a whole cluster.

mod balance;
mod cancel_moves;
mod decommission;
mod dev;
mod hosts;
mod load;
mod moves;
mod status;

use ottla_client::messages::describe_cluster_response::DescribeClusterBroker;
use ottla_client::{Admin, ClientConfig};
use serde_json::{Value, json};

use super::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, left, widest};

/// The definition of `ottla cluster`, also run as `kafka-cluster`.
pub const TOOL: Tool = Tool {
    name: "cluster",
    about: "Start, inspect, balance and restart a cluster; remove brokers",
    actions: &[
        Action::reads("cluster-id"),
        Action::reads("list-endpoints"),
        Action::reads("status"),
        Action::reads("balance"),
        Action::changes("balance --execute", "Move replicas and elect leaders"),
        Action::changes("cancel-moves", "Cancel all moves of replicas"),
        Action::changes("decommission", "Decommission the broker").previews(),
        Action::changes("unregister", "Unregister broker {id}"),
        Action::local("dev"),
        Action::local("start"),
        Action::interrupts("restart", "Restart all nodes").aimed_at(hosts::targets),
        Action::changes("stop", "Stop all nodes").aimed_at(hosts::targets),
    ],
    spec,
    run,
};

fn spec() -> Spec {
    let unregister = any_connection()
        .example("--id 3")
        .value("id", Kind::Integer, "id", "The id of the broker to unregister.")
        .short("i")
        .required()
        .flag("force", "Unregister the broker even if it still has replicas.")
        .ottla_only();
    let endpoints = any_connection().flag("include-fenced-brokers", "Include fenced brokers.");
    Spec::argparse4j()
        .example("cluster-id --bootstrap-server localhost:9092")
        .examples(&["dev 3", "balance", "decommission 4", "start --hosts hosts.txt"])
        .command("cluster-id", "Print the cluster id", any_connection())
        .command("unregister", "Unregister a permanently removed broker", unregister)
        .command("list-endpoints", "List the broker or controller endpoints", endpoints)
        .command(
            "balance",
            "Balance replicas and leaders across the brokers",
            balance::spec(connection()),
        )
        .command(
            "decommission",
            "Move all replicas off a broker and unregister it",
            decommission::spec(connection()),
        )
        .command("cancel-moves", "Cancel all moves of replicas", connection())
        .command("start", "Start brokers on remote hosts over ssh", hosts::start_spec())
        .command("restart", "Restart or upgrade remote hosts, one at a time", hosts::restart_spec())
        .command("stop", "Stop the brokers on remote hosts", hosts::spec())
        .command("status", "Show the nodes and the health of the cluster", status::spec())
        .command("dev", "Run a local development cluster (3 brokers by default)", dev::spec())
}

/// The options of a command that works with the brokers or with the controllers.
fn any_connection() -> Spec {
    connection().bootstrap_controller().short("C").group(1)
}

fn connection() -> Spec {
    Spec::argparse4j()
        .bootstrap()
        .short("b")
        .group(1)
        .command_config()
        .short("c")
        .old_name("config", Kind::File, "command-config")
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let Some((command, given)) = given.command() else { return Ok(()) };
    if command == "dev" {
        return dev::run(given, out);
    }
    if command == "status" && !given.has("hosts") {
        return status::run(given, out);
    }
    if matches!(command, "start" | "restart" | "stop" | "status") {
        return hosts::run(command, given, out);
    }
    let config = client(given, out)?;
    given.exclude("include-fenced-brokers", &["bootstrap-controller"])?;
    block_on(async {
        let admin = given.start_admin(config)?;
        match command {
            "cluster-id" => {
                let id = admin.describe_cluster().await?.cluster_id;
                given.report(&json!({"clusterId": id.as_str()}), &format!("Cluster ID: {id}"), out)
            }
            "balance" => balance::run(&admin, given, out).await,
            "cancel-moves" => cancel_moves::run(&admin, given, out).await,
            "decommission" => decommission::run(&admin, given, out).await,
            "unregister" => decommission::unregister(&admin, given, out).await,
            _ => list_endpoints(&admin, given, out).await,
        }
    })
}

fn client(given: &ParsedArgs, out: &mut Out) -> Result<ClientConfig, Stop> {
    given.renamed(&[("config", "command-config")], out)?;
    given.client()
}

async fn list_endpoints(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let output = given.output()?;
    let cluster = admin.describe_cluster_with(given.has("include-fenced-brokers")).await?;
    crate::kit::warn_if_stale(admin, out).await;
    let are_controllers = given.uses_controllers();
    let shown: Vec<Value> = cluster
        .brokers
        .iter()
        .map(|broker| {
            json!({
                "id": broker.broker_id.0,
                "host": broker.host.as_str(),
                "port": broker.port,
                "rack": broker.rack.as_ref().map(|rack| rack.as_str()),
                "state": (!are_controllers).then_some(state(broker)),
                "endpointType": endpoint_type(are_controllers),
            })
        })
        .collect();
    if output.print(&Value::from(shown), out)? {
        return Ok(());
    }
    rows(&cluster.brokers, are_controllers).into_iter().try_for_each(|row| out.line(row))
}

fn state(broker: &DescribeClusterBroker) -> &'static str {
    if broker.is_fenced { "fenced" } else { "unfenced" }
}

fn endpoint_type(are_controllers: bool) -> &'static str {
    if are_controllers { "controller" } else { "broker" }
}

/// Formats Kafka's table: the host and rack columns fit their content, the others have fixed
/// widths. Controllers have no state.
fn rows(brokers: &[DescribeClusterBroker], are_controllers: bool) -> Vec<String> {
    let racks: Vec<&str> = brokers
        .iter()
        .filter_map(|broker| broker.rack.as_ref().map(|rack| rack.as_str()))
        .collect();
    let host = widest(brokers.iter().map(|broker| broker.host.as_str()), 0);
    let rack = if racks.is_empty() { 10 } else { widest(racks, 0) };
    let row = |cells: [&str; 6]| {
        const STATE: usize = 4;
        let widths = [10, host, 10, rack, 10, 15];
        let mut cells: Vec<String> =
            cells.iter().zip(widths).map(|(cell, width)| left(cell, width)).collect();
        if are_controllers {
            cells.remove(STATE);
        }
        cells.join(" ")
    };
    let mut rows = vec![row(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"])];
    for broker in brokers {
        let (id, port) = (broker.broker_id.0.to_string(), broker.port.to_string());
        let rack = broker.rack.as_ref().map_or("null", |rack| rack.as_str());
        let kind = endpoint_type(are_controllers);
        rows.push(row([&id, broker.host.as_str(), &port, rack, state(broker), kind]));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_column_fits_its_content() {
        let broker = DescribeClusterBroker::default()
            .with_broker_id(1.into())
            .with_host("broker-one.example".into())
            .with_port(9092);
        let rows = rows(&[broker], false);
        assert_eq!(
            rows,
            [
                "ID         HOST               PORT       RACK       STATE      ENDPOINT_TYPE  ",
                "1          broker-one.example 9092       null       unfenced   broker         ",
            ]
        );
    }
}
