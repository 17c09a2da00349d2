//! What `ottla connect` prints: tables, explanations and the progress of a snapshot.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use ottla_connect::{Progress, State, TaskStatus};
use ottla_tools::kit::printable_lines;
use serde_json::{Value, json};

use super::Outcome;
use super::rest::{Rest, encoded, path_of};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a connector runs without a snapshot before a wait ends. Reports of other workers lag.
const SETTLED_AFTER: Duration = Duration::from_secs(1);
/// A wait gives up after this long without a running task.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// A wait gives up after this many failed attempts.
const MAX_RETRIES: u32 = 5;

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Warns of the settings that a response lists as having no effect.
pub(super) fn warn_of_ignored(response: &Value) {
    if let keys @ [_, ..] = items(&response["ignored_settings"]) {
        let keys = Vec::from_iter(keys.iter().map(text)).join(", ");
        let keys = printable_lines(&keys);
        eprintln!("Warning: these settings have no effect: {keys}");
    }
}

/// Aligns the fields `columns` of each row.
pub(in crate::own) fn table(columns: &[&str], rows: &[Value]) -> String {
    let mut lines = vec![String::new(); rows.len() + 1];
    for column in columns {
        let cells =
            [column.to_uppercase()].into_iter().chain(rows.iter().map(|row| text(&row[column])));
        let width = cells.clone().map(|cell| cell.chars().count()).max().unwrap_or(0).min(100);
        lines.iter_mut().zip(cells).for_each(|(line, cell)| *line += &format!("{cell:width$}  "));
    }
    lines.iter().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

fn tasks(status: &Value) -> Vec<TaskStatus> {
    serde_json::from_value(status["tasks"].clone()).unwrap_or_default()
}

/// The most important thing to know about a task.
fn note(task: &TaskStatus) -> Option<String> {
    let progress = task.progress.as_ref().map(|Progress { label, done, total, .. }| match total {
        0 => format!("snapshot: {label}"),
        _ => format!("snapshot: {label}, {done} of about {total} rows"),
    });
    task.trace.clone().or(progress).or(task.warning.clone())
}

pub(super) async fn list(rest: &Rest) -> Outcome {
    let all = rest.get("/connectors?expand=status").await?;
    let row = |(name, connector): (&String, &Value)| {
        let (status, tasks) = (&connector["status"], tasks(&connector["status"]));
        json!({
            "name": name, "type": status["type"], "state": status["connector"]["state"],
            "tasks": tasks.len(), "records": tasks.iter().map(|it| it.records).sum::<u64>(),
            "note": tasks.iter().find_map(note).as_deref().and_then(|it| it.lines().next()),
        })
    };
    let rows = Vec::from_iter(all.as_object().into_iter().flatten().map(row));
    let text = match rows.is_empty() {
        true => "There are no connectors. Add one with `ottla connect create`.\n".to_owned(),
        false => table(&["name", "type", "state", "tasks", "records", "note"], &rows),
    };
    Ok((text, rows.into()))
}

pub(super) async fn plugins(rest: &Rest, class: Option<&str>) -> Outcome {
    let (route, columns): (_, &[_]) = match class {
        None => (String::new(), &["type", "class"]),
        Some(it) => {
            (format!("/{}/config", encoded(it)), &["name", "default_value", "documentation"])
        }
    };
    let all = rest.get(&format!("/connector-plugins{route}")).await?;
    Ok((table(columns, items(&all)), all))
}

/// The state, the tasks, the topics and what to do next.
async fn summary(rest: &Rest, name: &str, mut status: Value) -> Outcome {
    let state = text(&status["connector"]["state"]);
    let mut lines = format!("The {} {name} is {state}.\n", text(&status["type"]));
    for task in tasks(&status) {
        let TaskStatus { id, worker_id, records, skipped, .. } = &task;
        let place = if worker_id.is_empty() { "no worker" } else { worker_id };
        let state = text(&json!(task.state));
        lines += &format!("  Task {id} on {place}: {state}, {records} copied, {skipped} skipped\n");
        lines.extend(note(&task).map(|note| format!("    {note}\n")));
    }
    status["topics"] = rest.get(&path_of(name, "/topics")).await?[name]["topics"].clone();
    if let topics @ [_, ..] = items(&status["topics"]) {
        lines += &format!("  Topics: {}\n", Vec::from_iter(topics.iter().map(text)).join(", "));
    }
    lines += match &*state {
        "FAILED" => "Remove the cause, then use `ottla connect restart` or `ottla connect set`.\n",
        "RESTARTING" => "It retries by itself, from its committed offsets.\n",
        "PAUSED" | "STOPPED" => "`ottla connect resume` continues from its committed offsets.\n",
        _ => "",
    };
    Ok((lines, status))
}

pub(super) async fn explain(rest: &Rest, name: &str) -> Outcome {
    let (mut lines, mut all) =
        summary(rest, name, rest.get(&path_of(name, "/status")).await?).await?;
    all["config"] = rest.get(&path_of(name, "/config")).await?;
    let creator = all["connector"]["creator"].as_str().map(|it| format!(", by {it}"));
    lines += &format!("\nSettings{}:\n", creator.unwrap_or_default());
    let settings = all["config"].as_object().into_iter().flatten();
    for (key, value) in settings {
        let is_ignored = items(&all["ignored_settings"]).iter().any(|it| it == key);
        let remark = if is_ignored { "  (has no effect)" } else { "" };
        lines += &format!("  {key}={}{remark}\n", text(value));
    }
    Ok((lines, all))
}

/// Waits until the connector has settled, with a progress bar on a terminal.
pub(super) async fn wait(rest: &Rest, name: &str) -> Outcome {
    let style =
        ProgressStyle::with_template("{msg} {wide_bar} {human_pos}/{human_len} rows, {eta}");
    let bar = ProgressBar::new(0).with_finish(ProgressFinish::AndClear);
    bar.set_style(style.map_err(|error| error.to_string())?);
    let (mut busy_at, mut running_at) = (Instant::now(), Instant::now());
    loop {
        let status = rest.get(&path_of(name, "/status")).await?;
        let (tasks, state) = (tasks(&status), text(&status["connector"]["state"]));
        if let Some(Progress { label, done, total, .. }) =
            tasks.iter().find_map(|it| it.progress.as_ref())
        {
            bar.set_message(printable_lines(label).into_owned());
            bar.set_length(*total.max(done));
            bar.set_position(*done);
            (busy_at, running_at) = (Instant::now(), Instant::now());
        } else if ["UNASSIGNED", "RESTARTING"].contains(&&*state) {
            busy_at = Instant::now();
        }
        let is_stuck = |it: &TaskStatus| {
            it.trace.is_some() && (it.state != State::Restarting || it.retries > MAX_RETRIES)
        };
        if tasks.iter().any(is_stuck) || running_at.elapsed() > START_TIMEOUT {
            return Err(summary(rest, name, status).await?.0.trim_end().to_owned());
        } else if busy_at.elapsed() > SETTLED_AFTER {
            return summary(rest, name, status).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
