//! The mirrors of other clusters.

use actix_web::web::Json;
use ottla_inspect::mirrors::{self, Mirror};

use super::Reply;
use crate::{Access, Caller, Operation, Route};

pub(super) fn routes() -> Vec<Route> {
    let access = Access::Cluster(Operation::Describe);
    let route = Route::get("/api/mirrors", access, "Lists the mirrors and their lag", list);
    vec![route.returns_list::<Mirror>()]
}

async fn list(caller: Caller) -> Reply<Vec<Mirror>> {
    let admin = caller.admin().await?;
    Ok(Json(mirrors::views(&admin, mirrors::list(&admin).await?).await))
}
