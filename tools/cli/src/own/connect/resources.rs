//! Lists and removes what a source creates outside the cluster, such as a replication slot.

use ottla_connect::Properties;
use ottla_tools::kit::printable_lines;
use serde_json::{Value, json};

use super::Outcome;
use super::rest::{Rest, encoded, path_of};
use super::show::items;

pub(super) fn sentences(start: &str, list: &Value) -> String {
    items(list).iter().filter_map(Value::as_str).flat_map(|it| [start, " ", it, ".\n"]).collect()
}

/// What a PostgreSQL source reports about its database; null for any other connector.
pub(super) async fn review_source(rest: &Rest, settings: &Properties) -> Value {
    let settings = json!(settings);
    if !super::is_postgres(&settings) {
        return Value::Null;
    }
    // If the request fails, so does the connector's creation, which then says why.
    let path = "/connector-plugins/PostgresConnector/config/validate";
    rest.call("PUT", path, Some(settings)).await.unwrap_or_default()["review"].clone()
}

pub(super) fn warnings(review: &Value) -> String {
    sentences("Warning:", &review["warnings"])
}

/// Validates the settings of a new connector, and says what it would create.
pub(super) async fn plan(rest: &Rest, settings: &Properties) -> Outcome {
    let class = settings.get("connector.class").ok_or("the connector needs a connector.class")?;
    let path = format!("/connector-plugins/{}/config/validate", encoded(class));
    let report = rest.call("PUT", &path, Some(json!(settings))).await?;
    let mut errors = String::new();
    for setting in items(&report["configs"]).iter().map(|it| &it["value"]) {
        let name = setting["name"].as_str().unwrap_or_default();
        errors += &sentences(&format!("{name}:"), &setting["errors"]);
    }
    if !errors.is_empty() {
        return Err(errors.trim_end().to_owned());
    }
    super::show::warn_of_ignored(&report);
    let planned = sentences("The connector would create", &report["creates"]);
    eprint!("{}", printable_lines(&warnings(&report["review"])));
    Ok((
        format!("The settings are valid.\n{planned}"),
        json!({"creates": items(&report["creates"])}),
    ))
}

/// Deletes a connector with its resources and offsets. After a failure, it can be repeated.
pub(super) async fn purge(rest: &Rest, name: &str) -> Outcome {
    rest.call("PUT", &path_of(name, "/stop"), None).await?;
    let mut result = rest.call("DELETE", &path_of(name, "/resources"), None).await?;
    rest.call("DELETE", &path_of(name, "/offsets"), None).await?;
    rest.call("DELETE", &path_of(name, ""), None).await?;
    result["name"] = json!(name);
    let removed = sentences("Removed", &result["removed"]);
    Ok((format!("{removed}Deleted connector {name} and its offsets.\n"), result))
}
