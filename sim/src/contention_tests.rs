//! The nodes' own metadata changes succeed while clients keep several nodes busy with theirs.

use futures_util::future::try_join_all;
use ottla_client::admin::{ConfigChange, NewTopic, ResourceKind};
use ottla_client::{Admin, HandlerResult};
use tokio::time::{sleep, timeout};

use super::*;
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::plan::ALL_MACHINES;
use crate::recovery_tests::take_point;

const TOPIC: &str = "replicated";
const LIMIT: Duration = Duration::from_secs(5);
/// With one client, a node has no command while a response is in transit.
const CLIENTS_PER_NODE: usize = 3;
/// More commands than a node decides again for one entry.
const BURST: usize = 100;

/// Changes a setting of `broker`, `count` times in a row. Each change is a command of that node.
async fn change_a_setting(cluster: &Cluster, broker: HostId, count: usize) -> HandlerResult {
    let admin = Admin::start(cluster.clients.config("settings"))?;
    for _ in 0..count {
        let value = 1_000 + ottla_runtime::random() % 1_000_000;
        let change = ConfigChange::Set("log.cleaner.backoff.ms".to_owned(), value.to_string());
        admin.alter_configs(ResourceKind::Broker, &broker.to_string(), &[change]).await??;
    }
    Ok(())
}

async fn wait_for_isr_size(cluster: &Cluster, size: usize) {
    let current = || {
        let mut observer = cluster.env.observer.borrow_mut();
        observer.refresh();
        observer.image.partition(TOPIC, 0).map(|it| it.isr.len())
    };
    while current() != Some(size) {
        sleep(Duration::from_millis(10)).await;
    }
}

async fn operate_beside_changes(cluster: &Cluster) -> HandlerResult {
    cluster.start().await?;
    let admin = cluster.admin()?;
    let leader = admin.describe_quorum().await?.topics[0].partitions[0].leader_id.0;
    let (victim, busy) = if leader == 3 { (2, [1, 3]) } else { (3, [1, 2]) };
    // The victim leads the partition, so it leaves the ISR only by being fenced.
    let mut topic = NewTopic::new(TOPIC, 1);
    topic.assignments = vec![[victim, busy[0], busy[1]].map(i32::from).into()];
    clients::ensure_topics(&admin, &[topic]).await?;
    take_point(&admin).await?;
    let changes = busy.repeat(CLIENTS_PER_NODE).into_iter();
    let changes = try_join_all(changes.map(|id| change_a_setting(cluster, id, usize::MAX)));
    let operations = async {
        let burst = try_join_all((0..BURST).map(|_| change_a_setting(cluster, victim, 2)));
        timeout(LIMIT, burst).await.map_err(|_| "commands are left in the backlog")??;
        timeout(LIMIT, take_point(&admin)).await.map_err(|_| "no restore point")??;
        let mut machine = cluster.hold(victim).await;
        machine.shut_down(Shutdown::Kill).await;
        timeout(LIMIT, wait_for_isr_size(cluster, 2)).await.map_err(|_| "no failover")?;
        machine.boot().await?;
        timeout(LIMIT, wait_for_isr_size(cluster, 3)).await.map_err(|_| "no ISR expansion")?;
        Ok(())
    };
    tokio::select! {
        biased;
        Err(error) = changes => Err(error),
        result = operations => result,
    }
}

fn assert_operable(faults: &'static [Fault]) {
    let result = on_simulation_thread(1, async move || {
        let options =
            Options { machines: 3, backup: true, ..tests::options(&[], &[Workload::Records]) };
        let event = |&fault| Event { at: Duration::ZERO, fault, machine: ALL_MACHINES };
        let cluster = Cluster::new(1, &options, &faults.iter().map(event).collect::<Vec<_>>());
        let result = Box::pin(operate_beside_changes(&cluster)).await;
        cluster.kill().await;
        result.map_err(|error| error.to_string())
    });
    assert_eq!(result, Ok(Ok(())));
}

#[test]
#[ignore = "gate"]
fn a_cluster_backs_up_and_fails_over_while_its_metadata_keeps_changing() {
    assert_operable(&[Fault::Kill]);
}
