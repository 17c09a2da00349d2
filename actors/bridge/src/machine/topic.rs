//! The znodes of a topic: its assignment, settings, partition states and deletion request.
//!
//! What a tool has written since the topic's receipt becomes a command. Everything else is
//! overwritten from the metadata, also a request that was refused. Only a znode under
//! `/admin/delete_topics` deletes a topic, and only the one whose id is in the receipt.
//!
//! The znodes of a deleted topic are never passed on to a new topic of the same name: they are
//! removed first. So a request that is older than a topic's assignment znode is not meant for it.

use std::collections::BTreeSet;

use ottla_metadata::TopicImage;
use ottla_wire::base::TopicId;

use super::plan::{Inputs, Plan, Subject};
use super::settings::{adapt_topic_config, requested_config};
use super::view::Blocked;
use crate::command::Change;
use crate::layout::{self, Config, DELETIONS, TOPIC_CONFIGS, TOPIC_RECEIPTS, TOPICS, child};
use crate::znode::{Op, Znode};

/// The most data in the multi of one topic. A server closes the connection at 1 MB.
const MAX_DATA: usize = 900_000;

/// Finds the topics that exist only in ZooKeeper, or are to be deleted.
pub(super) fn plan_listings(inputs: &Inputs<'_>) -> Result<Plan, Blocked> {
    let [deletions, topics, receipts] =
        [DELETIONS, TOPICS, TOPIC_RECEIPTS].map(|path| inputs.view.children(path));
    let unknown = topics?.iter().chain(receipts?).filter(|it| inputs.image.topic(it).is_none());
    let wake = unknown.chain(deletions?).cloned().map(Subject::Topic).collect();
    Ok(Plan { wake, ..Plan::default() })
}

/// The topic that `assignment` stands for, according to its receipt.
pub(super) fn receipted_id(assignment: &Znode, receipt: Option<&Znode>) -> Option<TopicId> {
    let receipt = receipt.filter(|it| assignment.czxid <= it.mzxid)?;
    TopicId::try_parse_ascii(&receipt.data).ok()
}

struct Topic<'a> {
    inputs: &'a Inputs<'a>,
    name: &'a str,
    deletion: Option<&'a Znode>,
    assignment: Option<&'a Znode>,
    config: Option<&'a Znode>,
    receipt: Option<&'a Znode>,
}

pub(super) fn plan(inputs: &Inputs<'_>, name: &str) -> Result<Plan, Blocked> {
    // These are read in the reverse of the order in which tools write them.
    let [deletion, assignment, config, receipt] =
        [DELETIONS, TOPICS, TOPIC_CONFIGS, TOPIC_RECEIPTS]
            .map(|parent| inputs.view.get(&child(parent, name)));
    let (deletion, assignment, config, receipt) = (deletion?, assignment?, config?, receipt?);
    let topic = Topic { inputs, name, deletion, assignment, config, receipt };
    match inputs.image.topic(name) {
        Some(image) => topic.plan_existing(image),
        None => topic.plan_unknown(),
    }
}

impl<'a> Topic<'a> {
    fn path(&self, parent: &str) -> String {
        child(parent, self.name)
    }

    fn requested(&self, znode: Option<&'a Znode>) -> Option<&'a Znode> {
        znode.filter(|it| self.inputs.is_request(it, self.receipt))
    }

    /// Whether the last command came from this very assignment znode.
    fn was_executed(&self) -> bool {
        self.assignment.is_some_and(|it| self.inputs.executed.contains(&it.czxid))
    }

    /// Whether the assignment znode existed when the receipt was written.
    fn has_receipt(&self) -> bool {
        self.assignment.zip(self.receipt).is_some_and(|(it, receipt)| it.czxid <= receipt.mzxid)
    }

    fn execute(&self, change: Change) -> Plan {
        let written = [self.assignment, self.config].into_iter().flatten().map(|it| it.mzxid);
        Plan::execute(change, written.chain(self.assignment.map(|it| it.czxid)).collect())
    }

    fn invalid(&self, parent: &str) -> Option<String> {
        Some(format!("{} does not hold valid JSON and is ignored", self.path(parent)))
    }

    fn kept(&self) -> String {
        format!(
            "topic {} is kept, as the request to delete it may have been meant for an earlier \
             topic of that name; repeat the request",
            self.name
        )
    }

    /// Creates the topic, or removes the znodes of one that was deleted or refused.
    fn plan_unknown(&self) -> Result<Plan, Blocked> {
        let is_new = !self.has_receipt() && !self.was_executed();
        let Some(assignment) = self.assignment.filter(|_| is_new) else { return self.remove() };
        let config = self.requested(self.config).map(|it| layout::parse_config(&it.data));
        match (layout::parse_assignment(&assignment.data), config.unwrap_or(Some(Config::new()))) {
            (Some(replicas), Some(mut config)) => {
                let warning = adapt_topic_config(&mut config, &self.path(TOPIC_CONFIGS));
                let change = Change::Create { name: self.name.to_owned(), replicas, config };
                Ok(self.execute(change).warning(warning))
            }
            (None, _) => Ok(self.remove()?.warning(self.invalid(TOPICS))),
            (_, None) => Ok(self.remove()?.warning(self.invalid(TOPIC_CONFIGS))),
        }
    }

    fn remove(&self) -> Result<Plan, Blocked> {
        // A tool writes the settings of a new topic before its assignment.
        let config = self.config.filter(|_| self.requested(self.config).is_none());
        let own = [
            (TOPICS, self.assignment),
            (TOPIC_CONFIGS, config),
            (TOPIC_RECEIPTS, self.receipt),
            (DELETIONS, self.deletion),
        ];
        let (mut below, mut last) = (Vec::new(), Vec::new());
        for (parent, found) in own {
            let (Some(found), path) = (found, self.path(parent)) else { continue };
            below.extend(self.inputs.view.descendants(&path)?);
            last.push(Op::delete(&path, found));
        }
        let below = below.into_iter().map(|path| Op::Delete { path, version: -1 });
        Ok(Plan::write(below.collect()).ending_with(last))
    }

    fn plan_existing(&self, image: &TopicImage) -> Result<Plan, Blocked> {
        let receipted = self.assignment.and_then(|it| receipted_id(it, self.receipt));
        let is_mirrored = receipted == Some(image.id);
        // Otherwise a tool wrote to another topic of this name, or believed that there was none.
        let is_addressed =
            is_mirrored || self.was_executed() && self.inputs.executed_on == Some(image.id);
        let mut warning = None;
        if is_addressed {
            if let Some(change) = self.alteration(image, &mut warning) {
                return Ok(self.execute(change).warning(warning));
            }
        } else if receipted.is_some() || self.was_executed() {
            return Ok(self.remove()?.warning(self.deletion.map(|_| self.kept())));
        } else if let Some(znode) = self.requested(self.assignment).filter(|_| !self.has_receipt())
        {
            if znode.czxid > self.inputs.caught_up_zxid {
                // A client may have deleted the topic before the tool created it again.
                return Ok(Plan { catch_up_with: Some(znode.czxid), ..Plan::default() });
            }
            warning = Some(format!("topic {} exists already; its znodes are reset", self.name));
        }
        let config = layout::config(&self.inputs.image.topic_config(self.name));
        let assignment = layout::assignment(image);
        let fits = assignment.len() + config.len() <= MAX_DATA;
        if !fits {
            let text = format!("topic {} is too large for a znode and is not mirrored", self.name);
            if !is_addressed {
                return Ok(self.remove()?.warning(Some(text)));
            }
            warning = warning.or(Some(text));
        }
        // A znode that is too large to write stays as it is, but gets its receipt like any other.
        // Otherwise it would count as a request again after the next command.
        let mirror = |parent, found: Option<&Znode>, data: String, fits: bool| match fits {
            true => Some(Op::ensure(&self.path(parent), found, data)),
            false => found.map(|it| Op::check(&self.path(parent), it)),
        };
        let config_fits = config.len() <= MAX_DATA;
        let mut ops = Vec::from_iter(mirror(TOPIC_CONFIGS, self.config, config, config_fits));
        ops.extend(mirror(TOPICS, self.assignment, assignment, fits));
        let receipt_zxid = self.receipt.map_or(0, |it| it.mzxid);
        let is_current = is_mirrored
            && ops.iter().all(Op::is_check)
            && [self.assignment, self.config].iter().flatten().all(|it| it.mzxid <= receipt_zxid);
        match is_current {
            true => ops.clear(),
            false => {
                ops.push(Op::put(&self.path(TOPIC_RECEIPTS), self.receipt, image.id.to_string()))
            }
        }
        if let Some(deletion) = self.deletion {
            let (name, is_executed) = (self.name, self.inputs.executed.contains(&deletion.czxid));
            // A request that is older than the topic's znode was meant for an earlier topic.
            let is_younger = self.assignment.is_some_and(|it| deletion.czxid > it.czxid);
            let is_open = is_addressed && is_younger && !is_executed;
            if !is_open && !is_executed {
                warning = Some(self.kept());
            }
            if !self.inputs.status.may_delete_topics {
                warning = Some(format!("topic {name} is kept, as delete.topic.enable is false"));
            }
            if !is_open || !self.inputs.status.may_delete_topics {
                ops.push(Op::delete(&self.path(DELETIONS), deletion));
            } else if is_current {
                let change = Change::Delete { name: self.name.to_owned(), id: image.id };
                return Ok(Plan::execute(change, vec![deletion.czxid]));
            }
        }
        let is_only_states = ops.is_empty();
        if fits {
            ops.extend(self.states(image)?);
        }
        Ok(Plan { is_only_states, ..Plan::write(ops) }.warning(warning))
    }

    /// The new partitions and the settings that a tool has asked for. Settings that equal those of
    /// the image count too, because it may lack a change that was made before the tool wrote.
    fn alteration(&self, image: &TopicImage, warning: &mut Option<String>) -> Option<Change> {
        let mut replicas = Vec::new();
        if let Some(znode) = self.requested(self.assignment) {
            replicas = layout::parse_assignment(&znode.data).unwrap_or_default();
            let existing = image.partitions.iter().map(|it| &it.replicas);
            if replicas.is_empty() {
                *warning = self.invalid(TOPICS);
            } else if existing.ne(replicas.iter().take(image.partitions.len())) {
                *warning = Some(format!(
                    "{} can only add partitions; to move replicas, reassign them",
                    self.path(TOPICS)
                ));
            }
        }
        let (current, mut config) = (self.inputs.image.topic_config(self.name), None);
        if let Some(znode) = self.requested(self.config) {
            config = requested_config(znode, self.receipt, &current);
            let remark = match &mut config {
                Some(config) => adapt_topic_config(config, &self.path(TOPIC_CONFIGS)),
                None => self.invalid(TOPIC_CONFIGS),
            };
            *warning = remark.or(warning.take());
        }
        (config.is_some() || replicas.len() > image.partitions.len()).then(|| Change::Alter {
            name: self.name.to_owned(),
            id: image.id,
            replicas,
            config,
        })
    }

    /// The operations that bring the partition states up to date.
    fn states(&self, image: &TopicImage) -> Result<Vec<Op>, Blocked> {
        let (view, parent) = (self.inputs.view, child(&self.path(TOPICS), "partitions"));
        let state_of = |index: usize| format!("{parent}/{index}/state");
        let listed = view.list(&parent);
        let (found, listed) = (view.get_all((0..image.partitions.len()).map(state_of))?, listed?);
        let mut ops = Vec::from_iter(listed.is_none().then(|| Op::create(&parent, "")));
        let mut extra: BTreeSet<_> = listed.unwrap_or_default().iter().collect();
        for (index, (partition, found)) in image.partitions.iter().zip(found).enumerate() {
            if !extra.remove(&index.to_string()) {
                ops.push(Op::create(&child(&parent, index), ""));
            }
            if !found.is_some_and(|it| it.data.ends_with(layout::state_tail(partition).as_bytes()))
            {
                let state = layout::state(partition, self.inputs.controller_epoch);
                ops.push(Op::put(&state_of(index), found, state));
            }
        }
        // An earlier topic of this name may have had more partitions.
        let extra: Vec<_> = extra.into_iter().map(|name| child(&parent, name)).collect();
        let below: Vec<_> = extra.iter().map(|path| view.descendants(path)).collect();
        for (path, below) in extra.into_iter().zip(below) {
            ops.extend(
                below?.into_iter().chain([path]).map(|path| Op::Delete { path, version: -1 }),
            );
        }
        Ok(ops)
    }
}
