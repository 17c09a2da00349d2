//! Creates and changes mirrors, after trying their settings on the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::mirror::{
    AclChoice, AclObstacle, ClientSettings, Mirror, MirrorChange, MirrorOptions, MirrorPlan,
    MirrorUpdate, SkippedTopic,
};
use ottla_metadata::{ApiError, MetadataImage, SCHEMAS, TRANSACTION_STATE};
use ottla_runtime::{monotonic_ms, new_id};
use ottla_wire::base::BrokerId;

use super::local::Local;
use crate::machine::acls::Scope;
use crate::machine::compare::topics_of;
use crate::machine::discovery::Discovery;
use crate::machine::filter::{Filter, compile};
use crate::machine::offsets::Group;
use crate::{abbreviate, groups, refusal};

impl Local {
    /// If the mirror `adopts`, the topics that exist here are left to a later request.
    pub(super) async fn create(
        &self,
        name: String,
        options: MirrorOptions,
        client_settings: ClientSettings,
        acl_choice: AclChoice,
        dry_run: bool,
        adopts: bool,
    ) -> Result<MirrorPlan, ApiError> {
        let mut mirror =
            Mirror { name, id: new_id(), options, client_settings, ..Mirror::default() };
        self.host.image().check_new_mirror(&mirror)?;
        if let Some(existing) = self.host.image().mirror(&mirror.name) {
            mirror = Mirror::clone(existing);
        }
        let filter = Filter::new(&mirror.options.topics)?;
        self.check_acls(mirror.options.acls)?;
        let source = self.connect(&Arc::new(mirror.clone())).await?;
        let metadata = source.metadata(None).await?;
        mirror.source_cluster_id = metadata.cluster_id.as_deref().unwrap_or_default().to_owned();
        let mirror = Arc::new(mirror);

        let mut found = Discovery::default().on_metadata(
            monotonic_ms(),
            &self.host.image(),
            &mirror.name,
            &filter,
            &metadata.topics,
        );
        let image = self.host.image();
        let is_adopted =
            |it: &mut SkippedTopic| adopts && it.is_error && image.topic(&it.name).is_some();
        let adopted: BTreeSet<_> =
            found.skipped.extract_if(.., is_adopted).map(|it| it.name).collect();
        source.add_settings(&mut found).await?;
        let outcome = self.sync_topics(&mirror, &found.topics, true).await?;
        let brokers: Vec<_> = metadata.brokers.iter().map(|it| BrokerId(it.node_id.0)).collect();
        let names: BTreeSet<_> = found.topics.iter().map(|it| &it.name).collect();
        let read = groups::read_source(&source, &brokers, &BTreeMap::new(), &|at| {
            names.contains(&at.topic) || adopted.contains(&*at.topic)
        })
        .await?;
        let acls = if mirror.options.acls { source.acls().await? } else { BTreeSet::new() };
        let image = self.host.image();
        let planned = names.iter().map(|it| &***it).chain(adopted.iter().map(String::as_str));
        let mut scope = Scope::of(&image, &mirror, planned);
        scope.ignore(&acl_choice.ignore);
        let acl_obstacles = if acl_choice.narrow { Vec::new() } else { scope.obstacles(&acls) };
        let acls = if acl_obstacles.is_empty() { scope.select(acls)?.acls } else { acls };
        let mut plan = MirrorPlan {
            source_cluster_id: mirror.source_cluster_id.clone(),
            topics: outcome.topics,
            skipped: found.skipped.into_iter().chain(outcome.skipped).collect(),
            groups: read.groups.iter().map(|group| group.id.clone()).collect(),
            acls: acls.len(),
            acl_obstacles: Some(acl_obstacles),
            notes: Vec::new(),
        };
        plan.notes = notes(&self.host.image(), &mirror.options, &plan);
        let patterns = &mirror.options.topics.include;
        for (pattern, regex) in patterns.iter().zip(compile(patterns)?) {
            let mut listed = metadata.topics.iter().filter_map(|it| it.name.as_ref());
            if !listed.any(|name| regex.is_match(name.as_str())) {
                plan.notes
                    .push(format!("No topic matches the regular expression '{pattern}' yet."));
            }
        }
        let sizes = source.sizes(&brokers).await;
        for topic in &mut plan.topics {
            topic.bytes = sizes.get(topic.name.as_str()).copied();
            // DescribeLogDirs counts only the local segments.
            topic.bytes.take_if(|_| found.tiered.contains(&topic.name));
        }
        if !found.tiered.is_empty() {
            plan.notes.push(format!(
                "The source tiers these topics, and their copies take their whole size on local \
                 disks: {}. To tier a copy too, run `ottla configs --alter --topic TOPIC \
                 --add-config remote.storage.enable=true,local.retention.ms=3600000` here.",
                abbreviate(&Vec::from_iter(found.tiered))
            ));
        }
        if !read.unreadable.is_empty() {
            let all = Vec::from_iter(read.unreadable.iter().map(ToString::to_string));
            plan.notes.push(format!("Some offsets are not copied: {}.", abbreviate(&all)));
        }
        if dry_run {
            return Ok(plan);
        }
        check_complete(&plan)?;
        if self.host.image().mirror(&mirror.name).is_none()
            && mirror.source_cluster_id == self.host.cluster_id()
        {
            self.check_no_subscribers(&read.groups).await?;
        }
        let copying_acls = self.copying_acls.lock().await;
        self.host.change(MirrorChange::Create(Arc::clone(&mirror))).await?;
        // The ACLs come first, so that no record is readable without them.
        if mirror.options.acls {
            self.host.change(MirrorChange::SyncAcls { mirror: Arc::clone(&mirror), acls }).await?;
        }
        drop(copying_acls);
        self.sync_topics(&mirror, &found.topics, false).await?;
        Ok(plan)
    }

    /// A mirror of this cluster's own backup brings back topics that its consumers still subscribe
    /// to. They would start over before their offsets are copied.
    async fn check_no_subscribers(&self, copied: &[Group]) -> Result<(), ApiError> {
        let (listed, error) = groups::list(&self.admin, &self.brokers()).await;
        if let Some(error) = error {
            return Err(refusal(format!("cannot list the groups: {error}")));
        }
        let mut active = Vec::new();
        for group in copied {
            let Some(here) = listed.get(&group.id).filter(|it| it.is_active()) else { continue };
            let topics = topics_of(group.positions.keys());
            if groups::subscribes(&self.admin, here, &topics).await.unwrap_or(true) {
                active.push(group.id.clone());
            }
        }
        if active.is_empty() {
            return Ok(());
        }
        Err(refusal(format!(
            "groups with members in this cluster would not get their offsets: {}; use `ottla \
             backup recover`, stop them first, or leave them out with --exclude-group",
            abbreviate(&active)
        )))
    }

    fn check_acls(&self, are_copied: bool) -> Result<(), ApiError> {
        if !are_copied {
            return Ok(());
        }
        if !self.host.has_authorizer() {
            return Err(refusal("this cluster would not enforce ACLs: set authorizer.class.name"));
        }
        self.host.check_first_acl()
    }

    pub(super) async fn update(&self, name: String, update: MirrorUpdate) -> Result<(), ApiError> {
        let updated = Arc::new(self.host.image().require_mirror(&name)?.updated(&update)?);
        Filter::new(&updated.options.topics)?;
        Filter::new(&updated.options.groups)?;
        let image = self.host.image();
        for topic in &update.resumed_topics {
            if !image.topics_of_mirror(&name).any(|it| *it.name == **topic) {
                return Err(refusal(format!("mirror {name} has no topic '{topic}'")));
            }
        }
        let brokers = image.brokers().filter(|it| it.has_broker_role()).count();
        if update.replication_factor.is_some_and(|it| usize::from(it.unsigned_abs()) > brokers) {
            return Err(refusal(format!("the replication factor can be at most {brokers} here")));
        }
        if update.acls == Some(true) {
            self.check_acls(true)?;
            self.connect(&updated).await?.acls().await?;
        }
        if update.from.is_some() || update.client_settings.is_some() {
            self.connect(&updated).await?.metadata(Some(Vec::new())).await?;
        }
        self.host.change(MirrorChange::Update { name, update: Box::new(update) }).await.map(drop)
    }
}

fn check_complete(plan: &MirrorPlan) -> Result<(), ApiError> {
    let acls = Vec::from_iter(plan.acl_obstacles.iter().flatten().map(|it| it.acl.clone()));
    if !acls.is_empty() {
        return Err(refusal(format!(
            "these ACLs would change the rights to local topics: {}; {}",
            abbreviate(&acls),
            AclObstacle::ADVICE
        )));
    }
    let errors = plan.skipped.iter().filter(|it| it.is_error);
    let errors: Vec<_> = errors.map(|it| format!("{} ({})", it.name, it.reason)).collect();
    if errors.is_empty() {
        return Ok(());
    }
    Err(refusal(format!(
        "cannot copy {}: fix that, or exclude these topics; --adopt continues existing ones",
        abbreviate(&errors)
    )))
}

fn notes(image: &MetadataImage, options: &MirrorOptions, plan: &MirrorPlan) -> Vec<String> {
    let mut notes = vec![
        "The source hides the topics and groups that its user may not describe.",
        "Users, quotas, transactional ids and the settings of consumer groups are not copied.",
        "min.insync.replicas, unclean elections, throttles and tiering follow this cluster.",
        match options.acls {
            true => "ACLs on the cluster itself are not copied.",
            false => "ACLs are not copied.",
        },
    ];
    if plan.skipped.iter().any(|topic| topic.name == SCHEMAS) {
        notes.push("Schemas are not copied, because the topic _schemas is not.");
    }
    if image.topic(TRANSACTION_STATE).is_some() {
        notes.push(
            "Restart the transactional producers that use this cluster now before they write to \
             these topics: the source may have used their producer ids.",
        );
    }
    notes.into_iter().map(str::to_owned).collect()
}
