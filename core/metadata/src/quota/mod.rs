//! Client quotas (KIP-13, KIP-124, KIP-546, KIP-599).
//!
//! | module | job |
//! |---|---|
//! | `entities` | Which quota applies to a client; validates and selects entities for requests |
//! | `bucket` | Measures usage against a quota, and shares it among connections |

mod bucket;
mod entities;

pub use bucket::{Bucket, Member, Rate};
pub use entities::{
    ClientQuota, QuotaKind, QuotaValues, alter_quotas, describe_quotas, read_quota_alteration,
};

#[cfg(test)]
mod bucket_tests;
#[cfg(test)]
mod tests;
