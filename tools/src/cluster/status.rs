//! `cluster status`: the nodes of a cluster, and a verdict on its health.

use ottla_config::spelling::size_text;
use ottla_inspect::status::{Assessment, BalancerStatus, NodeStatus, Verdict, assess};
use serde_json::json;

use crate::kit::{Out, ParsedArgs, Spec, Stop, aligned, block_on};

/// The options of `--hosts`, which is optional here, and those of a connection.
pub(super) fn spec() -> Spec {
    let mut spec = super::hosts::spec();
    spec.options.iter_mut().for_each(|option| option.required = false);
    spec.example("--bootstrap-server localhost:9092")
        .examples(&["--output json", "--hosts hosts.txt"])
        .bootstrap()
        .short("b")
        .command_config()
}

/// Prints the status, and exits with 1 unless the cluster is healthy.
pub(super) fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["bootstrap-server"])?;
    let config = given.client()?;
    let status = block_on(assess(config, true))?;
    given.report(&json!(status), &to_text(&status), out)?;
    if status.verdict == Verdict::Healthy { Ok(()) } else { Err(Stop::Exit(1)) }
}

fn or_else(value: Option<impl ToString>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |value| value.to_string())
}

fn to_text(status: &Assessment) -> String {
    let mut lines = vec![
        format!("Cluster ID:        {}", status.cluster_id),
        format!("Active controller: {}", or_else(status.active_controller, "none")),
        format!("Metadata level:    {}", level_text(status)),
        format!("Partitions:        {}", status.partitions),
        String::new(),
    ];
    lines.extend(table(&status.nodes));
    lines.extend(status.balancer.iter().flat_map(balancer_lines));
    lines.extend((!status.notes.is_empty()).then(String::new));
    lines.extend(status.notes.iter().map(|note| format!("Note: {note}")));
    lines.push(format!("\nStatus: {}", status.verdict.name()));
    lines.extend(status.problems.iter().map(|problem| format!("- {problem}")));
    lines.join("\n")
}

/// The balancer's mode, its obstacles and the moves in progress.
fn balancer_lines(balancer: &BalancerStatus) -> Vec<String> {
    let BalancerStatus { mode, moving, moves, queued, obstacles } = balancer;
    let mut lines = vec![format!("\nBalancer: {mode}, {moving} moving, {queued} queued")];
    lines.extend(obstacles.iter().map(|obstacle| format!("  {obstacle}")));
    let rows = moves.iter().map(|it| {
        let progress = it.copied_bytes.zip(it.bytes).map(|(copied, bytes)| {
            let percent = (copied * 100).checked_div(bytes).unwrap_or(100).min(100);
            format!("{percent}% of {}", size_text(bytes))
        });
        let name = format!("{}-{}", it.topic, it.partition);
        [name, it.from.clone(), it.to.clone(), it.reason.clone(), or_else(progress, "unknown")]
    });
    if !moves.is_empty() {
        lines.push(String::new());
        lines.extend(aligned(["PARTITION", "FROM", "TO", "REASON", "COPIED"], rows));
    }
    lines
}

/// The finalized level, and how to raise it if every node supports a higher one.
fn level_text(status: &Assessment) -> String {
    let common = status.nodes.iter().map(|node| node.supported_level).min().flatten();
    match status.level.zip(common) {
        Some((level, common)) if common > level => format!(
            "{level} (raise it with `ottla features upgrade --feature \
             ottla.metadata.level={common}`)"
        ),
        _ => or_else(status.level, "unknown"),
    }
}

fn table(nodes: &[NodeStatus]) -> Vec<String> {
    let head = ["ID", "ROLES", "ADDRESS", "VERSION", "MAX-LEVEL", "STATE", "LEADERS", "REPLICAS"];
    let rows = nodes.iter().map(|node| {
        [
            node.id.to_string(),
            node.roles.join(","),
            or_else(node.address.as_ref(), "-"),
            or_else(node.version.as_ref(), "unknown"),
            or_else(node.supported_level, "unknown"),
            node.state.name().to_owned(),
            node.leaders.to_string(),
            node.replicas.to_string(),
        ]
    });
    aligned(head, rows)
}
