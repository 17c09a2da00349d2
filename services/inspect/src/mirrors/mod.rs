//! Mirrors of other clusters.
//!
//! | file | what it does |
//! |---|---|
//! | `status` | sums up a mirror's lag and finds its problems |
//! | `capacity` | estimates whether a new mirror fits on the disks |
//! | `verify` | compares a mirror with its source |
//! | `compare` | compares the records of one partition |

mod capacity;
mod compare;
mod status;
mod verify;

pub use capacity::Capacity;
use ottla_client::{Admin, Route};
use ottla_metadata::mirror::{Difference, MirrorRequest, MirrorStatus};
use serde::de::DeserializeOwned;
pub use status::{Mirror, MirrorTopic};
pub use verify::{Verification, verify};

use crate::Error;
use crate::hidden::Hidden;

/// Sends a request about mirrors. Each [`MirrorRequest`] names the type of its response.
pub async fn request<T: DeserializeOwned>(
    admin: &Admin,
    request: &MirrorRequest,
) -> Result<T, Error> {
    Ok(admin.operation(Route::Controller, MirrorRequest::TAG, request).await??)
}

/// Describes all mirrors.
pub async fn list(admin: &Admin) -> Result<Vec<MirrorStatus>, Error> {
    request(admin, &MirrorRequest::Describe { name: None }).await
}

/// Sums up mirrors, without the names that the caller may not see.
pub async fn views(admin: &Admin, all: Vec<MirrorStatus>) -> Vec<Mirror> {
    if all.is_empty() {
        return Vec::new();
    }
    let hidden = hidden_in(admin, &all).await;
    all.into_iter().map(|status| Mirror::from(status).masked(&hidden)).collect()
}

/// Finds what is hidden from the caller, including what only the mirrors' sources have.
pub async fn hidden_in(admin: &Admin, all: &[MirrorStatus]) -> Hidden {
    let mut hidden = Hidden::of(admin).await;
    for status in all {
        let (mut topics, mut groups) = (Vec::new(), status.groups.clone());
        for difference in status.all_differences() {
            topics.extend(difference.place.strip_prefix("topic ").map(str::to_owned));
            groups.extend(difference.place.strip_prefix("group ").map(str::to_owned));
            topics.extend(difference.topics);
        }
        hidden.look_up(admin, &topics, &groups).await;
    }
    hidden
}

/// Masks the hidden names in `differences`.
pub fn mask(hidden: &Hidden, differences: &mut [Difference]) {
    for Difference { place, what, advice, topics, .. } in differences {
        hidden.mask([place, what, advice].into_iter().chain(topics));
    }
}

/// Describes one mirror.
pub async fn describe(admin: &Admin, name: &str) -> Result<MirrorStatus, Error> {
    let describe = MirrorRequest::Describe { name: Some(name.to_owned()) };
    let mut found: Vec<MirrorStatus> = request(admin, &describe).await?;
    found.pop().ok_or_else(|| Error::NotFound(format!("there is no mirror {name}")))
}

/// Describes one mirror after its controller has read the source again, if it can do that.
pub async fn compare_now(admin: &Admin, name: &str) -> Result<MirrorStatus, Error> {
    let compare = MirrorRequest::Compare { name: name.to_owned() };
    match request::<[MirrorStatus; 1]>(admin, &compare).await {
        Ok([status]) => Ok(status),
        Err(Error::Refused(_)) => describe(admin, name).await,
        Err(error) => Err(error),
    }
}
