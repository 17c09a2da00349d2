//! Reads the stored settings as typed values, and lists those that do not do what they say.

use ottla_config::{FromValue, Holder, Remark, definition_of};
use ottla_wire::base::BrokerId;

use super::image::{ConfigResource, MetadataImage, ResourceType};
use super::reports::SettingNotice;

impl ConfigResource {
    /// How this resource's settings are read; `None` for the notes that brokers keep among them.
    #[must_use]
    pub fn holder(&self) -> Option<Holder> {
        match self.kind {
            ResourceType::Topic => Some(Holder::Topic),
            ResourceType::Group => Some(Holder::Group),
            ResourceType::ClientMetrics => Some(Holder::ClientMetrics),
            ResourceType::Broker if self.name.is_empty() => Some(Holder::Cluster),
            ResourceType::Broker => self.name.parse::<i32>().is_ok().then_some(Holder::Broker),
            ResourceType::BrokerLogger => None,
        }
    }

    /// The resource as brokers name it, if this one spells a broker id in another way, like `01`.
    pub(super) fn respelled(&self) -> Option<Self> {
        let id = self.name.parse::<i32>().ok().filter(|_| self.kind == ResourceType::Broker)?;
        Some(Self { kind: self.kind, name: id.to_string() }).filter(|it| it != self)
    }

    /// Names the resource in a sentence.
    #[must_use]
    pub fn label(&self) -> String {
        let name = &self.name;
        match self.kind {
            ResourceType::Topic => format!("topic {name}"),
            ResourceType::Group => format!("group {name}"),
            ResourceType::ClientMetrics => format!("client metrics {name}"),
            ResourceType::BrokerLogger => format!("log of broker {name}"),
            ResourceType::Broker if name.is_empty() => "all brokers".to_owned(),
            ResourceType::Broker => format!("broker {name}"),
        }
    }
}

impl MetadataImage {
    /// The value that is stored for `key` of `resource`, unless it is inactive.
    #[must_use]
    pub fn setting<T: FromValue>(&self, resource: &ConfigResource, key: &str) -> Option<T> {
        resource.holder()?.value(self.config(resource)?, key)
    }

    /// The notices about the settings of `resource`. Those of all brokers include the static ones.
    #[must_use]
    pub fn setting_notices(&self, resource: &ConfigResource) -> Vec<SettingNotice> {
        let Some(holder) = resource.holder() else { return Vec::new() };
        let notice = |what, advice: &str, is_warning| SettingNotice {
            place: resource.label(),
            what,
            advice: advice.to_owned(),
            is_warning,
        };
        let mut notices = Vec::new();
        for (key, text) in self.config(resource).into_iter().flat_map(|it| it.iter()) {
            let set_again = "set it again, or delete it, with `ottla configs --alter`";
            notices.push(match holder.remark(key, text) {
                None if self.lacks_listener(resource, key) => notice(
                    format!("{key} has no effect: there is no such listener"),
                    set_again,
                    true,
                ),
                Some(remark @ (Remark::NoEffect(_) | Remark::NeedsRestart)) => {
                    notice(format!("{key} {remark}"), "", false)
                }
                Some(remark) => notice(format!("{key} {remark}"), set_again, true),
                None => continue,
            });
        }
        if holder == Holder::Cluster
            && let Some(what) = self.ignored_unclean_declarations()
        {
            let advice = "correct the files, and set the value that you want with `ottla configs \
                          --alter --broker-defaults`";
            notices.push(notice(what, advice, true));
        }
        notices
    }

    /// Whether `key` names a listener that the broker `resource` has not registered.
    fn lacks_listener(&self, resource: &ConfigResource, key: &str) -> bool {
        let Some((Some(listener), _)) = definition_of(key) else { return false };
        let broker = resource.name.parse().ok().and_then(|id| self.broker(BrokerId(id)));
        // The listeners that speak HTTP are not registered.
        !matches!(listener, "http" | "metrics")
            && broker.is_some_and(|it| it.endpoint(&listener.to_ascii_uppercase()).is_none())
    }

    /// The resources that may have notices.
    pub fn configured_resources(&self) -> impl Iterator<Item = ConfigResource> {
        let cluster = ConfigResource::all_brokers();
        let others = self.configs().map(|(resource, _)| resource.clone());
        std::iter::once(cluster.clone()).chain(others.filter(move |it| *it != cluster))
    }
}
