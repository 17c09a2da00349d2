//! Checks of the source itself: line width, module doc comments, banned calls, and the list of
//! actor messages in `docs/internals/messages.md`.

use std::collections::BTreeSet;

use crate::{files, root};

const MAX_COLUMNS: usize = 100;
const MAX_BLOB_BYTES: u64 = 256 * 1024;

/// Words that must not be committed: they mark unfinished work or a debugging session.
const BANNED: &[&str] = &["todo!(", "unimplemented!(", "dbg!(", "TODO", "FIXME", "XXX", "HACK"];

pub(crate) fn rust_sources() -> Vec<(String, String)> {
    files()
        .into_iter()
        .filter(|path| path.ends_with(".rs"))
        .map(|path| {
            let text = std::fs::read_to_string(root().join(&path)).expect("source is UTF-8");
            (path, text)
        })
        .collect()
}

pub(crate) fn fail_on(problems: Vec<String>) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

#[test]
fn lines_are_at_most_100_columns() {
    let mut problems = Vec::new();
    for (path, text) in rust_sources() {
        for (index, line) in text.lines().enumerate() {
            let width = line.chars().count();
            if width > MAX_COLUMNS && !line.contains("http") {
                problems.push(format!("{path}:{}: {width} columns", index + 1));
            }
        }
    }
    fail_on(problems);
}

#[test]
fn every_source_file_opens_with_an_overview() {
    let problems = rust_sources()
        .into_iter()
        .filter(|(_, text)| !text.starts_with("//!") && !text.starts_with("#![no_main]"))
        .map(|(path, _)| format!("{path}: starts without //!"))
        .collect();
    fail_on(problems);
}

#[test]
fn no_unfinished_work_is_committed() {
    let mut problems = Vec::new();
    for (path, text) in rust_sources() {
        if path == file!() {
            continue;
        }
        for (index, line) in text.lines().enumerate() {
            let words = || line.split(|c: char| !c.is_alphanumeric() && c != '!' && c != '(');
            if BANNED.iter().any(|banned| {
                words().any(|word| word.starts_with(banned) && word.len() <= banned.len() + 1)
            }) {
                problems.push(format!("{path}:{}: {}", index + 1, line.trim()));
            }
        }
    }
    fail_on(problems);
}

/// The condition of `Child::migrating`, which the runtime checks only when an actor moves.
#[test]
fn migrating_actors_spawn_no_futures_into_their_contexts() {
    const MODULES: [&str; 5] =
        ["partition/", "share/", "storage/", "coordinator/", "transaction/markers"];
    const SPAWNS: &str = "ctx.spawn( ctx.wait( ctx.run_ ctx.notify ctx.add_ .spawn(ctx .wait(ctx \
        into_actor( wrap_future wrap_stream ActorFuture ActorResponse AtomicResponse \
        ResponseActFuture context.spawn( context.wait( context.run_ context.notify context.add_";
    let mut problems = Vec::new();
    for (path, text) in rust_sources() {
        let module = path.strip_prefix("actors/broker/src/").unwrap_or_default();
        let is_pinned = module == "storage/journal.rs";
        if MODULES.iter().any(|it| module.starts_with(it)) && !is_pinned {
            let found = SPAWNS.split(' ').filter(|spawn| text.contains(spawn));
            problems.extend(found.map(|spawn| format!("{path}: {spawn}")));
        } else if text.contains(".migrating()") && !path.contains("test") && path != file!() {
            problems.push(format!("{path}: add this migrating actor to the test"));
        }
    }
    fail_on(problems);
}

#[test]
fn no_large_file_is_committed() {
    let mut problems = Vec::new();
    for path in files() {
        let size = std::fs::metadata(root().join(&path)).map_or(0, |meta| meta.len());
        if size > MAX_BLOB_BYTES && path != "Cargo.lock" {
            problems.push(format!("{path}: {size} bytes"));
        }
    }
    fail_on(problems);
}

/// Whether a file belongs to a crate that may define actors.
fn has_actors(path: &str) -> bool {
    (path.starts_with("actors/") || path.starts_with("services/")) && path.contains("/src/")
}

#[test]
fn only_the_runtime_sends_past_the_mailbox_bound() {
    let mut problems = Vec::new();
    for (path, text) in rust_sources() {
        if path.starts_with("actors/runtime/") || path == file!() {
            continue;
        }
        for (index, line) in text.lines().enumerate() {
            if line.contains(".do_send(") || line.contains("io::Writer::new") {
                problems.push(format!("{path}:{}: use runtime's tell, offer or ask", index + 1));
            }
        }
    }
    fail_on(problems);
}

/// Actor code must spawn through `ottla_runtime` or `actix_rt`, not directly through tokio. The
/// event loops ("cores") that run a broker's actors may share a thread, and a task spawned directly
/// would outlive a core that has no thread of its own.
#[test]
fn only_the_runtime_spawns_past_the_core_it_is_on() {
    let beside = ["spawn_blocking(", "tokio::spawn(", "tokio::task::spawn("];
    let mut problems = Vec::new();
    for (path, text) in rust_sources() {
        let room = has_actors(&path) && !path.starts_with("actors/runtime/");
        let tested = path.ends_with("tests.rs") || path.contains("/tests/");
        for word in beside {
            if room && !tested && text.contains(word) {
                let instead = "use runtime::blocking or runtime::spawn";
                problems.push(format!("{path}: {word} is for actors/runtime: {instead}"));
            }
        }
    }
    fail_on(problems);
}

/// Libraries draw random numbers and count CPUs where a simulation cannot control it.
#[test]
fn simulated_code_does_not_depend_on_the_process_or_the_machine() {
    let exempt = [
        "actors/runtime/src/watch.rs",
        "actors/runtime/src/concurrent_map.rs",
        // The simulator replaces these two.
        "actors/remote/src/s3/",
        "actors/zookeeper/src/server/connection.rs",
    ];
    let mut problems = Vec::new();
    for (path, text) in rust_sources() {
        let is_simulated =
            path.starts_with("sim/") || path.starts_with("actors/") && !path.ends_with("tests.rs");
        if !is_simulated || exempt.iter().any(|it| path.starts_with(it)) {
            continue;
        }
        let after = |word: &'static str| text.split(word).skip(1);
        let names_watch = |rest: &str| match rest.strip_prefix('{') {
            Some(list) => list.split(';').next().is_some_and(|it| it.contains("watch")),
            None => rest.starts_with("watch"),
        };
        if after("tokio::sync::").any(names_watch) {
            problems.push(format!("{path}: use runtime::watch, which wakes receivers in order"));
        }
        if after("select! {").any(|rest| !rest.trim_start().starts_with("biased;")) {
            problems.push(format!("{path}: start each select! with `biased;`"));
        }
        if text.contains("dashmap::") {
            problems.push(format!("{path}: use runtime::concurrent_map"));
        }
    }
    fail_on(problems);
}

#[test]
fn the_message_map_names_every_handler() {
    let page = "docs/internals/messages.md";
    let map = std::fs::read_to_string(root().join(page)).expect("the message map");
    let mut missing = BTreeSet::new();
    for (path, text) in rust_sources() {
        if !has_actors(&path) || path.contains("test") {
            continue;
        }
        for line in text.lines() {
            let Some(rest) = line.trim_start().strip_prefix("impl Handler<") else { continue };
            let Some((message, actor)) = rest.split_once("> for ") else { continue };
            let message = message.split("<").next().unwrap_or(message);
            let message = message.rsplit("::").next().unwrap_or(message);
            let actor = actor.trim_end_matches([' ', '{']);
            let row = map.lines().any(|l| l.contains(&format!("`{message}`")) && l.contains(actor));
            if !row {
                missing.insert(format!("{page}: no row for `{message}` → {actor} ({path})"));
            }
        }
    }
    fail_on(missing.into_iter().collect());
}
