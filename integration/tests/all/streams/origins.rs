//! State whose input, codecs or changelog are no longer those that it was built from.

use std::process::Command;

use ottla_streams::StreamsError;

use super::*;

#[actix::test]
async fn a_table_is_loaded_again_after_a_reset_and_after_its_topic_was_recreated() {
    let (broker, client, input) = broker().await;
    let rows = client.topic::<String, String>("rows").create(2).await.unwrap();
    let app = Topology::new("app");
    app.stream(&input).join("join", &app.table("table", &rows), |_, row| row.clone()).to("out");
    rows.send_all([("a", "old"), ("b", "old")]).await.unwrap();
    input.send("a", "").await.unwrap();
    process_all(app.clone(), &client).await;
    let warnings = String::from_utf8(reset(&broker, &["--dry-run"]).stderr).unwrap();
    assert!(warnings.contains("the input input is not read again"), "{warnings}");
    assert!(warnings.contains("--intermediate-topics"), "{warnings}");
    for skips in [["--intermediate-topics", "rows"], ["--to-latest", "--input-topics=rows"]] {
        let refused = reset(&broker, &[&["--input-topics", "input"][..], &skips].concat());
        let said = String::from_utf8(refused.stderr).unwrap();
        assert!(said.contains("rows is the input of a table"), "{said}");
    }
    assert!(reset(&broker, &["--input-topics", "input"]).status.success());
    process_all(app.clone(), &client).await;
    assert_eq!(values::<String>(&client, "out").await, ["old", "old"]);

    client.admin().await.unwrap().delete_topics(&["rows"]).await.unwrap();
    rows.create(2).await.unwrap().send("a", "new").await.unwrap();
    input.send_all([("a", ""), ("b", "")]).await.unwrap();
    assert_refused(app.clone(), &client, "id app --input-topics input,rows (").await;
    assert_refused(app.clone(), &client, "id app --retire table").await;
    assert!(reset(&broker, &["--retire", "table"]).status.success());
    process_all(app, &client).await;
    assert_eq!(values::<String>(&client, "out").await, ["old", "old", "new"]);
}

#[actix::test]
async fn a_deployment_is_rolled_back_by_retiring_its_new_step() {
    let (broker, client, input) = broker().await;
    input.send("a", "").await.unwrap();
    let newer = Topology::new("app");
    newer.stream(&input).group_by(|_, value| value.clone()).count("added");
    counting(newer, &client).await.0.stop().await.unwrap();
    assert!(!reset(&broker, &["--retire", "added,typo"]).status.success());
    assert!(!reset(&broker, &["--retire", "added", "--to-earliest"]).status.success());
    assert!(reset(&broker, &["--retire", "added", "--dry-run"]).status.success());
    let older = Topology::new("app");
    older.stream(&input).count("counts");
    assert_refused(older, &client, "--retire added").await;
    assert!(reset(&broker, &["--retire", "added"]).status.success());
    let (running, counts) = counting(Topology::new("app"), &client).await;
    assert_eq!(running.table(&counts).get("a").await.unwrap(), Some(1));
    running.stop().await.unwrap();
}

#[actix::test]
async fn a_repartitioned_type_changes_only_while_no_record_waits() {
    fn passing<V: Codec + Default>(fails: bool) -> Topology {
        let app = Topology::new("app");
        let values = app.stream::<String, String>("input").map_values(|_| V::default());
        values.repartition("moved").peek(move |_, _| assert!(!fails, "planted"));
        app
    }
    let (_broker, client, input) = broker().await;
    input.send("a", "").await.unwrap();
    assert_stops(&passing::<i64>(true).start(&client).await.unwrap(), "planted").await;
    assert_refused(passing::<f64>(false), &client, "unread records").await;
    let running = passing::<i64>(false).start(&client).await.unwrap();
    catch_up(&running).await;
    assert_refused(passing::<f64>(false), &client, "stop all its instances").await;
    running.stop().await.unwrap();
    process_all(passing::<f64>(false), &client).await;
}

#[actix::test]
async fn local_state_from_before_a_restored_backup_is_rebuilt() {
    let (mut broker, _, _) = broker().await;
    let dir = tempfile::tempdir().unwrap();
    let count = async |broker: &OttlaProcess, instance: &str, keys: &[&str]| {
        let client = Client::connect(&broker.bootstrap()).await.unwrap();
        let app = Topology::new("app").state_dir(dir.path().join(instance));
        let (running, counts) = counting(app, &client).await;
        for key in keys {
            client.topic::<String, String>("input").send(*key, "").await.unwrap();
            catch_up(&running).await;
        }
        let rows = running.table(&counts).range(.., usize::MAX).await.unwrap();
        client.close().await;
        rows
    };
    count(&broker, "first", &["a"]).await;
    broker.stop();
    let backup = broker.data_dir().with_extension("backup");
    let copied = Command::new("cp").arg("-a").arg(broker.data_dir()).arg(&backup).status();
    assert!(copied.unwrap().success());
    broker.start_again();
    count(&broker, "first", &["a"]).await;
    broker.stop();
    std::fs::remove_dir_all(broker.data_dir()).unwrap();
    std::fs::rename(backup, broker.data_dir()).unwrap();
    broker.start_again();
    // These keys are in the partition of the lost record, so they take its offset.
    let expected = count(&broker, "second", &["b", "c"]).await;
    assert_eq!(count(&broker, "first", &[]).await, expected);
}

/// Runs the command with which an error ends.
fn follow_advice(broker: &OttlaProcess, error: &StreamsError) {
    let error = error.to_string();
    let mut command = Command::new(ottla_integration::binary::ottla());
    command.args(error.split_once("run: ottla ").expect(&error).1.split(' '));
    let output = command.args(["--bootstrap-server", &broker.bootstrap()]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Sends four records with this key, and deletes all of its partition but the last.
async fn delete_unread(input: &Topic<String, String>, key: &str) {
    input.send_all([(key, ""); 3]).await.unwrap();
    let kept = input.send(key, "").await.unwrap();
    let starts = [(kept.partition, kept.offset)].into();
    input.client().admin().await.unwrap().delete_records_of(&starts).await.unwrap();
}

#[actix::test]
async fn input_that_is_deleted_unread_stops_the_application() {
    let (broker, client, input) = broker().await;
    let app = Topology::new("app");
    let counts = app.stream(&input).count("counts");
    delete_unread(&input, "a").await;
    let running = app.start(&client).await.unwrap();
    // The other partition has never had a record.
    let admin = client.admin().await.unwrap();
    until("both tasks commit", async || admin.group_offsets("app").await.unwrap().len() == 2).await;
    catch_up(&running).await;
    running.stop().await.unwrap();
    delete_unread(&input, "a").await;
    delete_unread(&input, "d").await;
    let running = app.start(&client).await.unwrap();
    assert_stops(&running, "4 to 6 of input-0, 0 to 2 of input-1 were deleted").await;
    follow_advice(&broker, &running.stopped().await.unwrap_err());
    let running = app.start(&client).await.unwrap();
    catch_up(&running).await;
    let rows = running.table(&counts).range(.., usize::MAX).await.unwrap();
    assert_eq!(rows, [("a".to_owned(), 2), ("d".to_owned(), 1)]);
    running.stop().await.unwrap();
}

#[actix::test]
async fn deleted_input_is_counted_if_the_program_skips_it() {
    let (broker, client, input) = broker().await;
    input.send("a", "").await.unwrap();
    counting(Topology::new("app"), &client).await.0.stop().await.unwrap();
    let resetting = Client::builder().bootstrap(&broker.bootstrap());
    let resetting = resetting.set("auto.offset.reset", "earliest").build().unwrap();
    for (app, client, count) in [
        (Topology::new("app").skip_deleted_input(), client, 2),
        (Topology::new("app"), resetting, 3),
    ] {
        delete_unread(&input, "a").await;
        let (running, counts) = counting(app, &client).await;
        let expired = || running.tasks().iter().map(|task| task.records.expired).sum::<u64>();
        until("the status shows them", async || expired() > 0).await;
        assert_eq!(expired(), 3);
        assert_eq!(running.table(&counts).get("a").await.unwrap(), Some(count));
        running.stop().await.unwrap();
    }
}

#[actix::test]
async fn a_table_has_all_rows_of_its_topic_and_no_others() {
    let (broker, client, input) = broker().await;
    let other = client.topic::<String, String>("other").create(2).await.unwrap();
    input.send("a", "").await.unwrap();
    other.send("b", "").await.unwrap();
    let stateless = Topology::new("app");
    stateless.stream(&input).to("out");
    process_all(stateless, &client).await;
    let keys = async |topic: &Topic<String, String>| {
        let app = Topology::new("app");
        let table = app.table("table", topic);
        let running = app.start(&client).await?;
        catch_up(&running).await;
        let rows = running.table(&table).range(.., usize::MAX).await?;
        running.stop().await.map(|()| Vec::from_iter(rows.into_iter().map(|row| row.0)))
    };
    follow_advice(&broker, &keys(&input).await.unwrap_err());
    assert_eq!(keys(&input).await.unwrap(), ["a"]);
    let error = keys(&other).await.unwrap_err().to_string();
    assert!(error.starts_with("other has replaced input, but the table table has"), "{error}");
    assert!(reset(&broker, &["--retire", "table"]).status.success());
    assert_eq!(keys(&other).await.unwrap(), ["b"]);
}
