//! The routes of Confluent's REST Proxy: version 2, and producing in version 3.
//!
//! | file | provides |
//! |---|---|
//! | `format` | the embedded formats of version 2 |
//! | `topics` | metadata, and reads without a consumer |
//! | `produce`, `v3` | writes |
//! | `instances`, `consumers` | consumer instances, which live on one node, and their routes |

mod consumers;
mod format;
mod instances;
mod produce;
mod topics;
mod v3;

pub(crate) use instances::Instances;

use crate::Route;

pub(crate) fn routes() -> Vec<Route> {
    let v2 = [topics::routes(), produce::routes(), consumers::routes()].into_iter().flatten();
    let v2 = v2.map(|route| route.media_type("application/vnd.kafka.v2+json"));
    v2.chain(v3::routes()).map(Route::unaudited).collect()
}
