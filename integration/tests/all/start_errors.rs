//! A startup error names the setting whose value caused it, and where that was set.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use ottla_integration::binary;

/// Starts a broker in `dir` that must fail, and returns the last line of its stderr.
#[track_caller]
fn refused(dir: &Path, words: &[&str], overrides: &[&str]) -> String {
    let mut command = Command::new(binary::ottla());
    command.env_clear().current_dir(dir).arg("start").args(words);
    command.args(overrides.iter().flat_map(|given| ["--override", given]));
    let output = command.output().expect("the binary runs");
    assert!(!output.status.success(), "{overrides:?}");
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    error.lines().last().unwrap_or_default().to_owned()
}

#[test]
#[ignore = "gate"]
fn a_port_in_use_names_its_setting() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("an address").port();
    let metrics = format!("ottla.metrics.listener=127.0.0.1:{port}");
    let expected = format!(
        "ottla: cannot listen on {metrics}: the port is in use; stop the process that uses it, or \
         choose another port in ottla.metrics.listener (ottla.metrics.listener is set by \
         --override)"
    );
    assert_eq!(refused(dir, &[], &["listeners=PLAINTEXT://127.0.0.1:0", &metrics]), expected);

    // Without `listeners`, the broker listens on the advertised port.
    fs::write(dir.join("f"), format!("advertised.listeners=PLAINTEXT://localhost:{port}\n"))
        .expect("written");
    let error = refused(dir, &["f"], &[]);
    assert!(error.ends_with("(advertised.listeners is set in f)"), "{error}");
    let old = ["host.name=127.0.0.1", &format!("port={port}")];
    assert!(refused(dir, &[], &old).ends_with("(port is set by --override)"));
    let error = refused(dir, &["--port", &port.to_string()], &[]);
    assert!(error.ends_with("(listeners is set by --port)"), "{error}");

    // Derive a loopback address from the process id, so that no other process uses it.
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let host = format!("127.78.{high}.{low}");
    let both = [
        format!("listeners=PLAINTEXT://{host}:9092"),
        format!("ottla.metrics.listener={host}:9092"),
    ];
    let expected = format!(
        "ottla: Invalid value {host}:9092 for configuration ottla.metrics.listener: listener \
         PLAINTEXT uses this port: choose another one (set by --override)"
    );
    assert_eq!(refused(dir, &[], &[&both[0], &both[1]]), expected);
}

#[test]
fn an_unusable_directory_names_its_setting() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    fs::write(dir.join("file"), "").expect("written");
    let own = "listeners=PLAINTEXT://127.0.0.1:0";
    for key in ["log.dirs", "log.dir", "metadata.log.dir", "ottla.log.dir"] {
        let error = refused(dir, &[], &[own, &format!("{key}=file/below")]);
        assert!(error.contains(&format!("({key} is set by --override)")), "{error}");
    }
    let error = refused(dir, &["--data", "file"], &[own]);
    assert!(error.ends_with("(log.dirs is set by --data)"), "{error}");
}

#[test]
fn the_broker_that_is_in_the_way_is_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = ottla_integration::OttlaProcess::with_defaults();
    let port = format!("listeners=PLAINTEXT://{}", first.bootstrap());
    let data = format!("log.dirs={}", first.data_dir().display());
    for taken in [port, data] {
        let error = refused(dir.path(), &[], &["listeners=PLAINTEXT://127.0.0.1:0", &taken]);
        assert!(error.contains(&format!("(held by process {}, ottla)", first.id())), "{error}");
    }
}

#[test]
fn the_last_line_says_why_the_controller_does_not_start() {
    let mut broker = ottla_integration::OttlaProcess::with_defaults();
    broker.stop();
    let data = broker.data_dir();
    fs::write(data.join("__cluster_metadata-0/quorum-state"), "no vote").expect("written");
    let dirs = format!("log.dirs={}", data.display());
    let error = refused(&data, &[], &["listeners=PLAINTEXT://127.0.0.1:0", &dirs]);
    assert!(error.lines().last().is_some_and(|line| line.contains("quorum-state")), "{error}");
}

#[test]
fn a_misspelt_key_is_refused_before_anything_is_created() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("f"), "ottla.backup.enabled=true\n").expect("written");
    let expected = "ottla: Unknown broker config name: ottla.backup.enabled; did you mean \
                    ottla.backup.enable? (set in f)";
    assert_eq!(refused(dir.path(), &["f"], &["listeners=PLAINTEXT://127.0.0.1:0"]), expected);
    assert!(!dir.path().join("data").exists());
}
