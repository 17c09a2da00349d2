//! A copy of a database under pgbench, through migrations, a failover and a restore; and `verify`.
//!
//! By default, PostgreSQL 18 runs the migrations back to back. `OTTLA_TEST_WHOLE_MATRIX` adds
//! Debian's version, and compares the databases after each migration.

use std::process::{Command, Output};

use ottla_integration::{ChildProcess, binary};
use serde_json::{Value, json};

use super::database::{Database, eventually};
use super::rig::{Rig, replica, with};
use super::source::create_types;

const SCHEMA: &str = "
    CREATE TYPE mood AS ENUM ('sad', 'ok');
    CREATE TABLE accounts (id int PRIMARY KEY, balance int DEFAULT 0, name varchar(9), seen date,
        code text, mood mood, unused int, price numeric(8,2));
    INSERT INTO accounts SELECT n, 0, 'n' || n, '2024-05-05', '#' || n, 'sad', n, n / 8.0
        FROM generate_series(1, 300) n;
    CREATE TABLE history (account int, at timestamptz, mood mood DEFAULT 'sad');
    ALTER TABLE history REPLICA IDENTITY FULL;
    CREATE TABLE tags (id int PRIMARY KEY, tag text NOT NULL);
    INSERT INTO tags VALUES (1, 'a'), (2, 'b'), (3, 'c')";

const TRANSACTION: &str = r"\set id random(1, 250)
    BEGIN;
    UPDATE accounts SET balance = balance + 1 WHERE id = :id;
    DELETE FROM history WHERE account = :id % 20;
    INSERT INTO history (account, at) VALUES (:id % 20, now());
    END;";

const MIGRATIONS: [&str; 10] = [
    "ALTER TABLE accounts ADD note text, ALTER name TYPE varchar(40);
     UPDATE accounts SET note = 'new', name = repeat('n', 40) WHERE id = 1",
    "ALTER TABLE history ADD created date NOT NULL DEFAULT now()",
    "ALTER TABLE accounts DROP unused",
    "ALTER TABLE accounts RENAME name TO title",
    "ALTER TABLE accounts ALTER id TYPE bigint, ALTER seen TYPE timestamp;
     INSERT INTO accounts (id, seen) VALUES (5000000000, '2024-05-05 13:14:15')",
    "ALTER TABLE accounts ALTER code TYPE int USING substr(code, 2)::int",
    "ALTER TYPE mood RENAME VALUE 'sad' TO 'calm'",
    "ALTER TABLE tags DROP CONSTRAINT tags_pkey; DELETE FROM tags WHERE id = 1;
     ALTER TABLE tags ADD PRIMARY KEY (tag); INSERT INTO tags VALUES (2, 'd')",
    "CREATE TABLE next (LIKE tags INCLUDING ALL); INSERT INTO next SELECT * FROM tags WHERE id = 2;
     DROP TABLE tags; ALTER TABLE next RENAME TO tags",
    "TRUNCATE history; INSERT INTO history VALUES (99)",
];

/// The columns and keys of the tables. The copy's database lacks the enum.
const DEFINITIONS: &str = "
    SELECT relname, attname, replace(format_type(atttypid, atttypmod), 'mood', 'text'),
        attnum = ANY (conkey)
    FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
    LEFT JOIN pg_constraint ON conrelid = c.oid AND contype = 'p'
    WHERE relname IN ('accounts', 'history', 'tags', 'types') ORDER BY 1, 2";

fn connect(rig: &Rig, arguments: &str) -> Output {
    let mut command = Command::new(binary::ottla());
    command.args(["connect", "--url", &rig.rest.0]).args(arguments.split(' ')).output().unwrap()
}

/// Creates the connectors `shop` and `shop-copy`.
#[track_caller]
fn start_copy(rig: &Rig, target: &Database) {
    let [from, to] =
        [&rig.db, target].map(|it| format!("postgres://postgres@127.0.0.1:{}/postgres", it.port));
    let output = connect(rig, &format!("postgres {from} --name shop --copy-to {to}"));
    assert!(output.status.success(), "{output:?}");
}

#[track_caller]
fn verify(rig: &Rig, arguments: &str) -> Value {
    let output = connect(rig, &format!("verify --output json {arguments}"));
    let report: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!(report["equal"], output.status.success());
    report
}

/// Runs `work` under pgbench, which ends at its first error.
fn under_load(db: &Database, work: impl FnOnce()) {
    let wait_for_writes = || {
        let balance = db.sql("SELECT sum(balance) FROM accounts");
        db.wait_for(&format!("SELECT sum(balance) > {balance} + 3 FROM accounts"), "t");
    };
    let mut command = db.client("pgbench");
    command.args(["-n", "-R20", "-T3600", "-f"]).arg(db.write("script", TRANSACTION));
    let mut load = ChildProcess::start("pgbench", &mut command, &db.dir().join("pgbench")).unwrap();
    wait_for_writes();
    work();
    wait_for_writes();
    assert!(load.exit_status().is_none(), "{}", load.output());
    drop(load);
    db.wait_for("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbench'", "0");
}

/// psql judges this, and not `verify`.
#[track_caller]
fn assert_equal(rig: &Rig, target: &Database, step: &str) {
    let rows = ["accounts", "history", "tags", "types"]
        .map(|it| format!("SELECT '{it}', count(*), sum(hashtext(to_jsonb(t)::text)) FROM {it} t"));
    let sql = format!("{}; {DEFINITIONS}", rows.join("; "));
    let expected = Ok(rig.db.sql(&sql));
    let tasks = || json!([rig.rest.task("shop"), rig.rest.task("shop-copy")]).to_string();
    eventually(|| target.try_sql(&sql) == expected || tasks().contains("FAILED"));
    assert_eq!(target.try_sql(&sql), expected, "after {step}: {}", tasks());
}

fn copy_through_everything(start: fn() -> Database, migrations_at_once: usize) {
    let mut rig = Rig::on(start());
    let target = start();
    rig.db.sql(SCHEMA);
    create_types(&rig);
    rig.db.sql(
        "ALTER TABLE types ADD grid int[] DEFAULT '{{1,2},{3,4}}', ADD moods mood[] DEFAULT '{ok}',
         ADD zoned timetz DEFAULT '10:00+05:30', ADD flags varbit(9) DEFAULT '0010',
         ADD query tsquery DEFAULT 'a & b', ADD area polygon DEFAULT '((0,0),(1,1),(2,0))'",
    );
    under_load(&rig.db, || start_copy(&rig, &target));
    assert_equal(&rig, &target, "the snapshot");
    for migrations in MIGRATIONS.chunks(migrations_at_once) {
        under_load(&rig.db, || migrations.iter().for_each(|it| _ = rig.db.sql(it)));
        assert_equal(&rig, &target, migrations[0]);
    }

    // The standby takes the primary's address, without the slot and the last transaction.
    let mut standby = rig.db.standby();
    standby.sql("SELECT pg_promote()");
    rig.db.sql("INSERT INTO tags VALUES (7, 'lost'); DELETE FROM accounts WHERE id = 300");
    assert_equal(&rig, &target, "the last transaction");
    standby.port = rig.db.port;
    rig.db = standby;
    rig.db.restart();
    under_load(&rig.db, || rig.db.wait_for("SELECT state FROM pg_stat_replication", "streaming"));
    assert_equal(&rig, &target, "the failover");

    rig.db.copy_directory("data", "backup");
    rig.db.sql("INSERT INTO tags VALUES (8, 'lost'); DELETE FROM accounts WHERE id = 299");
    assert_equal(&rig, &target, "the backup");
    rig.db.copy_directory("backup", "data");
    under_load(&rig.db, || rig.db.wait_for("SELECT state FROM pg_stat_replication", "streaming"));
    assert_equal(&rig, &target, "the restore");

    under_load(&rig.db, || {
        let report = verify(&rig, "shop");
        assert_eq!(report["equal"], true, "{report}");
        target.sql("UPDATE accounts SET price = 0 WHERE id = 277");
        let report = verify(&rig, "shop shop-copy");
        let wrong = json!([{"key": "id=277", "kind": "unequal", "columns": ["price"]}]);
        assert_eq!(report["tables"][0]["differences"], wrong, "{report}");
        let mut others = report["tables"].as_array().unwrap().iter().skip(1);
        assert!(others.all(|it| it["different"] == 0 && it["problem"].is_null()), "{report}");
    });
}

#[test]
#[ignore = "gate"]
fn a_copy_ends_equal_after_migrations_a_failover_and_a_restore() {
    if std::env::var_os("OTTLA_TEST_WHOLE_MATRIX").is_some() {
        copy_through_everything(Database::start, 1);
        copy_through_everything(Database::start_newest, 1);
    } else {
        copy_through_everything(Database::start_newest, MIGRATIONS.len());
    }
}

#[test]
#[ignore = "gate"]
fn a_repeated_snapshot_replaces_only_rows_that_the_sink_owns() {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 30)");
    rig.capture(&json!({"topic.creation.default.partitions": 3, "skipped.operations": "none"}));
    rig.rest.create("itself", &replica(&rig.db, "public", &["t"]));
    assert!(rig.rest.wait_for("itself", "FAILED").to_string().contains("captured table itself"));
    for (schema, evolution) in [("own", "full"), ("mixed", "basic")] {
        let extra = json!({"schema.evolution": evolution, "tasks.max": 2});
        rig.rest.create(schema, &with(replica(&rig.db, schema, &["t"]), &extra));
        rig.db.wait_for(&format!("SELECT count(*) FROM {schema}.t WHERE id > 0"), "30");
    }
    rig.db.sql("INSERT INTO mixed.t VALUES (-1)");
    rig.db.sql("ALTER TABLE t ALTER id TYPE bigint USING id + 1");
    rig.db.wait_for("SELECT count(*), min(id) FROM own.t", "30|2");
    rig.db.wait_for("SELECT count(*), min(id) FROM mixed.t", "32|-1");
    let status = || rig.rest.call("GET", "/connectors/mixed/status", &Value::Null).1.to_string();
    eventually(|| status().contains("may have extra rows"));
    assert!(status().contains("may have extra rows"), "{}", status());
    let extra = json!([{"key": "id=-1", "kind": "extra"}, {"key": "id=1", "kind": "extra"}]);
    assert_eq!(verify(&rig, "source mixed")["tables"][0]["differences"], extra);

    rig.db.sql("TRUNCATE t; INSERT INTO t VALUES (40)");
    rig.db.wait_for("SELECT max(id) FROM own.t", "40");
    rig.produce("db.public.t", "{\"id\":50}|{\"id\":50}\n");
    let extra = json!([{"key": "id=50", "kind": "extra"}]);
    assert_eq!(verify(&rig, "source --table t")["tables"][0]["differences"], extra);
}

#[test]
#[ignore = "gate"]
fn a_copy_follows_a_table_that_got_another_key_and_was_then_replaced() {
    let rig = Rig::start();
    let target = Database::start();
    rig.db.sql("CREATE TABLE t (id int PRIMARY KEY, tag text); INSERT INTO t VALUES (1, 'a')");
    start_copy(&rig, &target);
    let tags = "SELECT array_agg(tag ORDER BY tag) FROM t";
    target.wait_for(tags, "{a}");
    // In one transaction, so that the table is gone when the source sees its change.
    rig.db.sql(
        "BEGIN; ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (tag);
         INSERT INTO t VALUES (1, 'b');
         CREATE TABLE next (LIKE t INCLUDING ALL); INSERT INTO next VALUES (2, 'c');
         DROP TABLE t; ALTER TABLE next RENAME TO t; COMMIT",
    );
    target.wait_for(tags, "{c}");
}

#[test]
#[ignore = "gate"]
fn a_copy_follows_a_new_key_whose_commit_waits_for_a_synchronous_standby() {
    let rig = Rig::on(Database::start().with_absent_standby());
    let target = Database::start();
    rig.db.sql("CREATE TABLE t (id int PRIMARY KEY, tag text); INSERT INTO t VALUES (1, 'a')");
    start_copy(&rig, &target);
    let tags = "SELECT array_agg(tag ORDER BY tag) FROM t";
    target.wait_for(tags, "{a}");
    rig.db.wait_for("SELECT state FROM pg_stat_replication", "streaming");
    rig.db.commit_slowly(
        "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (tag);
         INSERT INTO t VALUES (1, 'b')",
    );
    target.wait_for(tags, "{a,b}");
}

#[test]
#[ignore = "gate"]
fn a_copy_without_a_key_follows_a_renamed_label_whose_commit_waits_for_a_synchronous_standby() {
    let rig = Rig::on(Database::start().with_absent_standby());
    let target = Database::start();
    rig.db.sql(
        "CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE t (n int, mood mood DEFAULT 'sad');
         ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1)",
    );
    rig.capture(&json!({}));
    let mirror = with(replica(&target, "public", &["t"]), &json!({"schema.evolution": "full"}));
    rig.rest.create("mirror", &mirror);
    // After this change, `pgoutput` does not describe the table again.
    rig.db.sql("INSERT INTO t VALUES (2)");
    let rows = "SELECT string_agg(n || ' ' || mood, ', ' ORDER BY n) FROM t";
    target.wait_for(rows, "1 sad, 2 sad");
    rig.db.commit_slowly("ALTER TYPE mood RENAME VALUE 'sad' TO 'calm'; DELETE FROM t WHERE n = 1");
    let task = || rig.rest.task("mirror").to_string();
    eventually(|| target.sql(rows) == "2 calm" || task().contains("FAILED"));
    assert_eq!(target.sql(rows), "2 calm", "{}", task());
}

#[test]
#[ignore = "gate"]
fn a_copy_without_a_key_follows_an_enum_label_renamed_during_a_snapshot() {
    let rig = Rig::start();
    let target = Database::start();
    rig.db.sql(
        "CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE t (n int, mood mood DEFAULT 'sad');
         ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1), (2)",
    );
    // The source itself runs this after it has taken a snapshot, and before it reads the rows.
    let rename = "DO $$ BEGIN
        IF EXISTS (SELECT FROM pg_stat_activity, pg_enum
            WHERE state = 'idle in transaction' AND backend_xmin IS NOT NULL AND enumlabel = 'sad')
        THEN DELETE FROM public.t WHERE n = 1; ALTER TYPE public.mood RENAME VALUE 'sad' TO 'calm';
        END IF; END $$";
    rig.capture(&json!({"heartbeat.interval.ms": 1, "heartbeat.action.query": rename}));
    let mirror = with(replica(&target, "public", &["t"]), &json!({"schema.evolution": "full"}));
    rig.rest.create("mirror", &mirror);
    let rows = "SELECT string_agg(n || ' ' || mood, ', ' ORDER BY n) FROM t";
    target.wait_for(rows, "1 sad, 2 sad");
    // In two transactions, or `pgoutput` would describe the table again before the delete.
    rig.db.sql("ALTER TABLE t ADD added int DEFAULT 1");
    rig.db.sql("INSERT INTO t VALUES (3)");
    target.wait_for(rows, "2 calm, 3 calm");
}

#[test]
#[ignore = "gate"]
fn a_snapshot_of_one_shard_keeps_the_rows_of_the_others() {
    let rig = Rig::start();
    let event = |shard: &str, id: i32| {
        let source = json!({"name": shard, "db": "shop", "schema": "public", "table": "t"});
        let row = json!({"id": id});
        format!("{row}|{}\n", json!({"op": "r", "after": row, "source": source}))
    };
    rig.produce("db.public.t", &(event("east", 1) + &event("west", 2)));
    let mut kcat = ottla_integration::tools::kcat();
    kcat.args([
        "-P",
        "-K|",
        "-H__ottla.generation=1",
        "-tdb.public.t",
        "-b",
        &rig.broker.bootstrap(),
    ]);
    assert!(
        kcat.arg("-l").arg(rig.db.write("again", &event("east", 3))).status().unwrap().success()
    );
    let mirror = with(replica(&rig.db, "public", &["t"]), &json!({"schema.evolution": "full"}));
    rig.rest.create("mirror", &mirror);
    rig.db.wait_for("SELECT array_agg(id ORDER BY id) FROM t", "{1,2,3}");
}
