//! The options of `acls`, and the resources and entries that they select.

use ottla_inspect::acls::{LAST_ADMINISTRATOR, MATCHES_NOTHING};
use ottla_metadata::acl::{
    Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, Resource, ResourceKind,
};
use ottla_wire::base::Principal;

use crate::kit::verbs::list_by_default;
use crate::kit::{Kind, ParsedArgs, Spec, Stop};

const ACTIONS: [&str; 4] = ["list", "add", "remove", "explain"];
const DENYING: [&str; 2] = ["deny-principal", "deny-host"];
const ALLOWING: [&str; 4] = ["allow-principal", "allow-host", "producer", "consumer"];

pub(super) fn spec() -> Spec {
    let name =
        |spec: Spec, option, about: &'static str| spec.value(option, Kind::Text, "name", about);
    let spec = Spec::joptsimple()
        .example("--list --bootstrap-server localhost:9092")
        .examples(&[
            "--add --allow-principal User:alice --producer --topic orders",
            "--add --allow-principal User:bob --consumer --topic orders --group billing",
            "--explain User:bob Read orders",
        ])
        .verbs(&ACTIONS, "")
        .implicit(list_by_default)
        .max_positionals(3)
        .bootstrap()
        .bootstrap_controller()
        .command_config()
        .flag("list", "List the ACLs of the named resources, or all.")
        .flag("add", "Add ACLs.")
        .flag("remove", "Remove ACLs; without a principal, all of the named resources.")
        .flag("explain", "Say whether --principal has access, and which rule decides.")
        .ottla_only();
    let spec = name(spec, "topic", "A topic, or * for all; repeatable.");
    let spec = name(spec, "group", "A group, or * for all; repeatable.");
    let spec = name(spec, "transactional-id", "A transactional id, or * for all; repeatable.");
    let spec = name(spec, "delegation-token", "A delegation token, as a resource.");
    let spec = name(spec, "user-principal", "A user, as the owner of delegation tokens.");
    spec.flag("cluster", "The cluster, as a resource.")
        .value(
            "resource-pattern-type",
            Kind::Text,
            "type",
            "literal or prefixed. To list or remove, also any (either type) or match (all ACLs \
             that apply to the name).",
        )
        .default("literal")
        .value(
            "operation",
            Kind::Text,
            "operation",
            "Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, \
             ClusterAction, IdempotentWrite or All; repeatable.",
        )
        .default("All")
        .value("allow-principal", Kind::Text, "User:name", "Who is allowed; User:* is everybody.")
        .value("deny-principal", Kind::Text, "User:name", "Who is denied, whatever else allows.")
        .value("allow-host", Kind::Text, "address", "Allow only from this IP address or block.")
        .value("deny-host", Kind::Text, "address", "Deny only from this IP address or block.")
        .flag("producer", "The rights to produce to --topic, also with --transactional-id.")
        .flag("consumer", "The rights to consume from --topic in --group.")
        .flag("idempotent", "With --producer: also IdempotentWrite, which Kafka 2.7 needs.")
        .value("principal", Kind::Text, "User:name", "Whose ACLs to list, or access to explain.")
        .value("host", Kind::Text, "address", "With --explain: the client's IP address.")
        .ottla_only()
        .flag("force", "Remove without asking.")
        .ignore(&[MATCHES_NOTHING, LAST_ADMINISTRATOR])
        .output()
}

/// Rejects options that contradict each other or would be ignored.
pub(super) fn check(given: &ParsedArgs) -> Result<(), Stop> {
    given.require_one(&["bootstrap-server", "bootstrap-controller"])?;
    given.require_one(&ACTIONS)?;
    for action in ["list", "explain"] {
        given.exclude(action, &ALLOWING)?;
        given.exclude(action, &DENYING)?;
    }
    for role in ["producer", "consumer"] {
        given.exclude(role, &["operation"])?;
        given.exclude(role, &DENYING)?;
    }
    given.exclude("principal", &["add", "remove"])?;
    given.exclude("explain", &["resource-pattern-type"])?;
    let needs = [
        ("host", "explain"),
        ("producer", "topic"),
        ("idempotent", "producer"),
        ("consumer", "topic"),
        ("consumer", "group"),
        ("allow-host", "allow-principal"),
        ("deny-host", "deny-principal"),
    ];
    if let Some((one, other)) =
        needs.iter().find(|(one, other)| given.has(one) && !given.has(other))
    {
        return Err(given.usage(&format!("--{one} needs --{other}")));
    }
    if !given.has("producer") {
        given.exclude("consumer", &["cluster", "transactional-id"])?;
    }
    match given.positional().first().filter(|_| !given.has("explain") && given.is_native()) {
        Some(word) => Err(given.usage(&format!("unexpected argument '{word}'"))),
        None => Ok(()),
    }
}

/// The resources of one option, such as `--topic`.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) kind: ResourceKind,
    pub(super) name: String,
    pub(super) pattern: PatternFilter,
}

impl Target {
    /// The filter for all ACLs of these resources.
    pub(super) fn filter(&self) -> AclFilter {
        let (kind, name) = (Some(self.kind), Some(self.name.clone()));
        AclFilter { kind, name, pattern: self.pattern, ..AclFilter::default() }
    }
}

/// An ACL without its resource.
#[derive(Debug)]
pub(super) struct Entry {
    principal: String,
    host: String,
    operation: Operation,
    permission: Permission,
}

impl Entry {
    pub(super) fn on(&self, target: &Target, pattern: PatternType) -> Acl {
        let (principal, host) = (self.principal.clone(), self.host.clone());
        let (kind, name) = (target.kind, target.name.clone());
        let Self { operation, permission, .. } = *self;
        Acl { kind, name, pattern, principal, host, operation, permission }
    }
}

/// The entries to add to, or remove from, one target.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) target: Target,
    pub(super) entries: Vec<Entry>,
}

impl Selection {
    /// The filters that remove the entries or, without any, all ACLs of the target.
    pub(super) fn filters(&self) -> Vec<AclFilter> {
        let Self { target, entries } = self;
        let exact =
            entries.iter().map(|it| AclFilter::exactly(&it.on(target, PatternType::Literal)));
        let filters = exact.map(|filter| AclFilter { pattern: target.pattern, ..filter });
        filters.chain(entries.is_empty().then(|| target.filter())).collect()
    }
}

pub(super) fn targets(given: &ParsedArgs) -> Result<Vec<Target>, Stop> {
    let text = given.value("resource-pattern-type")?.unwrap_or_default().to_ascii_lowercase();
    let pattern = match (text.as_str(), PatternType::from_name(&text)) {
        (_, Some(pattern)) => PatternFilter::Only(pattern),
        ("any", _) => PatternFilter::Any,
        ("match", _) => PatternFilter::Match,
        _ => return Err(given.usage("--resource-pattern-type is literal, prefixed, any or match")),
    };
    let mut targets = Vec::new();
    for &kind in ResourceKind::VALUES.iter().filter(|kind| **kind != ResourceKind::Cluster) {
        let names = given.values(kind.option()).into_iter();
        let names =
            names.map(|it| if kind == ResourceKind::TransactionalId { it } else { it.trim() });
        targets.extend(names.map(|name| Target { kind, name: name.to_owned(), pattern }));
    }
    if given.has("cluster") || given.has("idempotent") {
        let Resource { kind, name } = Resource::CLUSTER;
        let pattern = PatternFilter::Only(PatternType::Literal);
        targets.push(Target { kind, name: name.to_owned(), pattern });
    }
    Ok(targets)
}

pub(super) fn principals(given: &ParsedArgs, option: &str) -> Result<Vec<String>, Stop> {
    let parse = |text: &str| match Principal::parse(text.trim()) {
        Some(principal) => Ok(principal.to_string()),
        None => Err(given.usage(&format!("--{option} takes a principal such as User:{text}"))),
    };
    given.values(option).into_iter().map(parse).collect()
}

/// Parses operations, which must apply to resources of this type.
pub(super) fn operations(
    given: &ParsedArgs,
    names: &[&str],
    kind: ResourceKind,
) -> Result<Vec<Operation>, Stop> {
    let parse = |name: &&str| {
        let known = Operation::from_name(name.trim());
        known.filter(|it| *it == Operation::All || kind.operations().contains(it)).ok_or_else(
            || {
                let valid: Vec<_> = kind.operations().iter().map(ToString::to_string).collect();
                let (option, valid) = (kind.option(), valid.join(", "));
                given.usage(&format!("--{option} has no operation {name}: use All, {valid}"))
            },
        )
    };
    names.iter().map(parse).collect()
}

/// The operations of `--producer` and `--consumer` on resources of this type.
fn role_operations(given: &ParsedArgs, kind: ResourceKind) -> Vec<Operation> {
    use Operation::{Create, Describe, IdempotentWrite, Read, Write};
    let of_role = |role, operations: &'static [Operation]| match given.has(role) {
        true => operations,
        false => &[],
    };
    match kind {
        ResourceKind::Topic => {
            [of_role("producer", &[Write, Create]), of_role("consumer", &[Read]), &[Describe]]
                .concat()
        }
        ResourceKind::TransactionalId => of_role("producer", &[Write, Describe]).to_vec(),
        ResourceKind::Group => of_role("consumer", &[Read]).to_vec(),
        ResourceKind::Cluster => of_role("idempotent", &[IdempotentWrite]).to_vec(),
        ResourceKind::DelegationToken | ResourceKind::User => Vec::new(),
    }
}

/// What `--add` or `--remove` is to change.
pub(super) fn selections(given: &ParsedArgs) -> Result<Vec<Selection>, Stop> {
    let mut selections = Vec::new();
    for target in targets(given)? {
        let operations = match given.has("producer") || given.has("consumer") {
            true => role_operations(given, target.kind),
            false => operations(given, &given.values("operation"), target.kind)?,
        };
        let mut entries = Vec::new();
        for (side, permission) in [("allow", Permission::Allow), ("deny", Permission::Deny)] {
            let mut hosts = given.values(&format!("{side}-host"));
            hosts.extend(hosts.is_empty().then_some("*"));
            for principal in principals(given, &format!("{side}-principal"))? {
                for host in hosts.iter().map(|host| host.trim()) {
                    entries.extend(operations.iter().map(|&operation| {
                        let (principal, host) = (principal.clone(), host.to_owned());
                        Entry { principal, host, operation, permission }
                    }));
                }
            }
        }
        selections.extend((!operations.is_empty()).then_some(Selection { target, entries }));
    }
    if selections.is_empty() {
        return Err(
            given.usage("name a resource: --topic, --group, --transactional-id or --cluster")
        );
    }
    Ok(selections)
}
