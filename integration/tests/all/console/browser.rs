//! Runs the scripts of `services/http/console/test` in headless Chromium.

use std::process::Command;
use std::time::Duration;

use actix_web::{App, HttpServer};
use ottla::Engine;
use ottla_client::{NewRecord, TransactionConfig};
use ottla_integration::tools::{browser_script, kcat};
use ottla_integration::{OttlaCluster, OttlaOptions, binary};

use super::SECURED;

fn run(script: &mut Command) {
    // Chromium writes to this directory, and `ottla` must not find the user's contexts in it.
    let config = tempfile::tempdir().unwrap();
    let output = script.env("XDG_CONFIG_HOME", config.path()).output().unwrap();
    let [said, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{said}\n{errors}");
}

#[actix::test]
#[ignore = "gate"]
async fn every_page_works_under_a_prefix_in_a_host_application() {
    let mut script = browser_script("pages.js");
    let files = tempfile::tempdir().unwrap();
    let builder = Engine::ephemeral().config("ottla.connect.allowed.paths", files.path().display());
    let builder = SECURED.iter().fold(builder, |builder, (key, value)| builder.config(*key, value));
    let engine = builder.start().await.unwrap();
    let mut config = TransactionConfig::new("checkout");
    config.timeout = Duration::from_secs(900);
    let client = engine.client();
    let mut producer = client.transactional_producer(config).await.unwrap();
    producer.begin().await.unwrap();
    producer.send(NewRecord::new("payments", "pending")).await.unwrap().await.unwrap();

    let http = engine.http();
    let host = HttpServer::new(move || App::new().service(http.scope("/tools/kafka")));
    let host = host.workers(2).disable_signals().bind("127.0.0.1:0").unwrap();
    script.arg(format!("http://{}/tools/kafka", host.addrs()[0])).arg(files.path());
    script.arg(binary::ottla());
    let host = host.run();
    let handle = host.handle();
    actix_rt::spawn(host);
    tokio::task::spawn_blocking(move || run(&mut script)).await.unwrap();

    assert!(producer.commit().await.is_err(), "the script has aborted the transaction");
    handle.stop(false).await;
    engine.stop().await;
}

#[test]
#[ignore = "gate"]
fn changes_do_to_the_data_what_the_console_has_shown() {
    let mut script = browser_script("changes.js");
    let files = tempfile::tempdir().unwrap();
    let broker = OttlaOptions::default()
        .with_http()
        .set("ottla.connect.allowed.paths", files.path().display())
        .set("group.initial.rebalance.delay.ms", 0)
        .start();
    script.arg(broker.http().url()).arg(files.path()).arg(binary::ottla()).arg(broker.bootstrap());
    run(script.arg(kcat().get_program()));
}

#[test]
#[ignore = "full"]
fn a_cluster_shows_empty_pages_reassignments_read_only_mode_and_an_outage() {
    let mut script = browser_script("cluster.js");
    let options = OttlaOptions::default().with_http();
    let read_only =
        options.clone().set("ottla.http.read.only", true).set("ottla.http.export.enable", false);
    let mut cluster = OttlaCluster::start_each(&[options.clone(), options, read_only]);
    script.args([1, 3].map(|id| cluster.node(id).http().url()));
    script.arg(cluster.node(3).id().to_string()).arg(binary::ottla());
    let source = OttlaOptions::default().start();
    run(script.arg(cluster.node(1).bootstrap()).arg(source.bootstrap()));
}
