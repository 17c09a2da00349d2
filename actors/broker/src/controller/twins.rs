//! One process for each node id.
//!
//! A second process is refused as long as the first one answers. If the first is silent, the second
//! takes its place, as after a crash. The first may only have been paused: then it must not count
//! as the replica that the second is now. It fetches only under its own registration, leaders
//! refuse an older one, and it ends when it learns of the other.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_config::Voter;
use ottla_metadata::{BrokerImage, MetadataImage};
use ottla_quorum::Consensus;
use ottla_runtime::{sleep, timeout};
use uuid::Uuid;

use super::cluster::Cluster;
use super::way::{CONNECT, Way};

/// How soon a node looks again whether it knows the metadata.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// What a process knows of who has its id.
#[derive(Default)]
pub(super) struct Identity {
    /// The incarnation that it has registered, and its first epoch.
    own: OnceLock<(Uuid, i64)>,
    /// Where another process runs that kept it from registering.
    registered_at: OnceLock<String>,
    has_given_way: AtomicBool,
}

impl Cluster {
    /// Where another process runs with this node's id, if one does.
    pub(crate) async fn twin(&self) -> Option<String> {
        let me = self.speaker.me.0;
        let Some(own) = self.settings.voters.iter().find(|voter| voter.id == me) else {
            return self.has_double().await.then(|| "in this cluster".to_owned());
        };
        let Voter { host, port, .. } = own;
        self.meets_twin(own)
            .await
            .then(|| format!("at {host}:{port}, its address in controller.quorum.voters"))
    }

    /// Whether another process with this node's id listens there for controllers.
    async fn meets_twin(&self, place: &Voter) -> bool {
        let mut way = Way::to(place.clone(), self.speaker.clone(), Arc::default());
        let greeted = timeout(CONNECT, way.greet()).await;
        let code = greeted.and_then(Result::ok).map(|(_, code)| code);
        code == Some(ResponseError::DuplicateBrokerRegistration.code())
    }

    /// Waits until this node knows the metadata, and looks whether the broker that is known by its
    /// id still runs elsewhere: this one must not take its place.
    pub(crate) async fn is_registered_elsewhere(&self) -> bool {
        let voter = loop {
            match self.voter.load_full().filter(|voter| voter.agreed_ms() > 0) {
                Some(voter) => break voter,
                None => sleep(LOOK_AGAIN).await,
            }
        };
        let image = voter.newest();
        let known = image.broker(self.speaker.me).filter(|broker| !broker.fenced);
        let Some(told) = known.and_then(|broker| broker.endpoint(&self.settings.name)) else {
            return false;
        };
        let place = Voter::new(self.speaker.me.0, told.host.clone(), told.port);
        let is_there = self.meets_twin(&place).await;
        if is_there {
            let Voter { host, port, .. } = place;
            drop(self.identity.registered_at.set(format!("at {host}:{port}")));
        }
        is_there
    }

    /// Where another process runs as this broker, if that kept this one from starting.
    pub(crate) fn registered_at(&self) -> Option<&str> {
        self.identity.registered_at.get().map(String::as_str)
    }

    /// This process has registered as `incarnation`, and `image` is from after that.
    pub(crate) fn has_registered(&self, incarnation: Uuid, image: &MetadataImage) {
        let own = image.broker(self.speaker.me).filter(|it| it.incarnation_id == incarnation);
        _ = self.identity.own.set((incarnation, own.map_or(-1, |own| own.epoch)));
    }

    /// This broker in `image`, if that is the very process and it takes part.
    pub(crate) fn own_registration<'a>(&self, image: &'a MetadataImage) -> Option<&'a BrokerImage> {
        let (incarnation, _) = self.identity.own.get().filter(|_| self.takes_part())?;
        let broker = image.broker(self.speaker.me)?;
        (broker.incarnation_id == *incarnation).then_some(broker)
    }

    /// Whether another process has registered with this broker's id since this one did.
    pub(crate) fn is_replaced_in(&self, image: &MetadataImage) -> bool {
        let both = self.identity.own.get().zip(image.broker(self.speaker.me));
        both.is_some_and(|((own, epoch), now)| now.incarnation_id != *own && now.epoch > *epoch)
    }

    /// Whether another process has this one's place: a farewell would fence that one.
    pub(super) fn has_given_way(&self) -> bool {
        self.identity.has_given_way.load(Ordering::Acquire)
    }

    /// Ends this broker, as another process has its place.
    pub(crate) fn give_way(&self) {
        self.identity.has_given_way.store(true, Ordering::Release);
        self.take_part(false);
        let me = self.speaker.me;
        self.lost.report(&format!(
            "node.id={me}: another node has registered with this id and replaced this one: \
             change the id of one of them"
        ));
    }
}
