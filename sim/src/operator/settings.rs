//! Changes of `min.insync.replicas`, on which the ELR depends.

use ottla_client::admin::{ConfigChange, ResourceKind};

use super::outages::shut_down;
use super::{Done, Operator};
use crate::machine::Shutdown;
use crate::topics::TOPIC;

const MIN_ISR: &str = "min.insync.replicas";

impl Operator<'_> {
    /// Raises the minimum and lowers it again. Mostly a broker stops in between, so that the
    /// minimum blocks writes, and the other nodes fail after it is lowered.
    pub(super) async fn change_min_isr(&mut self) -> Done {
        let is_cluster_wide = self.rng.bool();
        if is_cluster_wide {
            let what = format!("remove {MIN_ISR} from topic {TOPIC}");
            let change = [ConfigChange::Delete(MIN_ISR.to_owned())];
            self.command(what, async |it| {
                it.alter_configs(ResourceKind::Topic, TOPIC, &change).await
            })
            .await?;
        }
        let lower = self.one_of(&[1, 2, 2]);
        self.set_min_isr(3, is_cluster_wide).await?;
        if self.rng.u8(..4) == 0 {
            self.wait_for_writes().await;
            return self.set_min_isr(lower, is_cluster_wide).await;
        }
        let first = self.any_broker();
        let members = self.members_from(first);
        let mut machines = self.cluster.hold_all(&members).await;
        shut_down(self.env, &mut machines[0], Shutdown::Clean).await;
        self.wait(0..1_000).await;
        self.set_min_isr(lower, is_cluster_wide).await?;
        self.wait_for_writes().await;
        let how = self.stop_or_kill();
        self.take_down(&mut machines[1..], |_| how).await;
        self.bring_up(&mut machines).await
    }

    async fn set_min_isr(&self, value: usize, is_cluster_wide: bool) -> Done {
        self.env.losses.borrow_mut().lower_guarantee(value);
        let (kind, name, place) = match is_cluster_wide {
            true => (ResourceKind::Broker, "", "the cluster"),
            false => (ResourceKind::Topic, TOPIC, "the topic"),
        };
        let change = [ConfigChange::Set(MIN_ISR.to_owned(), value.to_string())];
        let what = format!("set {MIN_ISR}={value} for {place}");
        self.command(what, async |it| it.alter_configs(kind, name, &change).await).await.map(drop)
    }
}
