//! Single sign-on to the console.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use ottla_integration::http::{Http, Response};
use ottla_integration::tools::browser_script;
use ottla_integration::{OttlaCluster, OttlaOptions, wait_for};
use serde_json::{Value, json};

use super::http::secured_nodes;
use super::provider::{Provider, token_with};
use super::{AUTHORIZER, LIMIT, SECRET};
use crate::cluster_faults::command_output;

/// Has characters that an `Authorization` header must encode.
const CLIENT_SECRET: &str = "a+b/c:d%e";

fn with_issuer(options: OttlaOptions, issuer: &str) -> OttlaOptions {
    options
        .set("ottla.http.oidc.issuer", issuer)
        .set("ottla.http.oidc.client.id", "ottla")
        .set("ottla.http.oidc.client.secret", CLIENT_SECRET)
        .set("ottla.http.oidc.user.claim", "email")
}

/// A broker with ACLs but without SASL, whose only password is that of `admin`.
fn plain_broker(provider: &Provider) -> OttlaOptions {
    with_issuer(OttlaOptions::default().with_http(), &provider.url("openid"))
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:admin;User:ANONYMOUS")
        .set("ottla.scram.bootstrap.users", format!("admin={SECRET},ANONYMOUS={SECRET}"))
}

fn add_acl(admin: &Http, permission: &str, principal: &str, prefix: &str) {
    let acl = json!({
        "principal": principal, "host": "*", "permission": permission, "operation": "All",
        "resource_type": "Topic", "resource_name": prefix, "pattern_type": "Prefixed",
    });
    admin.post("/api/acls", &json!({"acls": [acl]})).ok();
}

/// Only the first names are long, because this provider's token is also the code in a request.
fn group(number: usize) -> String {
    match number {
        ..200 => format!("department-{number}-of-a-company-with-long-names"),
        _ => number.to_string(),
    }
}

/// Creates topics whose partitions each have one replica and one record. A member of the first 200
/// groups may see exactly `sales` and `support`.
fn add_teams(admin: &Http) {
    for name in ["sales", "sales-secrets", "support", "payroll"] {
        let topic = json!({"name": name, "partitions": 3, "replication_factor": 1});
        admin.post("/api/topics", &topic).ok();
        let records = [0, 1, 2].map(|it| json!({"partition": it, "value": format!("{name} {it}")}));
        admin.post(&format!("/api/topics/{name}/records"), &json!({"records": records})).ok();
    }
    add_acl(admin, "Deny", &format!("Group:{}", group(100)), "sales-secrets");
    for (number, prefix) in [(0, "sales"), (199, "support"), (9_999, "payroll")] {
        add_acl(admin, "Allow", &format!("Group:{}", group(number)), prefix);
    }
}

fn claims(provider: &Provider, audience: &str, groups: usize) -> Value {
    let (issuer, groups) = (provider.url("openid"), Vec::from_iter((0..groups).map(group)));
    json!({"iss": issuer, "aud": audience, "email": "ann@example.com", "groups": groups})
}

/// Does what the console and the provider's page do, for a member of `groups` groups.
fn sign_in(http: &Http, provider: &Provider, groups: usize) -> Response {
    let (path, uri) = ("/api/session/oidc", http.url());
    let begun = http.post(path, &json!({"redirect_uri": uri}));
    let url = begun.ok()["url"].as_str().unwrap().to_owned();
    let parameter = |name| url.split('&').find_map(|it| it.strip_prefix(name));
    let mut claims = claims(provider, "ottla", groups);
    claims["nonce"] = json!(parameter("nonce="));
    let code = token_with(1, &claims);
    let body = json!({"redirect_uri": uri, "state": parameter("state="), "code": code});
    http.header("Cookie", &begun.cookies()).put(path, &body)
}

fn topics(http: &Http) -> Vec<String> {
    let mut names: Vec<String> = serde_json::from_value(http.get("/topics").ok()).unwrap();
    names.sort_unstable();
    names
}

#[test]
fn without_sasl_programs_use_passwords_and_without_a_claim_groups_do_not_count() {
    let provider = Provider::start(None);
    let broker = plain_broker(&provider).start();
    let http = broker.http();
    add_teams(&http.login("admin", SECRET));
    let bearer = format!("Bearer {}", token_with(1, &claims(&provider, "ottla", 1)));
    for stranger in [
        http.clone(),
        http.login("admin", "wrong"),
        http.login("ANONYMOUS", SECRET),
        http.header("Authorization", &bearer),
    ] {
        assert_eq!(stranger.get("/subjects").status, 401);
    }
    // The first form is the one that earlier releases read.
    for (groups, form) in [(1, "=oidc:"), (200, "=signed:")] {
        let cookies = sign_in(&http, &provider, groups).cookies();
        assert!(cookies.contains(form), "{cookies}");
        let person = http.header("Cookie", &cookies);
        assert_eq!(person.get("/api/session").ok()["principal"], "User:ann@example.com");
        assert_eq!(topics(&person), [""; 0]);
    }
}

#[test]
fn a_program_without_a_login_is_told_a_command_that_creates_one() {
    let provider = Provider::start(None);
    let broker = with_issuer(OttlaOptions::default().with_http(), &provider.url("openid")).start();
    let refusal = broker.http().get("/subjects").body;
    let advice = refusal.split_once("`ottla ").unwrap().1.split_once('`').unwrap().0;
    command_output(&advice.replace('\'', ""), &broker.bootstrap());
    broker.http().login("NAME", "SECRET").get("/subjects").ok();
    wait_for("the same advice in the log", LIMIT, || broker.log().contains(advice).then_some(()));
}

#[test]
fn groups_count_up_to_their_limit_for_people_and_for_access_tokens() {
    let provider = Provider::start(None);
    let options = plain_broker(&provider).set("ottla.http.oidc.groups.claim", "groups");
    let mut broker = options.set("ottla.http.oidc.audience", "api").start();
    let http = broker.http();
    add_teams(&http.login("admin", SECRET));
    let bearer = format!("Bearer {}", token_with(1, &claims(&provider, "api", 200)));
    assert_eq!(topics(&http.header("Authorization", &bearer)), ["sales", "support"]);

    // A consumer instance reads with its creator's groups, so it is not for a login with others.
    command_output("acls --add --allow-principal User:* --group g", &broker.bootstrap());
    let member_of = |groups| http.header("Cookie", &sign_in(&http, &provider, groups).cookies());
    member_of(200).post("/consumers/g", &json!({"name": "c"})).ok();
    let status = |groups| member_of(groups).get("/consumers/g/instances/c/subscription").status;
    assert_eq!([200, 1].map(status), [200, 404]);

    let refused = sign_in(&http, &provider, 501);
    assert!(refused.status == 401 && refused.body.contains("the limit is 500"), "{refused:?}");
    let cookies = sign_in(&http, &provider, 500).cookies();
    assert!(cookies.len() < 7_500, "a proxy limits a header to 8 KiB");
    let first_cookie = cookies.split("; ").min().unwrap();
    assert_eq!(http.header("Cookie", first_cookie).get("/topics").status, 401);

    broker.restart();
    let person = broker.http().header("Cookie", &cookies);
    assert_eq!(topics(&person), ["sales", "support"]);
    add_acl(&broker.http().login("admin", SECRET), "Deny", &format!("Group:{}", group(499)), "su");
    wait_for("the denial", LIMIT, || (topics(&person) == ["sales"]).then_some(()));
}

#[test]
fn a_node_with_a_mistyped_or_missing_groups_claim_refuses_and_is_reported() {
    let provider = Provider::start(None);
    let options = ["groups", "group", ""]
        .map(|claim| plain_broker(&provider).set("ottla.http.oidc.groups.claim", claim));
    let mut cluster = OttlaCluster::start_each(&options);
    sign_in(&cluster.node(1).http(), &provider, 1).ok();
    for id in [2, 3] {
        let refused = sign_in(&cluster.node(id).http(), &provider, 1);
        assert!(refused.status == 401 && refused.body.contains("and node 1 need"), "{refused:?}");
    }
    let http = cluster.node(2).http();
    let is_logged = || cluster.node(2).log().contains("has sent no groups").then_some(());
    wait_for("the warning", LIMIT, is_logged);
    wait_for("the finding", LIMIT, || {
        let report = http.login("admin", SECRET).get("/api/doctor").body;
        report.contains("ottla.http.oidc.groups.claim is").then_some(())
    });
}

#[test]
fn a_node_starts_while_its_provider_fails_and_admits_nobody() {
    let provider = Provider::start(None);
    let broker = with_issuer(OttlaOptions::default().with_http(), &provider.url("")).start();
    let http = broker.http();
    assert_eq!(http.get("/api/session").ok()["methods"], json!(["oidc"]));
    assert_eq!(http.get("/topics").status, 401);
    assert_eq!(http.header("Authorization", "oidc:a.b.c.d").get("/topics").status, 401);
    let begun = http.post("/api/session/oidc", &json!({"redirect_uri": http.url()}));
    assert!(begun.status == 503 && begun.body.contains(&provider.url("")), "{}", begun.body);
}

#[test]
#[ignore = "gate"]
fn a_person_signs_in_behind_a_load_balancer_and_has_only_their_rights() {
    let config = tempfile::tempdir().unwrap();
    let mut script = browser_script("sign-on.js");
    script.args([CLIENT_SECRET, SECRET]).env("XDG_CONFIG_HOME", config.path());
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(script.stdout.take().unwrap()).lines().map(Result::unwrap);
    let issuer = lines.find_map(|line| line.strip_prefix("issuer ").map(str::to_owned)).unwrap();

    let options = with_issuer(secured_nodes(), &issuer)
        .set("ottla.http.oidc.scope", "email groups")
        .set("ottla.http.oidc.groups.claim", "groups");
    let mut cluster = OttlaCluster::start(3, &options);
    let admin = cluster.node(1).http().login("admin", SECRET);
    add_acl(&admin, "Allow", "User:alice@example.com", "orders");
    admin.post("/api/topics", &json!({"name": "orders", "partitions": 1})).ok();
    add_teams(&admin);
    let urls = [1, 2, 3].map(|id| cluster.node(id).http().url()).join(" ");
    script.stdin.take().unwrap().write_all(urls.as_bytes()).unwrap();
    let output: Vec<_> = lines.collect();
    assert!(script.wait().unwrap().success(), "{output:#?}");

    let log = [1, 2, 3].map(|id| cluster.node(id).log()).concat();
    for event in ["signed in by single sign-on", "HTTP DELETE /api/topics/orders"] {
        let is_logged = |line: &str| line.contains(event) && line.contains("User:alice@");
        assert!(log.lines().any(is_logged), "{event}");
    }
    assert!(log.contains("nonce belongs to another") && !log.contains(CLIENT_SECRET));
}
