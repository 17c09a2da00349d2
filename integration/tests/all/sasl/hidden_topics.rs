//! The verdicts on a broker whose only replica belongs to a topic that the operator cannot see.

use ottla_integration::{OttlaCluster, poll_until};

use super::http::secured_nodes;
use super::{Home, LIMIT, SECRET, login};

#[test]
#[ignore = "gate"]
fn a_hidden_topic_counts_in_every_verdict_and_is_never_named() {
    let mut cluster = OttlaCluster::start(3, &secured_nodes());
    let (home, bootstrap) = (Home::new(), cluster.node(1).bootstrap());
    let [admin, alice] =
        ["admin", "alice"].map(|user| home.client(user, &bootstrap, &login("PLAIN", user, SECRET)));
    for line in [
        "topics --create --topic orders --replica-assignment 2",
        "topics --create --topic payroll --replica-assignment 3",
        "acls --add --deny-principal User:alice --operation All --topic payroll",
        "acls --add --allow-principal User:alice --operation All --cluster --topic * --group *",
    ] {
        home.ottla(&format!("{line} {admin}")).unwrap();
    }
    // The ACLs and the fencing reach each node at its own time.
    let expect = |line: &str, succeeds: bool, text: &str| {
        let mut last = Ok(String::new());
        let found = poll_until(LIMIT, || {
            last = home.ottla(&format!("{line} {alice}"));
            let (Ok(said) | Err(said)) = &last;
            assert!(!said.contains("payroll"), "{line}: {said}");
            (last.is_ok() == succeeds && said.contains(text)).then_some(())
        });
        assert!(found.is_some(), "{line}: {last:?}");
    };
    let hidden = "1 partition of topics that this user may not describe";
    expect("cluster status", true, "includes 1 topic that");
    expect("cluster decommission 3 --dry-run", false, hidden);
    expect("cluster decommission 2 --dry-run", true, "can be decommissioned");
    expect("cluster balance --exclude 3", false, hidden);
    expect("cluster unregister --id 3 --yes", false, hidden);

    cluster.node(3).stop();
    expect("cluster status", false, "1 partition offline, in topics");
    expect("doctor", false, &format!("{hidden}: offline"));
    expect("top --once --interval 0.05", true, "1 offline partition");
    expect("cluster decommission 3 --yes", false, hidden);
    expect("cluster unregister --id 3 --yes", false, hidden);
    let http = cluster.node(1).http().login("alice", SECRET);
    let (status, report) = (http.get("/api/cluster").ok(), http.get("/api/doctor").ok());
    assert_eq!(status["status"], "unavailable");
    assert!(report.to_string().contains(hidden), "{report}");
    assert!(!format!("{status}{report}").contains("payroll"));
    expect("cluster unregister --id 3 --force --yes", true, "only complete replica");
}
