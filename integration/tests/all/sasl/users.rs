//! SCRAM users: how they are created and deleted, and real clients that log in as them.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use ottla_integration::tools::{Java, kcat};
use ottla_integration::{ChildProcess, OttlaProcess, binary, wait_for};

use super::{AUTHORIZER, Home, LIMIT, SECRET, login, options};

const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];

/// Starts a broker on which `admin` can log in with every mechanism.
fn formatted(home: &Home) -> OttlaProcess {
    let id = home.ottla("storage random-uuid").expect("an id");
    home.format(1, "data", &id);
    let broker = options(&MECHANISMS.join(",")).data_dir(home.0.path().join("data")).start();
    let meta = std::fs::read_to_string(broker.data_dir().join("meta.properties")).expect("read");
    assert!(meta.contains(&format!("cluster.id={id}")), "{meta}");
    broker
}

#[test]
fn users_are_created_changed_and_stay_deleted() {
    let home = Home::new();
    let mut broker = formatted(&home);
    let file = broker.data_dir().join("ottla.scram-bootstrap");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0);
    let bootstrap = broker.bootstrap();
    let client = |user: &str, password: &str| {
        home.client(user, &bootstrap, &login("SCRAM-SHA-512", user, password))
    };
    let logs_in = |user: &str, password: &str| {
        let result = home.ottla(&format!("topics --list {}", client(user, password)));
        result.inspect_err(|said| assert!(said.contains("password is wrong"), "{said}")).is_ok()
    };
    let alter = |change: &str| {
        home.ottla(&format!("configs --alter {change} {}", client("admin", SECRET))).unwrap()
    };
    assert!(!logs_in("bob", SECRET));
    alter("--user bob --add-config SCRAM-SHA-512=[password=old],SCRAM-SHA-256=[password=old]");
    alter(&format!("--user bob --add-config SCRAM-SHA-512=[iterations=8192,password={SECRET}]"));
    assert!(!logs_in("bob", "old"));
    let described = home.ottla(&format!("configs --describe --user bob {}", client("bob", SECRET)));
    let expected = "SCRAM-SHA-256=iterations=4096, SCRAM-SHA-512=iterations=8192";
    assert!(described.unwrap().contains(expected));

    alter("--user admin --delete-config SCRAM-SHA-512");
    broker.restart();
    assert!(logs_in("bob", SECRET) && !logs_in("admin", SECRET));
    assert!(!broker.log().contains(SECRET));
}

#[test]
fn formatting_never_changes_a_formatted_node() {
    let home = Home::new();
    home.write("server", "log.dirs=a,b");
    let format = "storage format --config server --cluster-id";
    home.ottla(&format!("{format} one --add-scram SCRAM-SHA-256=[password={SECRET}]")).unwrap_err();
    assert!(!home.0.path().join("a").exists());
    home.ottla(&format!("{format} one")).unwrap();
    let again = format!("{format} one --add-scram SCRAM-SHA-256=[name=a,password={SECRET}]");
    assert!(home.ottla(&again).unwrap_err().contains("already formatted"));
    assert!(home.ottla(&format!("{again} --ignore-formatted")).unwrap().contains("no effect"));
    assert!(home.ottla(&format!("{format} two -g")).unwrap_err().contains("cluster one"));
    assert!(!home.0.path().join("a/ottla.scram-bootstrap").exists());
}

#[test]
#[ignore = "gate"]
fn kcat_logs_in_only_with_the_right_password() {
    let home = Home::new();
    let broker = formatted(&home);
    for mechanism in MECHANISMS {
        for (password, is_valid) in [(SECRET, true), ("wrong", false)] {
            let mut kcat = kcat();
            let line = format!(
                "-L -m {} -b {} -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism={mechanism} \
                 -X sasl.username=admin -X sasl.password={password}",
                if is_valid { 30 } else { 1 },
                broker.bootstrap()
            );
            let result = home.execute(kcat.args(line.split_whitespace()));
            assert_eq!(result.is_ok(), is_valid, "{mechanism}: {result:?}");
        }
    }
}

#[test]
#[ignore = "full"]
fn kafkas_tool_creates_a_user_that_logs_in() {
    let java = Java::fetch();
    let home = Home::new();
    let broker = formatted(&home);
    let run = |mechanism: &str, user: &str, line: &str| {
        let client = home.client("client", &broker.bootstrap(), &login(mechanism, user, SECRET));
        let line = format!("{client} --entity-type users {line}");
        home.execute(
            java.program("org.apache.kafka.tools.ConfigCommand").args(line.split_whitespace()),
        )
    };
    let add = format!("--alter --add-config SCRAM-SHA-256=[password={SECRET}] --entity-name a=b,c");
    run("PLAIN", "admin", &add).unwrap();
    let all = run("SCRAM-SHA-256", "a=b,c", "--describe").unwrap();
    assert!(all.contains("'admin' are SCRAM-SHA-256=iterations=4096"), "{all}");
}

#[test]
#[ignore = "gate"]
fn an_added_user_can_do_what_was_granted_and_no_more() {
    let home = Home::new();
    let broker = options("PLAIN,SCRAM-SHA-512")
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:admin")
        .start();
    let admin = home.client("admin", &broker.bootstrap(), &login("PLAIN", "admin", SECRET));
    let add = format!("users add app --produce orders-* --consume orders-1 {admin}");
    home.ottla(&add).unwrap();
    let file = home.0.path().join("app.properties");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0);
    assert!(home.ottla(&add).unwrap_err().contains("nothing was changed"));
    home.ottla(&format!("users add ../app {admin}")).unwrap_err();
    let address = format!("bootstrap.servers={}", broker.bootstrap());
    home.client("own", "", &format!("{address}\n{}", login("PLAIN", "admin", SECRET)));
    let report = home.ottla("doctor --command-config own").unwrap();
    assert!(report.contains("bootstrap-server") && !report.contains("without effect"), "{report}");

    let app = |line: &str| home.ottla(&format!("{line} --command-config app.properties"));
    let produce = "producer-perf-test --num-records 1 --record-size 1 --throughput -1 --topic";
    let consume = "console-consumer --group app --from-beginning --max-messages 1 --topic";
    for topic in ["orders-1", "orders-2"] {
        app(&format!("{produce} {topic}")).unwrap();
    }
    app(&format!("{produce} payments")).unwrap_err();
    app(&format!("{consume} orders-1")).unwrap();
    app(&format!("{consume} orders-2")).unwrap_err();
    let reset = "groups reset-offsets theirs --topic orders-1 --to-latest --execute";
    assert!(app(reset).unwrap_err().contains("denied"));
    app("users add other").unwrap_err();
    let mut kcat = kcat();
    assert!(home.execute(kcat.args(["-F", "app.conf", "-L"])).unwrap().contains("orders-1"));
}

#[test]
#[ignore = "gate"]
fn the_file_of_an_added_user_is_enough_for_the_schemas_of_its_topics() {
    let home = Home::new();
    let broker = options("PLAIN,SCRAM-SHA-512")
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:admin")
        .set("ottla.http.listener", "http://127.0.0.1:0")
        .start();
    let admin = home.client("admin", &broker.bootstrap(), &login("PLAIN", "admin", SECRET));
    home.ottla(&format!("users add app --produce orders --consume orders {admin}")).unwrap();
    home.write("cents.avsc", r#""long""#);

    let app = |line: &str| home.ottla(&format!("{line} --command-config app.properties"));
    app("schemas register orders-value --file cents.avsc").unwrap();
    app("schemas register payments-value --file cents.avsc").unwrap_err();
    let produce = r#"echo 70 | "$0" produce orders --command-config app.properties"#;
    home.execute(Command::new("/bin/sh").args(["-c", produce]).arg(binary::ottla())).unwrap();
    let read = app("consume orders --decode --from-beginning --max-messages 1").unwrap();
    assert!(read.contains("70"), "{read}");
    let stored = app("consume orders --output json --max-messages 1").unwrap();
    assert!(stored.contains("value_base64"), "{stored}");
    assert!(!broker.log().contains("covers all subjects"), "{}", broker.log());
}

#[test]
fn a_user_is_listed_described_given_a_new_password_and_deleted() {
    let home = Home::new();
    let broker = options("PLAIN,SCRAM-SHA-512")
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:admin")
        .set("transaction.state.log.num.partitions", 1)
        .start();
    let admin = home.client("admin", &broker.bootstrap(), &login("PLAIN", "admin", SECRET));
    let users = |line: &str| home.ottla(&format!("users {line} {admin}"));
    assert!(users("add admin --consume t").unwrap_err().contains("super.users"));
    users("add app --produce t --transactional-id app-*").unwrap();
    assert_eq!(users("list").unwrap(), "app\n");
    let rights = users("describe app").unwrap();
    for right in ["Write TransactionalId app-*", "DescribeConfigs Topic t"] {
        assert!(rights.contains(right), "{rights}");
    }
    let produce = |file: &str| {
        let line = "producer-perf-test --num-records 1 --record-size 1 --throughput -1 --topic t";
        home.ottla(&format!("{line} --transactional-id app-1 --command-config {file}"))
    };
    std::fs::copy(home.path("app.properties"), home.path("before")).unwrap();
    produce("before").unwrap();
    users("password app").unwrap();
    produce("before").unwrap_err();
    produce("app.properties").unwrap();

    users("delete app --produce t").unwrap_err();
    users("delete app").unwrap();
    produce("app.properties").unwrap_err();
    assert!(!home.ottla(&format!("acls --list {admin}")).unwrap().contains("User:app"));
    for action in ["describe", "password", "delete"] {
        assert!(users(&format!("{action} app")).unwrap_err().contains("no SCRAM user app"));
    }
}

#[test]
fn adding_or_deleting_a_user_leaves_the_access_of_others_unchanged() {
    let home = Home::new();
    let broker = options("PLAIN,SCRAM-SHA-512")
        .set("authorizer.class.name", AUTHORIZER)
        .set("allow.everyone.if.no.acl.found", true)
        .start();
    let admin = home.client("admin", &broker.bootstrap(), &login("PLAIN", "admin", SECRET));
    let run = |line: &str| home.ottla(&format!("{line} {admin}")).unwrap();
    let reads = |user: &str| {
        ["--topic t-open", "--group g", "--topic t-closed"].map(|resource| {
            run(&format!("acls --explain --principal {user} --operation Read {resource}"))
                .contains("ALLOWED")
        })
    };
    let acl = "--allow-principal User:owner --operation Read --topic t-closed";
    run(&format!("acls --add {acl}"));
    assert!(run("users add app --consume t-*").contains("is open to all"));
    assert_eq!([reads("app"), reads("alice")], [[true; 3], [true, true, false]]);
    run(&format!("acls --remove --force {acl}"));
    assert!(run("users delete app").contains("keeping Read Topic t-closed"));
    assert_eq!(reads("alice"), [true, true, false]);
}

#[test]
fn a_new_password_closes_the_connections_of_the_old_one_and_no_others() {
    let home = Home::new();
    let broker = formatted(&home);
    let admin = home.client("admin", &broker.bootstrap(), &login("SCRAM-SHA-512", "admin", SECRET));
    let run = |line: &str| home.ottla(&format!("{line} {admin}")).unwrap();
    let produce =
        || run("producer-perf-test --topic t --num-records 1 --record-size 1 --throughput -1");
    produce();
    let readers = ["changed", "deleted", "kept"].map(|user| {
        run(&format!("users add {user}"));
        // Each waits in one fetch for longer than the test does.
        let line = format!(
            "consume t --command-config {user}.properties --command-property \
             fetch.max.wait.ms=200000 --command-property request.timeout.ms=300000"
        );
        let mut command = Command::new(binary::ottla());
        command.args(line.split_whitespace()).current_dir(home.0.path()).env_clear();
        let reader = ChildProcess::start(user, &mut command, &home.0.path().join(user)).unwrap();
        wait_for("a record", LIMIT, || reader.output().lines().find(|it| it.len() == 1).map(drop));
        reader
    });
    run("users password changed");
    run("users delete deleted");
    let is_closed = |user: &str| {
        let is_its = |line: &str| line.contains("changed or deleted") && line.contains(user);
        broker.log().lines().any(is_its)
    };
    for user in ["User:changed", "User:deleted"] {
        wait_for("the end of the connection", LIMIT, || is_closed(user).then_some(()));
    }
    produce();
    let records = |at: usize| readers[at].output().lines().filter(|it| it.len() == 1).count();
    wait_for("the second record", LIMIT, || (records(2) == 2).then_some(()));
    assert_eq!((records(0), records(1), is_closed("User:kept")), (1, 1, false));
    // An administrator's own change is answered.
    run("users password admin");
    home.ottla("users list --command-config admin.properties").unwrap();
}

#[test]
fn the_last_administrator_stays_and_an_acl_must_match_something() {
    let home = Home::new();
    let broker = options("SCRAM-SHA-512")
        .set("ottla.scram.bootstrap.users", format!("root={SECRET}"))
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:root;User:nobody")
        .with_http()
        .start();
    let root = home.client("root", &broker.bootstrap(), &login("SCRAM-SHA-512", "root", SECRET));
    let run = |line: &str| home.ottla(&format!("{line} {root}"));
    assert!(run("users add app --consume t").unwrap().contains("Read Topic t, Read Group app\n"));
    run("users add reports --consume t --group billing").unwrap();
    assert!(run("users add billing --consume t").unwrap_err().contains("already in use"));
    assert!(run("users add other --consume a*b").unwrap_err().contains("match nothing"));
    let deny = "--add --deny-principal User:app --topic eu-pay*";
    assert!(run(&format!("acls {deny}")).unwrap_err().contains("--ignore matches-nothing"));
    assert!(!run("acls --list").unwrap().contains("eu-pay"));
    run(&format!("acls {deny} --ignore matches-nothing")).unwrap();

    for line in ["users delete root", "configs --alter --user root --delete-config SCRAM-SHA-512"] {
        assert!(run(line).unwrap_err().contains("last SCRAM user"), "{line}");
    }
    assert_eq!(broker.http().login("root", SECRET).delete("/api/users/root").status, 409);
    run("acls --add --allow-principal User:app --operation Alter --cluster").unwrap();
    run("users delete root").unwrap();
    let own = |more: &str| {
        home.ottla(&format!("users delete app --command-config app.properties {more}"))
    };
    own("").unwrap_err();
    own("--ignore last-administrator").unwrap();
}

#[test]
fn the_last_acl_that_allows_administration_stays() {
    let home = Home::new();
    let broker = options("PLAIN")
        .set("authorizer.class.name", AUTHORIZER)
        .set("allow.everyone.if.no.acl.found", true)
        .start();
    let admin = home.client("admin", &broker.bootstrap(), &login("PLAIN", "admin", SECRET));
    let acls = |line: &str| home.ottla(&format!("acls {line} --cluster {admin}"));
    acls("--add --allow-principal User:admin").unwrap();
    acls("--add --allow-principal User:alice --operation Describe").unwrap();
    let refusal = acls("--remove --force --allow-principal User:admin").unwrap_err();
    assert!(refusal.contains("last-administrator"), "{refusal}");
    let refusal = acls("--add --deny-principal User:*").unwrap_err();
    assert!(refusal.contains("last-administrator"), "{refusal}");
    // Without any ACL, the cluster is open again.
    acls("--remove --force").unwrap();
}

#[test]
fn the_client_files_from_the_http_api_have_the_brokers_authority() {
    let home = Home::new();
    home.write_certificates();
    let broker = options("PLAIN,SCRAM-SHA-512")
        .set("listener.security.protocol.map", "PLAINTEXT:SASL_SSL")
        .set("ssl.keystore.type", "PEM")
        .set("ssl.keystore.location", home.path("node.pem"))
        .set("ssl.truststore.type", "PEM")
        .set("ssl.truststore.location", home.path("ca.crt"))
        .with_http()
        .start();
    let admin = broker.http().login("admin", SECRET);
    let setup = serde_json::json!({"listener": format!("SASL_SSL://{}", broker.bootstrap())});
    let connects = |user: &serde_json::Value, file: &str| {
        for (name, text) in user["files"].as_object().unwrap() {
            home.write(name, text.as_str().unwrap());
        }
        home.ottla(&format!("topics --list --command-config {file}")).is_ok()
    };
    let added = admin.post("/api/users/app", &setup).ok();
    assert!(connects(&added, "app.properties") && connects(&added, "app.conf"));
    let renewed = admin.put("/api/users/app", &setup).ok();
    assert!(connects(&renewed, "app.properties") && !connects(&added, "app.properties"));
}
