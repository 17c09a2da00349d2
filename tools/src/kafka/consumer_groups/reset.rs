//! `--reset-offsets`: computes a group's new offsets and commits them.

use std::collections::BTreeMap;
use std::path::Path;

use kafka_protocol::error::ResponseError;
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, ClientError};
use ottla_config::read_text;
use ottla_config::spelling;
use ottla_inspect::now_ms;
use ottla_inspect::resets::{self, Adjustment, LookupError, Planned, Target};
use ottla_wire::base::{Offset, TopicPartition};
use serde_json::json;

use super::options::{Numbers, SCENARIOS};
use super::plan_file::{self, Plan};
use super::print::{self, NewOffset};
use super::topics::{self, Scope};
use super::{ActionError, error, leaving, selected_groups};
use crate::kit::java::{hash_order, partition_hash, string_hash};
use crate::kit::{Out, ParsedArgs, Stop, dashed, exception, times};

/// Shows the new offsets of each inactive group, and with `--execute` commits them.
pub(crate) async fn reset(
    given: &ParsedArgs,
    numbers: &Numbers,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    let groups = selected_groups(given, admin).await?;
    let changes = given.has("execute") && !given.has("dry-run");
    let remaining = match changes {
        true => leaving::wait(given, admin, &groups).await?,
        false => BTreeMap::new(),
    };
    let found = super::describe::lookup(given, admin, &groups).await;
    let found = found.map_err(|error| ActionError::of(&error))?;
    let file = given
        .value("from-file")?
        .map(|path| read_plan(path, &given.values("group")))
        .transpose()?;
    let (mut plans, mut refused) = (Vec::new(), Vec::new());
    for (group, described) in hash_order(16, found, |(group, _)| string_hash(group)) {
        let state = match described {
            Ok(described) => described.state,
            Err(refusal) if refusal.error == ResponseError::GroupIdNotFound => "Dead".to_owned(),
            Err(refusal) => {
                return Err(ActionError::Failed(exception::refused(&refusal)));
            }
        };
        if !matches!(state.as_str(), "Empty" | "Dead") {
            let who = remaining.get(&group).map_or(String::new(), |who| format!("; {who}"));
            let why = format!("Group '{group}' is {state}: stop its members before a reset{who}");
            error(out, &why)?;
            refused.push(group.clone());
            plans.push((group, Vec::new()));
            continue;
        }
        if state == "Dead" && given.is_native() {
            eprintln!("WARN group {group} does not exist yet: the reset creates it");
        }
        let one = GroupReset { given, numbers, admin, group: &group, file: file.as_ref() };
        let offsets = one.plan(out).await?;
        plans.push((group, offsets));
    }
    carry_out(given, admin, &plans, &refused, out).await
}

/// Prints the plans, and with `--execute` commits them. The plans of all groups are made first, so
/// that an error in one changes nothing.
pub(super) async fn carry_out(
    given: &ParsedArgs,
    admin: &Admin,
    plans: &[(String, Vec<NewOffset>)],
    refused: &[String],
    out: &mut Out,
) -> Result<(), ActionError> {
    let (changes, single) = (given.has("execute"), given.values("group").len() == 1);
    let groups = plans.iter().map(|(group, _)| group).filter(|group| !refused.contains(group));
    let groups: Vec<&str> = groups.map(String::as_str).collect();
    if changes && !groups.is_empty() {
        for (group, offsets) in plans {
            commit(admin, group, offsets).await?;
        }
        if !given.context_suffix().is_empty() {
            eprintln!("offsets were reset{}", given.context_suffix());
        }
    }
    let rows = plans.iter().flat_map(|(group, offsets)| {
        offsets.iter().map(move |(at, offset)| {
            let (topic, partition) = (&*at.topic, at.partition);
            json!({"group": group, "topic": topic, "partition": partition, "newOffset": offset})
        })
    });
    let (executed, rows) = (changes && refused.is_empty(), rows.collect::<Vec<_>>());
    let result = json!({"executed": executed, "offsets": rows, "refused": refused});
    if given.output()?.print(&result, out)? {
        return Ok(());
    }
    if given.has("export") {
        out.line(plan_file::write(plans, !single))?;
        return Ok(());
    }
    Ok(print::new_offsets(plans, out)?)
}

/// The file of `--from-file`.
pub(crate) struct PlanFile<'a> {
    path: &'a str,
    text: String,
    plan: Plan,
}

/// Reads the offsets for each group from a file.
pub(crate) fn read_plan<'a>(path: &'a str, groups: &[&str]) -> Result<PlanFile<'a>, ActionError> {
    let text = read_text(Path::new(path))
        .map_err(|error| ActionError::Failed(format!("cannot read {path}: {error}")))?;
    let only = match *groups {
        [group] => Some(group),
        _ => None,
    };
    let (plan, repeated) = plan_file::read(&text, only)
        .map_err(|(line, why)| Stop::error(format!("{path}, line {line}: {why}")))?;
    for line in repeated {
        eprintln!("WARN {path}, line {line} overrides an earlier offset of its partition");
    }
    Ok(PlanFile { path, text, plan })
}

pub(crate) async fn commit(
    admin: &Admin,
    group: &str,
    offsets: &[NewOffset],
) -> Result<(), ActionError> {
    if offsets.is_empty() {
        return Ok(());
    }
    let offsets = offsets.iter().map(|(at, offset)| (at.clone(), Offset(*offset))).collect();
    let done = admin.reset_group_offsets(group, &offsets).await;
    let done = done.map_err(|error| ActionError::of(&error))?;
    match done.into_iter().find_map(|(_, result)| result.err()) {
        Some(refusal) => Err(ActionError::Failed(exception::refused(&refusal))),
        None => Ok(()),
    }
}

/// The offset reset of one group.
pub(crate) struct GroupReset<'a> {
    pub(crate) given: &'a ParsedArgs,
    pub(crate) numbers: &'a Numbers,
    pub(crate) admin: &'a Admin,
    pub(crate) group: &'a str,
    pub(crate) file: Option<&'a PlanFile<'a>>,
}

/// Where to move each partition.
type Targets = Vec<(TopicPartition, Target)>;

impl GroupReset<'_> {
    /// Computes the new offsets, in the order that Kafka's tool prints them.
    async fn plan(&self, out: &mut Out) -> Result<Vec<NewOffset>, ActionError> {
        self.plan_for(self.partitions().await?, out).await
    }

    /// Like [`plan`](Self::plan), for these partitions.
    pub(crate) async fn plan_for(
        &self,
        partitions: Vec<TopicPartition>,
        out: &mut Out,
    ) -> Result<Vec<NewOffset>, ActionError> {
        self.must_exist(&partitions).await?;
        let planned = self.offsets(partitions, out).await?;
        Ok(hash_order(16, planned, |(partition, _)| partition_hash(partition)))
    }

    /// Returns the partitions selected by `--all-topics` or `--topic`.
    async fn partitions(&self) -> Result<Vec<TopicPartition>, ActionError> {
        if self.given.has("all-topics") {
            let committed = self.committed().await?.into_keys().collect();
            return Ok(hash_order(16, committed, partition_hash));
        }
        self.named_partitions().await
    }

    /// Returns the partitions selected by `--topic`.
    pub(crate) async fn named_partitions(&self) -> Result<Vec<TopicPartition>, ActionError> {
        if !self.given.has("topic") {
            if self.given.has("from-file") {
                return Ok(Vec::new());
            }
            let message = "--reset-offsets needs --topic or --all-topics";
            return Err(ActionError::Usage(message.to_owned()));
        }
        let mut partitions = Vec::new();
        let mut names = Vec::new();
        for text in self.given.values("topic") {
            match topics::scope(text)? {
                Scope::Topic(name) => names.push(name),
                Scope::Partitions(named) => partitions.extend(named),
            }
        }
        let described = topics::describe(self.admin, names.iter().map(String::as_str)).await;
        let described = described.map_err(|error| ActionError::of(&error))?;
        for (name, found) in
            hash_order(16, described.into_iter().collect(), |(name, _)| string_hash(name))
        {
            let found = found.map_err(|error| undescribed(&name, error))?;
            let each = found.iter().map(|(index, _)| TopicPartition::new(name.as_str(), *index));
            partitions.extend(each);
        }
        let mut seen = std::collections::BTreeSet::new();
        partitions.retain(|partition| seen.insert(partition.clone()));
        Ok(partitions)
    }

    async fn must_exist(&self, partitions: &[TopicPartition]) -> Result<(), ActionError> {
        let names = partitions.iter().map(|partition| &*partition.topic);
        let described = topics::describe(self.admin, names).await;
        let described = described.map_err(|error| ActionError::of(&error))?;
        for (name, found) in &described {
            found.as_ref().map_err(|error| undescribed(name, *error))?;
        }
        let found = |partition: &TopicPartition| {
            let all = described.get(&*partition.topic)?.as_ref().ok()?;
            all.iter().find(|(index, _)| *index == partition.partition).map(|(_, leader)| *leader)
        };
        let listed = |wanted: Option<bool>| -> Option<String> {
            let all = partitions.iter().filter(|partition| found(partition) == wanted);
            let all: Vec<String> = all.map(ToString::to_string).collect();
            (!all.is_empty()).then(|| all.join(","))
        };
        if let Some(missing) = listed(None) {
            return Err(ActionError::Failed(format!("partitions that do not exist: {missing}")));
        }
        match listed(Some(false)) {
            Some(all) => Err(ActionError::Failed(format!("partitions without a leader: {all}"))),
            None => Ok(()),
        }
    }

    /// Computes each partition's new offset from the reset option on the command line, such as
    /// `--to-earliest` or `--shift-by`.
    pub(crate) async fn offsets(
        &self,
        partitions: Vec<TopicPartition>,
        out: &mut Out,
    ) -> Result<Vec<NewOffset>, ActionError> {
        let given = self.given;
        let all_to = |target| partitions.iter().map(|at| (at.clone(), target)).collect();
        if let Some(offset) = self.numbers.to_offset {
            return self.resolve(all_to(Target::Offset(offset)), out).await;
        }
        if given.has("to-earliest") {
            return self.resolve(all_to(Target::Earliest), out).await;
        }
        if given.has("to-latest") {
            return self.resolve(all_to(Target::Latest), out).await;
        }
        if let Some(by) = self.numbers.shift_by {
            let committed = self.committed().await?;
            return self.resolve(shifted(partitions, &committed, by)?, out).await;
        }
        if let Some(date) = given.value("to-datetime")? {
            let at = match given.is_native() {
                true => spelling::time_ms(date, now_ms()),
                false => times::date_time(date),
            };
            let at = at.map_err(ActionError::Failed)?;
            return self.at_time(partitions, at, out).await;
        }
        if let Some(duration) = given.value("by-duration")? {
            let parse = if given.is_native() { spelling::duration_ms } else { times::duration };
            let back = parse(duration).map_err(ActionError::Failed)?;
            return self.at_time(partitions, now_ms().saturating_sub(back), out).await;
        }
        if let Some(file) = self.file {
            return self.planned_in(file, out).await;
        }
        if given.has("to-current") {
            let committed = self.committed().await?;
            let (known, unknown): (Vec<_>, Vec<_>) =
                partitions.into_iter().partition(|partition| committed.contains_key(partition));
            let mut planned: Vec<NewOffset> = known
                .into_iter()
                .filter_map(|p| committed.get(&p).map(|offset| (p.clone(), offset.0)))
                .collect();
            planned.extend(self.all_at(&unknown, OffsetSpec::Latest).await?);
            return Ok(planned);
        }
        Err(ActionError::Usage(format!("--reset-offsets needs one of {}", dashed(&SCENARIOS))))
    }

    async fn planned_in(
        &self,
        file: &PlanFile<'_>,
        out: &mut Out,
    ) -> Result<Vec<NewOffset>, ActionError> {
        if let Some((_, requested)) = file.plan.iter().find(|(group, _)| group == self.group) {
            let targets =
                requested.iter().map(|(at, offset)| (at.clone(), Target::Offset(*offset)));
            return self.resolve(targets.collect(), out).await;
        }
        let why = format!("{} says nothing of group {}", file.path, self.group);
        // For `ottla` commands, a group that is named with `--group` but missing from the file
        // aborts the reset. Otherwise report it and continue with the other groups, as Kafka's tool
        // does, which suits `--all-groups`.
        if self.given.is_native() && self.given.has("group") {
            let has: Vec<_> = file.plan.iter().map(|(group, _)| group.as_str()).collect();
            let why = format!("{why}, only of {}: nothing was changed", has.join(", "));
            return Err(Stop::error(why).into());
        }
        error(out, &why)?;
        Ok(Vec::new())
    }

    /// Looks up the offsets for a timestamp. A partition with no record that recent gets its end
    /// offset.
    async fn at_time(
        &self,
        partitions: Vec<TopicPartition>,
        time: i64,
        out: &mut Out,
    ) -> Result<Vec<NewOffset>, ActionError> {
        let partitions = hash_order(16, partitions, partition_hash).into_iter();
        self.resolve(partitions.map(|at| (at, Target::Timestamp(time))).collect(), out).await
    }

    /// Looks up the same `OffsetSpec` in every partition.
    pub(crate) async fn all_at(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<Vec<NewOffset>, ActionError> {
        let found = resets::look_up(self.admin, partitions.iter().map(|at| (at, spec))).await;
        let found = found.map_err(|failed| unlisted(&failed, self.file))?;
        Ok(partitions.iter().map(|at| (at.clone(), found.get(at).copied().unwrap_or(-1))).collect())
    }

    /// Finds the offsets of the targets, and warns of those that are outside their logs.
    async fn resolve(
        &self,
        targets: Targets,
        out: &mut Out,
    ) -> Result<Vec<NewOffset>, ActionError> {
        let planned = resets::plan(self.admin, targets).await;
        let mut planned = planned.map_err(|failed| unlisted(&failed, self.file))?;
        // Kafka's tool adds these last, which shows in the order of its output.
        planned.sort_by_key(|it| it.adjustment == Some(Adjustment::NoLaterRecord));
        for Planned { partition, offset, adjustment } in &planned {
            let warn = |wanted, place| {
                eprintln!("WARN {partition}: {wanted} is {place} {offset}, which is used instead");
            };
            match *adjustment {
                None => {}
                Some(Adjustment::BeforeStart(wanted)) => warn(wanted, "before the earliest offset"),
                Some(Adjustment::BeyondEnd(wanted)) => warn(wanted, "beyond the latest offset"),
                Some(Adjustment::NoLaterRecord) => out.line(format!(
                    "\nWarn: partition {} of {} has no record so late: reset to its end",
                    partition.partition, partition.topic
                ))?,
            }
        }
        Ok(planned.into_iter().map(|it| (it.partition, it.offset)).collect())
    }

    async fn committed(&self) -> Result<BTreeMap<TopicPartition, Offset>, ActionError> {
        let found = self.admin.group_offsets(self.group).await;
        found.map_err(|error| ActionError::of(&error))
    }
}

/// Builds the error for a topic that could not be described.
fn undescribed(topic: &str, error: ResponseError) -> ActionError {
    ActionError::Failed(format!("{} (topic {topic})", exception::explained(error)))
}

/// Builds the error for a partition whose offset could not be listed.
fn unlisted(failed: &LookupError, file: Option<&PlanFile<'_>>) -> ActionError {
    let is_unknown = failed.error == ClientError::Refused(ResponseError::UnknownTopicOrPartition);
    let Some(partition) = failed.partition.as_ref().filter(|_| is_unknown) else {
        return ActionError::of(&failed.error);
    };
    let place = file.and_then(|file| {
        Some(format!("{}, line {}: ", file.path, plan_file::line_of(&file.text, partition)?))
    });
    let message = format!("{}{partition} does not exist", place.unwrap_or_default());
    ActionError::Failed(exception::named(ResponseError::UnknownTopicOrPartition, &message))
}

/// Computes the offsets for `--shift-by`: the committed offsets plus `by`.
fn shifted(
    partitions: Vec<TopicPartition>,
    committed: &BTreeMap<TopicPartition, Offset>,
    by: i64,
) -> Result<Targets, ActionError> {
    let each = partitions.into_iter().map(|partition| match committed.get(&partition) {
        Some(offset) => Ok((partition, Target::shifted(*offset, by))),
        None => Err(ActionError::Usage(format!(
            "--shift-by: nothing is committed for {partition}, so nothing can be shifted"
        ))),
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_committed_offsets_can_be_shifted() {
        let (t, u) = (TopicPartition::new("t", 0), TopicPartition::new("u", 0));
        let committed = BTreeMap::from([(t.clone(), Offset(10))]);
        assert_eq!(
            shifted(vec![t.clone()], &committed, -4),
            Ok(vec![(t.clone(), Target::Offset(6))])
        );
        let Err(ActionError::Usage(message)) = shifted(vec![t, u], &committed, 1) else {
            panic!("u has no offset")
        };
        assert!(message.contains("nothing is committed for u-0"), "{message}");
    }
}
