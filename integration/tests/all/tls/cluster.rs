//! TLS between the nodes of a cluster.

use ottla_integration::OttlaCluster;
use ottla_integration::cluster::free_ports;

use super::*;

const CREATE: &str =
    "topics --create --topic t --replication-factor 3 --config min.insync.replicas=2";

#[track_caller]
fn wait_for_isr(pki: &Pki, bootstrap: &str, size: usize) {
    wait_for("the ISR", LIMIT, || {
        let described = pki.as_user(bootstrap, "topics --describe --topic t", "");
        let isr = described.split_once("Isr: ")?.1.split_whitespace().next()?;
        (isr.split(',').count() == size).then_some(())
    });
}

#[test]
#[ignore = "gate"]
fn nodes_replicate_renew_their_certificates_and_fail_over() {
    let pki = Pki::new();
    let authorizing = pki
        .node()
        .set("authorizer.class.name", ottla_config::AuthorizerSettings::CLASS_NAME)
        .set("super.users", "User:CN=ann");
    let mut cluster = OttlaCluster::start_by_addresses(3, &authorizing);
    let (all, records) = (cluster.bootstrap(), lines(5_000));
    pki.as_user(&all, CREATE, "");
    pki.issue_node("node.pem", 70);
    let mut rounds = 0;
    wait_for("the reload under load", LIMIT, || {
        pki.as_user(&all, "produce t", &records);
        rounds += 1;
        (1..=3).all(|id| cluster.node(id).log().matches("reloaded").count() == 2).then_some(())
    });
    for id in 1..=3 {
        cluster.node(id).kill();
        wait_for_isr(&pki, &all, 2);
        pki.as_user(&all, "produce t", &records);
        cluster.start_again(&[id]);
        wait_for_isr(&pki, &all, 3);
    }
    let consume = format!("consume t --from-beginning --max-messages {}", (rounds + 3) * 5_000);
    assert!(pki.as_user(&all, &consume, "") == records.repeat(rounds + 3));
}

#[tokio::test]
#[ignore = "gate"]
async fn applications_run_with_a_certificate_and_acls() {
    let pki = Pki::new();
    let settings = crate::applications::SETTINGS.into_iter();
    let options = settings
        .fold(pki.node(), |options, (key, value)| options.set(key, value))
        .set("default.replication.factor", 3)
        .set("authorizer.class.name", ottla_config::AuthorizerSettings::CLASS_NAME)
        .set("super.users", "User:CN=ann");
    let cluster = OttlaCluster::start_by_addresses(3, &options);
    let grant = "acls --add --allow-principal User:CN=app --operation All --topic app. \
                 --topic dlq.app. --group app. --group dlq.app. --transactional-id app. \
                 --resource-pattern-type prefixed";
    pki.as_user(&cluster.bootstrap(), grant, "");
    for node in cluster.bootstrap().split(',') {
        let listed = || pki.as_user(node, "acls --list", "").matches("CN=app").count();
        wait_for("the ACLs", LIMIT, || (listed() == 5).then_some(()));
    }
    pki.issue("app.pem", &subject("app", &[], 50));
    let (servers, ca, key) = (cluster.bootstrap(), pki.path("ca.crt"), pki.path("app.pem"));
    let stores = format!("ssl.truststore.location={ca}\nssl.keystore.location={key}");
    pki.write("app", &format!("bootstrap.servers={servers}\nsecurity.protocol=SSL\n{stores}"));
    let client = ottla::client::Client::from_file(pki.path("app")).await.unwrap();

    let topic = client.topic::<(), ()>("app.own").create(1).await.unwrap();
    topic.send((), ()).await.unwrap();
    let error = topic.consume("foreign").for_each(async |_, _| Ok(())).await.unwrap_err();
    assert!(error.to_string().ends_with("access to the group is denied"), "{error}");
    let foreign = client.topic::<(), ()>("foreign");
    let consumer = topic.consume("app.own").exactly_once();
    let consumer = consumer.for_each(async move |_, output| Ok(output.send(&foreign, (), ())?));
    let consumer = consumer.await.unwrap();
    let error = tokio::time::timeout(LIMIT, consumer.stopped()).await.unwrap().unwrap_err();
    assert!(error.to_string().starts_with("cannot write to topic foreign"), "{error}");

    crate::applications::suite(client).await;
}

/// Adds the CA of `other` to the trust store of `pki`.
fn trust(pki: &Pki, other: &Pki) {
    let both = [pki, other].map(|it| fs::read_to_string(it.path("ca.crt")).unwrap());
    pki.write("ca.crt", &both.concat());
}

#[test]
fn a_node_with_the_certificate_of_a_user_or_from_another_ca_stays_out() {
    let (pki, other) = (Pki::new(), Pki::new());
    let authorizing = |pki: &Pki| {
        pki.node()
            .set("authorizer.class.name", ottla_config::AuthorizerSettings::CLASS_NAME)
            .set("super.users", "User:CN=ann")
    };
    let mut cluster = OttlaCluster::start_by_addresses(1, &authorizing(&pki));
    trust(&other, &pki);
    pki.issue("bob.pem", &subject("bob", &["127.0.0.1".to_owned()], 50));
    let key = "controller.quorum.bootstrap.servers";
    for (options, logged) in [
        (authorizing(&other), "CN=node is not from a trusted CA"),
        (authorizing(&pki).set("ssl.keystore.location", pki.path("bob.pem")), "User:CN=bob"),
    ] {
        let outsider = options
            .set("node.id", 2)
            .set("process.roles", "broker")
            .set("listeners", format!("PLAINTEXT://127.0.0.1:{}", free_ports(1)[0]))
            .set(key, cluster.node(1).options().get(key).unwrap());
        let dir = tempfile::tempdir().unwrap();
        let _outsider = outsider.spawn(dir.path());
        wait_for_log(cluster.node(1), logged);
        let line = "cluster list-endpoints --include-fenced-brokers";
        let endpoints = pki.as_user(&cluster.bootstrap(), line, "");
        assert_eq!(endpoints.matches("127.0.0.1").count(), 1, "{endpoints}");
    }
}

#[test]
#[ignore = "gate"]
fn a_node_that_waits_for_its_quorum_says_so_and_reloads_its_trust_store() {
    let (pki, other) = (Pki::new(), Pki::new());
    trust(&other, &pki);
    let options = [pki.node().data_dir(pki.path("data")), other.node()];
    let wait_for_output = |line: &str, text: &str| {
        wait_for(text, LIMIT, || pki.ottla(line, "").ok().filter(|said| said.contains(text)))
    };
    let mut cluster = std::thread::scope(|scope| {
        let starting = scope.spawn(|| OttlaCluster::start_each(&options));
        wait_for_output("status --data data", "Not ready");
        trust(&pki, &other);
        starting.join().unwrap()
    });
    wait_for_output("doctor --override log.dirs=data", "2 in cluster");
    cluster.node(2).kill();
    wait_for_output("status --data data", "quorum lost");
}

/// Follows the steps of the manual.
#[test]
#[ignore = "gate"]
fn a_running_cluster_changes_to_tls_one_node_at_a_time() {
    const MAP: &str = "listener.security.protocol.map";
    const FALLBACK: &str = "ottla.controller.plaintext.fallback";
    let pki = Pki::new();
    let plain = pki.node().set(MAP, "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT");
    let mut cluster = OttlaCluster::start(3, &plain);
    let (old, ports, records) = (cluster.bootstrap(), free_ports(3), lines(100));
    let secure = |id: u64| format!("127.0.0.1:{}", ports[id as usize - 1]);
    let mut bootstrap = old.clone();
    pki.write("client", "");
    pki.as_user(&old, CREATE, "");
    for step in 1..=3 {
        if step == 3 {
            pki.write_client("client", "ssl.keystore.location=ann.pem");
            bootstrap = [1, 2, 3].map(secure).join(",");
        }
        for id in 1..=3 {
            let node = cluster.node(id);
            let listeners = node.options().get("listeners").unwrap().to_owned();
            match step {
                1 => {
                    node.set("listeners", format!("{listeners},SSL://{}", secure(id)));
                    node.set(MAP, "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:SSL");
                    node.set(FALLBACK, true);
                }
                2 => {
                    node.set("inter.broker.listener.name", "SSL");
                    node.set(FALLBACK, false);
                }
                _ => {
                    node.set("listeners", listeners.split_once(',').unwrap().1);
                    node.expect_port(ports[id as usize - 1]);
                }
            }
            node.stop();
            pki.as_user(&bootstrap, "produce t", &records);
            cluster.start_again(&[id]);
            wait_for_isr(&pki, &bootstrap, 3);
        }
    }
    let read = pki.as_user(&bootstrap, "consume t --from-beginning --max-messages 900", "");
    assert!(read == records.repeat(9));
}
