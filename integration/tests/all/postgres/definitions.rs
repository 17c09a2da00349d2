//! A copy gets the definitions of tables also without rows, and the commands compare them.

use super::rig::Rig;

const SCHEMA: &str = "
    CREATE TYPE state AS ENUM ('open', 'paid');
    CREATE TABLE orders (id int PRIMARY KEY, state state, earlier state[]);
    CREATE TABLE refunds (id int PRIMARY KEY, order_id int REFERENCES orders);";
const PAYMENTS: &str = "
    CREATE TABLE payments (id int PRIMARY KEY, code varchar(3)) PARTITION BY RANGE (id);
    CREATE TABLE early PARTITION OF payments FOR VALUES FROM (0) TO (10);
    CREATE TABLE late PARTITION OF payments DEFAULT PARTITION BY HASH (id);
    CREATE TABLE late_0 PARTITION OF late FOR VALUES WITH (MODULUS 1, REMAINDER 0);";

/// A source, and the database `copy` in the same server. The role `app` is no superuser.
struct Pair(Rig);

impl Pair {
    fn start(source: &str, copy: &str) -> Self {
        let pair = Self(Rig::start());
        pair.0.db.sql("CREATE ROLE app LOGIN REPLICATION");
        for (name, schema) in [("shop", source), ("copy", copy)] {
            pair.0.db.sql(&format!("CREATE DATABASE {name} OWNER app"));
            pair.sql(name, schema).unwrap();
        }
        pair
    }

    fn url(&self, database: &str) -> String {
        format!("postgres://app@127.0.0.1:{}/{database}", self.0.db.port)
    }

    fn sql(&self, database: &str, sql: &str) -> Result<String, String> {
        let mut psql = self.0.db.client("psql");
        let output = psql.args(["-XqAt", "-d", &self.url(database), "-c", sql]).output().unwrap();
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout).unwrap()),
            false => Err(String::from_utf8(output.stderr).unwrap()),
        }
    }

    fn copy(&self, option: &str) -> String {
        let [from, to] = ["shop", "copy"].map(|it| self.url(it));
        self.0.printed_by(&format!("postgres {from} --copy-to {to} {option}"))
    }

    /// Runs `migration`, and waits until `query` has the same result in both databases.
    #[track_caller]
    fn assert_follows(&self, migration: &str, query: &str) {
        self.sql("shop", migration).unwrap();
        let expected = Ok(self.sql("shop", query).unwrap());
        super::database::eventually(|| self.sql("copy", query) == expected);
        assert_eq!(self.sql("copy", query), expected, "{}", self.0.broker.log());
    }
}

#[track_caller]
fn assert_says(text: &str, phrases: &[&str]) {
    assert!(phrases.iter().all(|it| text.contains(it)), "{phrases:?}: {text}");
}

#[test]
#[ignore = "gate"]
fn a_copy_has_empty_tables_parents_new_columns_and_new_labels() {
    let pair = Pair::start(&[SCHEMA, PAYMENTS].concat(), "CREATE TYPE state AS ENUM ('open')");
    assert_says(&pair.copy("--no-wait"), &["REPLICA IDENTITY FULL", "Created connector shop-copy"]);
    pair.assert_follows(
        "INSERT INTO payments VALUES (1, 'a'), (20, 'b'); INSERT INTO orders VALUES (1, 'paid')",
        "SELECT * FROM payments, orders LEFT JOIN refunds ON true ORDER BY 1",
    );
    pair.sql("shop", "ALTER TYPE state ADD VALUE 'held, it''s late' BEFORE 'paid'").unwrap();
    pair.assert_follows(
        "UPDATE orders SET earlier = enum_range(state); ALTER TABLE orders ADD note text;
         ALTER TABLE payments RENAME code TO title",
        "SELECT title, note, earlier, enum_range(state) FROM payments, orders ORDER BY 1",
    );
    assert_says(&pair.0.printed_by("verify shop shop-copy"), &["The copy is equal"]);
}

#[test]
#[ignore = "full"]
fn a_parent_follows_its_partitions_and_verify_names_other_definitions() {
    let pair = Pair::start(&[SCHEMA, PAYMENTS].concat(), "");
    assert_says(&pair.copy("--no-wait"), &["the copy lacks the type public.state"]);
    for migration in [
        "INSERT INTO payments VALUES (1, 'a'), (20, 'b')",
        "ALTER TABLE payments ALTER code TYPE varchar(9), ADD note text;
         INSERT INTO payments VALUES (2, 'longer')",
        "ALTER TABLE payments ALTER code TYPE int USING id, DROP note",
        "ALTER TABLE payments DETACH PARTITION early;
         CREATE TABLE next PARTITION OF payments FOR VALUES FROM (0) TO (5);
         INSERT INTO payments VALUES (3)",
        "ALTER TABLE payments RENAME TO old; CREATE TABLE payments (id int PRIMARY KEY);
         INSERT INTO payments VALUES (4)",
        "ALTER TABLE payments REPLICA IDENTITY FULL;
         ALTER TABLE payments DROP CONSTRAINT payments_pkey1, ADD code uuid;
         UPDATE payments SET code = gen_random_uuid(); ALTER TABLE payments ADD PRIMARY KEY (code)",
        "ALTER TABLE payments RENAME TO first;
         CREATE TABLE payments (LIKE first) PARTITION BY LIST (id);
         ALTER TABLE payments ATTACH PARTITION first DEFAULT; UPDATE payments SET id = 5",
    ] {
        pair.assert_follows(migration, "SELECT to_jsonb(t) FROM payments t ORDER BY id");
    }
    // The copy keeps the table of the former name, so `first` has several parents there.
    for migration in [
        "ALTER TABLE payments RENAME TO paid; ALTER TABLE paid ADD note varchar(3)",
        "ALTER TABLE paid RENAME TO settled",
        "ALTER TABLE settled ALTER note TYPE varchar(9); UPDATE settled SET note = 'longer'",
    ] {
        let table = if migration.contains("settled") { "settled" } else { "paid" };
        pair.assert_follows(migration, &format!("SELECT id, note FROM {table}"));
    }
    assert_says(&pair.0.printed_by("verify shop shop-copy"), &["The copy is equal"]);
    let damage = "DROP TABLE refunds; ALTER TABLE orders DROP state, ALTER id TYPE bigint;
        ALTER TABLE late NO INHERIT old";
    pair.sql("copy", damage).unwrap();
    assert_says(
        &pair.0.printed_by("verify shop shop-copy"),
        &[
            "lacks the table",
            "lacks the column state",
            "id is bigint",
            "lacks the partition",
            "the copy differs",
        ],
    );
}

#[test]
#[ignore = "full"]
fn a_target_from_a_dump_is_filled_with_a_warning_of_its_foreign_key() {
    let schema = [SCHEMA, PAYMENTS].concat();
    let pair = Pair::start(&schema, &schema);
    let cure = "ALTER TABLE refunds DROP CONSTRAINT refunds_order_id_fkey";
    for option in ["--dry-run", "--no-wait"] {
        let text = pair.copy(option);
        assert_says(&text, &["Warning:", cure]);
    }
    pair.assert_follows("INSERT INTO orders VALUES (1)", "TABLE orders");
    pair.assert_follows("INSERT INTO refunds VALUES (1, 1)", "TABLE refunds");
    for migration in [
        "INSERT INTO payments VALUES (1, 'a'), (20, 'b')",
        "CREATE TABLE next PARTITION OF payments FOR VALUES FROM (-9) TO (0);
         ALTER TABLE payments ADD note text; INSERT INTO payments VALUES (-1, 'c', 'new')",
    ] {
        pair.assert_follows(migration, "TABLE payments ORDER BY id");
    }
}

#[test]
#[ignore = "gate"]
fn what_the_target_would_lose_is_an_obstacle() {
    let target =
        "CREATE TABLE orders (id int PRIMARY KEY, own text); INSERT INTO orders VALUES (7);
        CREATE TRIGGER idle BEFORE UPDATE ON orders
        FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()";
    let pair = Pair::start("CREATE TABLE orders (id int PRIMARY KEY)", target);
    let names = ["[rows:public.orders]", "[columns:public.orders]", "[triggers:public.orders]"];
    for option in ["--dry-run", "--no-wait"] {
        assert_says(&pair.copy(option), &names);
    }
    assert_says(&pair.copy("--no-wait --ignore rows,columns"), &names[2..]);
    assert_says(&pair.0.printed_by("list"), &["There are no connectors"]);
    let created = pair.copy("--no-wait --ignore rows:public.orders,columns,triggers");
    assert_says(&created, &["Created connector shop-copy"]);
    pair.assert_follows("INSERT INTO orders VALUES (1)", "SELECT id FROM orders WHERE id = 1");
    // The sink's own rows are no obstacle when the command is repeated.
    let repeated = pair.copy("--dry-run --ignore columns,triggers");
    assert!(!repeated.contains("[rows"), "{repeated}");
}

#[test]
#[ignore = "gate"]
fn a_compacted_topic_gets_no_definitions() {
    let rig = Rig::start();
    rig.db.sql(&format!("{SCHEMA} INSERT INTO orders VALUES (1)"));
    rig.capture(&serde_json::json!({
        "ottla.definitions": true, "topic.creation.default.cleanup.policy": "compact",
        "topic.creation.default.partitions": 1, "topic.creation.default.replication.factor": 1,
    }));
    rig.db.sql("INSERT INTO orders VALUES (2, 'paid')");
    rig.assert_events("orders", "r1 c2");
}

#[test]
#[ignore = "full"]
fn a_topic_gets_definitions_only_once_a_mirroring_sink_reads_it() {
    let rig = Rig::start();
    rig.db.sql(&format!("{SCHEMA} INSERT INTO orders VALUES (1)"));
    rig.capture(&serde_json::json!({
        "skipped.operations": "none", "ottla.lossless.types": true,
        "ottla.migration.mode": "snapshot", "ottla.snapshot.truncate": true,
        "key.converter.schemas.enable": true, "value.converter.schemas.enable": true,
    }));
    let mut sink = super::rig::replica(&rig.db, "copy", &["refunds"]);
    sink["schema.evolution"] = "full".into();
    rig.rest.create("sink", &sink);
    rig.db.wait_for("SELECT to_regclass('copy.refunds') IS NOT NULL", "t");
    rig.db.sql("INSERT INTO orders VALUES (2, 'paid')");
    let events = rig.values("db.public.orders", 3);
    assert_eq!(Vec::from_iter(events.iter().map(|it| &it["payload"]["op"])), ["t", "r", "c"]);
}
