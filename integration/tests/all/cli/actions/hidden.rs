//! Runs every declared action and every route as a user who may do everything, but cannot see two
//! topics and a group. Each must give the super user's verdict or say that it cannot, and must not
//! print the hidden names.

use std::process::Output;
use std::time::Duration;

use ottla_integration::http::Http;
use ottla_integration::wait_for;
use ottla_tools::kit::Effect;
use serde_json::{Value, json};

use super::super::fixture::text;
use super::{Invocation, Site, invocations};

/// What the hidden names contain. The ACLs name only prefixes of these, since anyone who may
/// describe the cluster reads the ACLs.
const HIDDEN: [&str; 2] = ["payroll", "salaries"];
/// How a command says that its rights keep it from a verdict.
const CANNOT: [&str; 2] = ["may not describe", "cannot be compared"];
/// Kafka's listings, in which Describe on the cluster shows all groups.
const LISTS_ALL_GROUPS: [&str; 2] = ["consumer-groups --list", "groups --list"];
/// The plain listings, which omit hidden names without a word, as Kafka's do. Any other command or
/// route that shows the super user such a name must tell the limited user that something is hidden.
const LISTINGS: [&str; 5] =
    ["topics --list", "topics --describe", "/api/groups", "/api/topics", "/topics"];
/// The commands whose result depends on all topics or groups, and so must mention the hidden ones.
const MUST_MENTION: [&str; 7] = [
    "cluster balance",
    "cluster status",
    "doctor",
    "groups",
    "top --once --interval 0.05",
    "topics --describe --unavailable-partitions",
    "transactions open",
];
/// Further commands, which are about the mirror of a hidden topic or select no action of their own.
const MORE: [&str; 6] = [
    "mirror --promote --name standby --dry-run --output json",
    "mirror --status --name standby",
    "mirror --status --name standby --output json",
    "mirror --verify --name standby",
    "mirror --list --output json",
    "topics --describe --unavailable-partitions",
];

fn said(output: &Output) -> String {
    text(&output.stdout) + &text(&output.stderr)
}

fn names_hidden(output: &str) -> bool {
    HIDDEN.iter().any(|name| output.contains(name))
}

/// Whether the `partial` result of a command or route silently lacks what the `full` one has.
fn omits_silently(subject: &str, full: &str, partial: &str) -> bool {
    let says_so = CANNOT.iter().chain(&["(hidden)"]).any(|it| partial.contains(it));
    names_hidden(full) && !names_hidden(partial) && !says_so && !LISTINGS.contains(&subject)
}

/// Creates what is hidden, and the user `limited` with its client file.
fn hide(site: &Site) {
    for line in [
        "produce payroll.eu -b SOURCE",
        "produce payroll.old -b SOURCE",
        "consume payroll.eu --group salaries.eu --max-messages 1 -b SOURCE",
        "produce payroll --command-config ops.properties",
        "consume payroll --group salaries --max-messages 1 --command-config ops.properties",
        "mirror create standby --from SOURCE --topic payroll.* --command-config ops.properties",
    ] {
        site.prepare(line);
    }
    // An error that only a hidden topic has, so that the verdicts can differ.
    site.prepare("topics --delete --topic payroll.old --yes -b SOURCE");
    let admin = site.broker.http().login("admin", "secret");
    let user = json!({"name": "limited", "password": "secret"});
    assert_eq!(admin.post("/api/users", &user).status, 204);
    let acls = [
        ("Allow", "Cluster", "Literal", "kafka-cluster"),
        ("Allow", "Topic", "Literal", "*"),
        ("Allow", "Topic", "Literal", "__connect-configs"),
        ("Allow", "Group", "Literal", "*"),
        ("Allow", "TransactionalId", "Literal", "*"),
        ("Deny", "Topic", "Prefixed", "pay"),
        ("Deny", "Group", "Prefixed", "sal"),
    ];
    let acls = acls.map(|(permission, kind, pattern, name)| {
        json!({"principal": "User:limited", "host": "*", "permission": permission,
            "operation": "All", "resource_type": kind, "pattern_type": pattern,
            "resource_name": name})
    });
    assert_eq!(admin.post("/api/acls", &json!({"acls": acls})).status, 204);
    let file = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.username=limited\nsasl.password=secret\n",
        site.broker.bootstrap()
    );
    std::fs::write(site.dir.path().join("limited.properties"), file).unwrap();
    wait_for("the mirror's topics and group", Duration::from_secs(90), || {
        let mirrors = admin.get("/api/mirrors").body;
        HIDDEN.iter().chain(&["is stopped"]).all(|text| mirrors.contains(text)).then_some(())
    });
}

/// What is wrong with the limited user's `output`, given whether it has the super user's verdict.
fn fault(line: &str, output: &Output, has_verdict: bool) -> Option<String> {
    // The plan of a new mirror lists what the caller's own login sees in the source, which is open.
    let said = said(output).replace("Left out: payroll.eu: the filter leaves it out", "");
    let says_so = CANNOT.iter().any(|it| said.contains(it));
    let what = if names_hidden(&said) && !LISTS_ALL_GROUPS.contains(&line) {
        "names what is hidden"
    } else if !says_so && !has_verdict {
        "differs from the super user's"
    } else if !says_so && MUST_MENTION.contains(&line) {
        "does not say what it leaves out"
    } else {
        return None;
    };
    Some(format!("{line} {what}: {said}"))
}

/// Sends the routes that are read-only, or else the others, with the examples of their description.
fn walk_routes(admin: &Http, limited: &Http, are_read_only: bool) -> Vec<String> {
    let description = admin.get("/api/openapi.json").ok();
    let paths = description["paths"].as_object().unwrap();
    assert!(paths.len() > 50);
    let mut faults = Vec::new();
    for (template, methods) in paths {
        let segments = template.split('/').map(|segment| match segment {
            // The response for an existing topic has no end.
            "{topic}" if template.ends_with("/tail") => "absent",
            "{topic}" => "orders",
            "{group}" => "billing",
            "{id}" | "{version}" | "{broker}" | "{node}" => "1",
            "{partition}" | "{offset}" | "{task}" => "0",
            _ if segment.starts_with('{') => "c",
            _ => segment,
        });
        let path = Vec::from_iter(segments).join("/");
        let methods = methods.as_object().unwrap().iter();
        for (method, operation) in methods.filter(|(_, it)| it["x-read-only"] == are_read_only) {
            let content = operation["requestBody"]["content"].as_object();
            let example = content.and_then(|it| it.values().next()?.get("example"));
            let body = example.map(Value::to_string).unwrap_or_default();
            let send = |http: &Http| http.send(&method.to_uppercase(), &path, body.as_bytes());
            let response = send(limited);
            // A change cannot be made twice, but the super user is never denied one.
            let has_verdict = match are_read_only {
                true => {
                    let full = send(admin);
                    response.status == full.status
                        && !omits_silently(&path, &full.body, &response.body)
                }
                false => response.status != 403,
            };
            if !has_verdict || names_hidden(&response.body) {
                faults.push(format!("{method} {path}: {} {}", response.status, response.body));
            }
        }
    }
    faults
}

#[test]
#[ignore = "full"]
fn no_action_or_route_names_a_hidden_topic_or_group_or_takes_it_for_absent() {
    let all = invocations();
    let site = Site::start();
    let setup = all.iter().filter(|it| it.is_setup);
    let mut faults = Vec::from_iter(setup.clone().filter_map(|it| site.perform(it)));
    assert!(faults.is_empty(), "{faults:#?}");
    site.prepare("produce orders --command-config ops.properties");
    site.prepare("consume orders --group billing --max-messages 1 --command-config ops.properties");
    hide(&site);
    let [admin, limited] = ["admin", "limited"].map(|it| site.broker.http().login(it, "secret"));

    let (acting, reading): (Vec<_>, Vec<_>) =
        all.iter().partition(|it| it.action.effect >= Effect::Routine);
    for line in reading.iter().filter(|it| !it.is_setup).map(|it| it.line).chain(MORE) {
        let [full, partial] = ["ops", "limited"].map(|user| site.invoke_as(user, line, ""));
        let has_verdict = partial.status.code() == full.status.code()
            && !omits_silently(line, &said(&full), &said(&partial));
        faults.extend(fault(line, &partial, has_verdict));
    }
    let is_known = |line: &&str| MORE.contains(line) || reading.iter().any(|it| it.line == *line);
    assert!(MUST_MENTION.iter().chain(&LISTS_ALL_GROUPS).all(is_known));
    faults.extend(walk_routes(&admin, &limited, true));

    // The table has the super user's result of each change.
    for invocation @ Invocation { line, .. } in acting.into_iter().filter(|it| !it.is_setup) {
        let output = site.invoke_as("limited", line, invocation.confirmation());
        faults.extend(fault(line, &output, invocation.accepts(&output)));
    }
    // What the super user has prepared is created again, or refused as existing.
    for invocation in setup.filter(|it| !it.line.starts_with("consume ")) {
        let output = site.invoke_as("limited", invocation.line, invocation.confirmation());
        let is_denied = said(&output).to_lowercase().contains("authoriz");
        faults.extend(fault(invocation.line, &output, !is_denied));
    }
    faults.extend(walk_routes(&admin, &limited, false));
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
}
