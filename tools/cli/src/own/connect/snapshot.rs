//! `ottla connect snapshot`: asks a PostgreSQL source to read tables again.
//!
//! The request is a setting, so it reaches the task on any worker and needs no signal table.

use std::time::{Duration, Instant};

use serde_json::json;

use super::rest::{Rest, path_of};
use super::show::items;
use super::{Outcome, is_postgres, table_patterns};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn request(rest: &Rest, name: &str, tables: &[String]) -> Outcome {
    let config = path_of(name, "/config");
    if !is_postgres(&rest.get(&config).await?) {
        return Err(format!("{name} is no PostgreSQL source"));
    }
    let status = rest.get(&path_of(name, "/status")).await?;
    let has_gap = status["tasks"][0]["needs_snapshot"] == true;
    if status["connector"]["state"] != "RUNNING" && !has_gap {
        return Err(format!("{name} is not running: see `ottla connect explain {name}`"));
    }
    let request = format!("{}:{}", ottla_runtime::now().wall_ms, table_patterns(tables));
    rest.call("PATCH", &config, Some(json!({"ottla.snapshot.request": request}))).await?;
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        tokio::time::sleep(POLL_INTERVAL).await;
        let all = rest.get(&path_of(name, "/offsets")).await?;
        let mut offsets = items(&all["offsets"]).iter().map(|it| &it["offset"]);
        let Some(position) = offsets.find(|it| it["request"] == request) else { continue };
        if let Some(table) = position["unmatched"][0].as_str() {
            return Err(format!("{name} does not capture {}", table.replace('\\', "")));
        }
        let scope = if has_gap { " of all tables" } else { "" };
        let text =
            format!("The snapshot{scope} has started. `ottla connect wait {name}` follows it.\n");
        return Ok((text, json!({"name": name, "tables": tables})));
    }
    Err(format!("{name} has not taken the request yet: see `ottla connect explain {name}`"))
}
