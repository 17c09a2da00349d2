//! `kafka-streams-application-reset`: rewinds the group of a stream processing application, and
//! deletes its internal topics. It serves applications of Kafka Streams and of `ottla::streams`.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::LeaveGroupRequest;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::{GroupMember, OffsetSpec};
use ottla_client::task::definitions::{self, TABLE_INPUT};
use ottla_client::{Admin, Client, ClientError, Route};
use ottla_wire::base::TopicPartition;

use super::ActionError;
use super::options::{Numbers, SCENARIOS, target_options};
use super::reset::{GroupReset, commit, read_plan};
use crate::kit::{
    Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, counted, dashed, exception,
};

const INTERNAL_SUFFIXES: [&str; 4] = [
    "-changelog",
    "-repartition",
    "-subscription-registration-topic",
    "-subscription-response-topic",
];

/// Ends the name of the topic that only applications of `ottla::streams` have.
const DEFINITIONS_SUFFIX: &str = "-definitions-changelog";

/// The name of the obstacle to deleting state whose input is not read again.
const INPUT: &str = "input";

/// The definition of `ottla streams-application-reset`.
pub const TOOL: Tool = Tool {
    name: "streams-application-reset",
    about: "Delete the state of a streams application and rewind its input",
    actions: &[Action::deletes_matches("").previews()],
    spec,
    run,
};

fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example("--application-id shop --input-topics orders --bootstrap-server localhost:9092")
        .bootstrap()
        .default("localhost:9092")
        .command_config()
        .old_name("config-file", Kind::File, "command-config")
        .value("application-id", Kind::Text, "id", "The application, which must be stopped.")
        .required()
        .value("input-topics", Kind::Text, "a,b", "Topics to rewind, by default to their start.")
        .value("intermediate-topics", Kind::Text, "a,b", "Topics to skip to their end.")
        .value("internal-topics", Kind::Text, "a,b", "Delete only these internal topics.")
        .value("retire", Kind::Text, "a,b", "Only delete these steps of an ottla::streams job.");
    target_options(spec)
        .flag("dry-run", "Show the changes without making them.")
        .flag("force", "Remove members that are still in the group.")
        .ignore(&[INPUT])
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["application-id"])?;
    if SCENARIOS.iter().filter(|it| given.has(it)).count() > 1 {
        return Err(given.usage(&format!("give only one of {}", dashed(&SCENARIOS))));
    }
    let mut others =
        SCENARIOS.iter().chain(&["input-topics", "intermediate-topics", "internal-topics"]);
    if given.has("retire")
        && let Some(other) = others.find(|it| given.has(it))
    {
        return Err(given.usage(&format!("--retire cannot be combined with --{other}")));
    }
    block_on(reset(given, out)).map_err(|error| match error {
        ActionError::Usage(message) => given.usage(&message),
        ActionError::Failed(message) => Stop::error(message),
        ActionError::Stop(stop) => stop,
    })
}

fn list<'a>(given: &'a ParsedArgs, option: &str) -> BTreeSet<&'a str> {
    given.values(option).into_iter().flat_map(|it| it.split(',')).map(str::trim).collect()
}

async fn reset(given: &ParsedArgs, out: &mut Out) -> Result<(), ActionError> {
    let config = given.client()?;
    let admin = &Admin::start(config.clone()).map_err(Stop::from)?;
    let client = &Client::from_config(config);
    let numbers = &Numbers::read(given)?;
    let group = given.value("application-id")?.unwrap_or_default();
    removable_members(given, admin, group).await?;
    if given.has("retire") {
        return retire(given, out, admin, client).await;
    }
    let topics = admin.list_topics().await.map_err(Stop::from)?;
    let topics = topics.iter().filter_map(|it| Some((it.name.as_ref()?.as_str(), &it.partitions)));
    let partitions_of = |option| {
        let mut all = Vec::new();
        for name in list(given, option) {
            let found = topics.clone().find(|(topic, _)| *topic == name);
            let found = found.ok_or_else(|| Stop::error(format!("topic {name} does not exist")))?;
            all.extend(found.1.iter().map(|it| TopicPartition::new(name, it.partition_index)));
        }
        Ok::<_, Stop>(all)
    };
    let (inputs, skipped) = (partitions_of("input-topics")?, partitions_of("intermediate-topics")?);
    let internal = internal_topics(given, admin, group, topics.map(|it| it.0).collect()).await?;
    let file = given.value("from-file")?.map(|path| read_plan(path, &[group])).transpose()?;
    let planner = GroupReset { given, numbers, admin, group, file: file.as_ref() };
    let mut offsets = match SCENARIOS.iter().any(|it| given.has(it)) {
        true => planner.offsets(inputs, out).await?,
        false => planner.all_at(&inputs, OffsetSpec::Earliest).await?,
    };
    let rewinds_nothing = offsets.is_empty();
    offsets.extend(planner.all_at(&skipped, OffsetSpec::Latest).await?);
    if internal.contains(format!("{group}{DEFINITIONS_SUFFIX}").as_str()) {
        let tables = table_inputs(client, group).await?;
        let named = offsets.iter().filter(|(at, _)| tables.contains(&*at.topic));
        for (at, offset) in named {
            let start = planner.all_at(std::slice::from_ref(at), OffsetSpec::Earliest).await?;
            if start.iter().any(|(_, start)| offset > start) {
                return Err(ActionError::Failed(format!(
                    "{} is the input of a table, which must be read from its start: leave it out \
                     of --intermediate-topics and --input-topics, and it is rewound",
                    at.topic
                )));
            }
        }
        let unnamed = unnamed_table_inputs(given, admin, &tables, &internal).await?;
        offsets.extend(planner.all_at(&unnamed, OffsetSpec::Earliest).await?);
    } else if rewinds_nothing && !internal.is_empty() {
        let what = "without --input-topics, no input is read again and all tables start empty";
        refuse_unread(given, what.to_owned())?;
    }
    offsets.sort();
    for (TopicPartition { topic, partition }, offset) in &offsets {
        out.line(format!("Topic: {topic} Partition: {partition} Offset: {offset}"))?;
    }
    internal.iter().try_for_each(|topic| out.line(format!("Internal topic to delete: {topic}")))?;
    if given.has("dry-run") {
        return Ok(out.line("Dry run: nothing was changed.")?);
    }
    given.confirm(&format!("Delete the state of {group}"))?;
    remove_members(given, admin, group).await?;
    commit(admin, group, &offsets).await?;
    for topic in internal {
        delete(admin, topic).await?;
    }
    Ok(out.line("Done.")?)
}

/// Stops at state that would not be built again. Kafka's script only warns.
fn refuse_unread(given: &ParsedArgs, why: String) -> Result<(), Stop> {
    if given.is_native() && !given.values("ignore").contains(&INPUT) {
        return Err(ottla_inspect::Error::Obstacle { name: INPUT, why }.into());
    }
    eprintln!("WARN {why}");
    Ok(())
}

async fn delete(admin: &Admin, topic: &str) -> Result<(), ActionError> {
    match admin.delete_topics(&[topic]).await.map_err(Stop::from)?.pop() {
        Some((_, Err(refusal))) if refusal.error != ResponseError::UnknownTopicOrPartition => {
            let why = format!("cannot delete {topic}: {refusal}; repeat the reset before a start");
            Err(ActionError::Failed(why))
        }
        _ => Ok(()),
    }
}

fn failed(error: ottla_client::Error) -> ActionError {
    ActionError::Failed(error.to_string())
}

/// The topics that the tables of an application of `ottla::streams` read.
async fn table_inputs(client: &Client, group: &str) -> Result<BTreeSet<String>, ActionError> {
    let recorded = definitions::read(client, &format!("{group}{DEFINITIONS_SUFFIX}")).await;
    let recorded = recorded.map_err(failed)?.into_values();
    Ok(recorded.filter_map(|mut it| it.properties.remove(TABLE_INPUT)).collect())
}

/// Returns the partitions of tables that no option names, which would otherwise start empty. Other
/// inputs are left to the user: one that the application also writes must not be read again.
async fn unnamed_table_inputs(
    given: &ParsedArgs,
    admin: &Admin,
    tables: &BTreeSet<String>,
    internal: &BTreeSet<&str>,
) -> Result<Vec<TopicPartition>, ActionError> {
    let group = given.value("application-id")?.unwrap_or_default();
    let named = &list(given, "input-topics") | &list(given, "intermediate-topics");
    let read = admin.group_offsets(group).await.map_err(Stop::from)?.into_keys();
    let unnamed = read.filter(|it| !named.contains(&*it.topic) && !internal.contains(&*it.topic));
    let (rewound, kept): (Vec<_>, Vec<_>) = unnamed.partition(|it| tables.contains(&*it.topic));
    let kept = Vec::from_iter(BTreeSet::from_iter(kept.iter().map(|it| &*it.topic))).join(",");
    if !kept.is_empty() {
        let what = format!(
            "the input {kept} is not read again unless --input-topics names it, so the state would \
             lack its records. Name a topic that the application writes itself in \
             --intermediate-topics"
        );
        refuse_unread(given, what)?;
    }
    Ok(rewound)
}

/// Deletes the topics and the definitions of some steps, as `Topology::retire` does.
async fn retire(
    given: &ParsedArgs,
    out: &mut Out,
    admin: &Admin,
    client: &Client,
) -> Result<(), ActionError> {
    let group = given.value("application-id")?.unwrap_or_default();
    let topic = client.topic::<String, String>(&format!("{group}{DEFINITIONS_SUFFIX}"));
    topic
        .partitions()
        .await
        .map_err(|error| Stop::error(format!("cannot find the steps of {group}: {error}")))?;
    let recorded = definitions::read(client, topic.name()).await.map_err(failed)?;
    let mut retired = Vec::new();
    for step in list(given, "retire") {
        let mut topics = INTERNAL_SUFFIXES.map(|suffix| format!("{group}-{step}{suffix}")).to_vec();
        topics.retain(|topic| recorded.contains_key(topic));
        if topics.is_empty() {
            return Err(ActionError::Failed(format!("{group} has no step named {step}")));
        }
        retired.extend(topics);
    }
    retired.iter().try_for_each(|topic| out.line(format!("Internal topic to delete: {topic}")))?;
    if given.has("dry-run") {
        return Ok(out.line("Dry run: nothing was changed.")?);
    }
    given.confirm(&format!("Delete the state of these steps of {group}"))?;
    remove_members(given, admin, group).await?;
    for name in &retired {
        delete(admin, name).await?;
        topic.delete(name).await.map_err(failed)?;
    }
    Ok(out.line("Done.")?)
}

/// Topics that may belong to an application with a longer id, such as `shop-eu` beside `shop`, are
/// deleted only if they are named.
async fn internal_topics<'a>(
    given: &'a ParsedArgs,
    admin: &Admin,
    group: &str,
    all: BTreeSet<&'a str>,
) -> Result<BTreeSet<&'a str>, Stop> {
    let is_of = |topic: &str, id: &str| {
        let step = topic.strip_prefix(id).and_then(|rest| rest.strip_prefix('-'));
        step.is_some_and(|step| INTERNAL_SUFFIXES.iter().any(|suffix| step.ends_with(suffix)))
    };
    let mut found = &(&all - &list(given, "input-topics")) - &list(given, "intermediate-topics");
    found.retain(|topic| is_of(topic, group));
    let named = list(given, "internal-topics");
    if let Some(topic) = named.difference(&found).next() {
        return Err(Stop::error(format!("{topic} is not an internal topic of {group}")));
    }
    if !named.is_empty() {
        return Ok(named);
    }
    let groups = admin.list_groups().await?;
    let ids = all.iter().filter_map(|topic| topic.strip_suffix(DEFINITIONS_SUFFIX));
    for id in
        ids.chain(groups.iter().map(|it| it.group_id.as_str())).filter(|it| it.len() > group.len())
    {
        for topic in found.extract_if(.., |topic| is_of(topic, id)) {
            eprintln!("WARN keeping {topic}, which may belong to {id}; see --internal-topics");
        }
    }
    Ok(found)
}

async fn members(admin: &Admin, group: &str) -> Result<Vec<GroupMember>, Stop> {
    match ottla_inspect::groups::describe(admin, &[group.to_owned()]).await?.pop() {
        Some((_, Ok(described))) => Ok(described.members),
        Some((_, Err(refusal))) if refusal.error != ResponseError::GroupIdNotFound => {
            Err(Stop::error(exception::refused(&refusal)))
        }
        _ => Ok(Vec::new()),
    }
}

/// Fails if there are members, unless `--force` allows removing them.
async fn removable_members(
    given: &ParsedArgs,
    admin: &Admin,
    group: &str,
) -> Result<Vec<GroupMember>, Stop> {
    let members = members(admin, group).await?;
    if !members.is_empty() && !given.has("force") {
        let members = counted(members.len(), "member");
        return Err(Stop::error(format!(
            "{group} still has {members}: stop all instances, or add --force if they were killed"
        )));
    }
    Ok(members)
}

/// Looks again, because an instance may have started while the user was asked.
async fn remove_members(given: &ParsedArgs, admin: &Admin, group: &str) -> Result<(), Stop> {
    let members = removable_members(given, admin, group).await?;
    if members.is_empty() {
        return Ok(());
    }
    let members = members.into_iter().map(|member| {
        MemberIdentity::default()
            .with_member_id(StrBytes::from_string(member.id))
            .with_group_instance_id(member.instance_id.map(StrBytes::from_string))
    });
    let request = LeaveGroupRequest::default()
        .with_group_id(StrBytes::from_string(group.to_owned()).into())
        .with_members(members.collect());
    let response = admin.ask(Route::Coordinator(group.to_owned()), request).await?;
    // LeaveGroup does not reach the members of a streams group.
    if response.error_code != 0 || !self::members(admin, group).await?.is_empty() {
        let why = ClientError::check(response.error_code)
            .err()
            .map(|it| format!(" ({it})"))
            .unwrap_or_default();
        return Err(Stop::error(format!(
            "cannot remove the members{why}: wait until they time out"
        )));
    }
    Ok(())
}
