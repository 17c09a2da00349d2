//! What a node tells the active controller of its settings, so that a forwarded command is decided
//! as that node would decide it. A dedicated controller has none of a broker's defaults or limits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, LazyLock};

use arc_swap::ArcSwap;
use ottla_config::Settings;
use ottla_metadata::{
    ApiError, ConfigResource, INTERNAL_TOPICS, MetadataImage, ResourceType, ScramChange,
};
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::SettingsRules;
use super::commands::Origin;
use super::encoding::Encoded;

/// How many distinct profiles are kept as settings. Most clusters have one or two.
const CACHED_PROFILES: usize = 16;

/// The settings that decisions read. None of them is a secret.
static DECISION_KEYS: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    let of_topics = ottla_config::topic_definitions().iter().flat_map(|it| it.synonyms);
    let mut prefixes: Vec<_> = INTERNAL_TOPICS.iter().map(|topic| topic.setting("")).collect();
    prefixes.extend(["group.", "errors.deadletterqueue."].map(str::to_owned));
    let families = ottla_config::definitions().map(|it| it.name);
    let families = families.filter(|key| prefixes.iter().any(|prefix| key.starts_with(prefix)));
    let others = [
        "default.replication.factor",
        "num.partitions",
        "ottla.metadata.level.auto.upgrade",
        "ottla.remote.url",
        "remote.log.storage.system.enable",
    ];
    of_topics.map(|it| it.name).chain(families).chain(others).collect()
});

/// What a node's own validation says of the new settings of each broker resource, by its name.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Verdicts(pub(super) BTreeMap<String, Verdict>);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Verdict {
    /// The stored settings to which the change was applied.
    pub(super) existing: BTreeMap<String, String>,
    pub(super) result: Result<(), ApiError>,
}

impl Verdicts {
    /// Whether they were given on the settings that `image` has.
    pub(super) fn are_current(&self, image: &MetadataImage) -> bool {
        self.0.iter().all(|(name, verdict)| {
            let resource = ConfigResource { kind: ResourceType::Broker, name: name.clone() };
            *image.config(&resource).cloned().unwrap_or_default() == verdict.existing
        })
    }
}

/// Whose rules a [`SettingsRules`] are.
#[derive(Clone, Debug, Default)]
pub(crate) enum RulesOwner {
    /// This node's.
    #[default]
    Local,
    /// This node's, for a command that it is about to forward.
    Recording(Arc<Mutex<Verdicts>>),
    /// Those of the node that has forwarded a command.
    Remote { verdicts: Arc<Verdicts>, lacks_schema_validation: bool },
}

/// The part of a node's settings that decisions depend on.
#[derive(Serialize, Deserialize)]
pub(super) struct Profile {
    settings: BTreeMap<String, String>,
    ignores_case: bool,
    lacks_schema_validation: bool,
    bootstrap_users: Arc<[ScramChange]>,
}

impl Profile {
    pub(super) fn new(rules: &SettingsRules, bootstrap_users: Arc<[ScramChange]>) -> Self {
        let effective = rules.dynamic.load();
        let given =
            |key: &&str| Some(((*key).to_owned(), effective.values().given(key)?.0.to_owned()));
        Self {
            settings: DECISION_KEYS.iter().filter_map(given).collect(),
            ignores_case: rules.ignores_case,
            lacks_schema_validation: rules.lacks_schema_validation(),
            bootstrap_users,
        }
    }

    fn into_origin(self, broker: BrokerId) -> Option<Origin> {
        let Self { settings, ignores_case, lacks_schema_validation, bootstrap_users } = self;
        let settings = Settings::with(settings.iter().map(|(key, text)| (&**key, &**text)));
        let settings = Arc::new(settings.inspect_err(|error| {
            tracing::error!(%broker, %error, "cannot decide commands with the settings of a node");
        }).ok()?);
        let rules = SettingsRules {
            dynamic: Arc::new(ArcSwap::new(Arc::clone(&settings))),
            settings,
            validation: None,
            ignores_case,
            owner: RulesOwner::Remote { verdicts: Arc::default(), lacks_schema_validation },
        };
        Some(Origin { broker, rules, bootstrap_users })
    }
}

/// The profiles that were last used, because building their settings costs more than a decision.
#[derive(Debug, Default)]
pub(super) struct ProfileCache(VecDeque<(Encoded, Origin)>);

impl ProfileCache {
    /// The origin of the commands that `broker` has forwarded with `profile`.
    pub(super) fn origin(&mut self, broker: BrokerId, profile: &Encoded) -> Option<Origin> {
        if let Some((_, origin)) = self.0.iter().find(|(known, _)| known == profile) {
            return Some(Origin { broker, ..origin.clone() });
        }
        let origin = profile.decode::<Profile>()?.into_origin(broker)?;
        self.0.truncate(CACHED_PROFILES - 1);
        self.0.push_front((profile.clone(), origin.clone()));
        Some(origin)
    }
}

impl SettingsRules {
    /// Returns the verdicts that these rules give while `decide` uses them.
    pub(super) fn record_verdicts(&self, decide: impl FnOnce(Self)) -> Verdicts {
        let recorded = Arc::default();
        decide(Self { owner: RulesOwner::Recording(Arc::clone(&recorded)), ..self.clone() });
        std::mem::take(&mut *recorded.lock())
    }

    /// Another node's rules, with that node's `verdicts` for one command.
    pub(super) fn with_verdicts(&self, verdicts: Verdicts) -> Self {
        let (verdicts, lacks_schema_validation) =
            (Arc::new(verdicts), self.lacks_schema_validation());
        Self { owner: RulesOwner::Remote { verdicts, lacks_schema_validation }, ..self.clone() }
    }
}
