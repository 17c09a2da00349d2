//! The SCRAM credentials of users (KIP-554): their records, their part of the image, and the
//! decisions that change them. Passwords are hashed before they get here.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use serde::{Deserialize, Serialize};

use super::api_error::ApiError;
use super::codec::{CodecError, Reader, Writer};
use super::decision::Decision;
use super::image::MetadataImage;
use super::record::MetadataRecord;

/// The feature that is set with a cluster's first credential. A bootstrap file is ignored from then
/// on, so that a restart does not bring a deleted user back.
const INITIALIZED_FEATURE: &str = "ottla.scram.initialized";

/// A user's credentials, by Kafka's code of the mechanism.
pub type ScramUser = BTreeMap<i8, StoredCredential>;

/// What is stored of a password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCredential {
    /// The salt.
    pub salt: Vec<u8>,
    /// The key that verifies a client's proof.
    pub stored_key: Vec<u8>,
    /// The key with which a broker proves itself.
    pub server_key: Vec<u8>,
    /// The iteration count.
    pub iterations: i32,
}

/// Hides the keys, which allow guessing the password offline.
impl fmt::Debug for StoredCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredCredential").finish_non_exhaustive()
    }
}

/// A change of one credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramChange {
    /// The user name.
    pub user: String,
    /// Kafka's code of the mechanism: 1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512.
    pub mechanism: i8,
    /// The new credential; `None` removes it.
    pub credential: Option<StoredCredential>,
}

impl ScramChange {
    pub(super) fn encode(&self, w: &mut Writer) {
        w.string(&self.user);
        w.i8(self.mechanism);
        if let Some(credential) = &self.credential {
            w.bytes(&credential.salt);
            w.bytes(&credential.stored_key);
            w.bytes(&credential.server_key);
            w.i32(credential.iterations);
        }
        w.no_tagged();
    }

    pub(super) fn decode(r: &mut Reader<'_>, has_credential: bool) -> Result<Self, CodecError> {
        let mut change = Self { user: r.string()?, mechanism: r.i8()?, credential: None };
        if has_credential {
            let (salt, stored_key, server_key) = (bytes(r)?, bytes(r)?, bytes(r)?);
            let iterations = r.i32()?;
            change.credential = Some(StoredCredential { salt, stored_key, server_key, iterations });
        }
        r.no_tagged()?;
        Ok(change)
    }
}

fn bytes(r: &mut Reader<'_>) -> Result<Vec<u8>, CodecError> {
    let length = r.length()?.ok_or(CodecError::UnexpectedNull)?;
    Ok(r.take(length)?.to_vec())
}

impl MetadataImage {
    /// The credentials of `user`, if it has any.
    #[must_use]
    pub fn scram_user(&self, user: &str) -> Option<&ScramUser> {
        self.scram_users.get(user).map(|credentials| &**credentials)
    }

    /// The users that have a credential, sorted by name.
    pub fn scram_users(&self) -> impl Iterator<Item = (&str, &ScramUser)> {
        self.scram_users.iter().map(|(user, credentials)| (&**user, &**credentials))
    }

    pub(super) fn apply_scram(&mut self, change: &ScramChange) {
        let users = &mut self.scram_users;
        let mut user =
            users.get(change.user.as_str()).map(|it| ScramUser::clone(it)).unwrap_or_default();
        match &change.credential {
            Some(credential) => user.insert(change.mechanism, credential.clone()),
            None => user.remove(&change.mechanism),
        };
        if user.is_empty() {
            users.remove_mut(change.user.as_str());
        } else {
            users.insert_mut(change.user.as_str().into(), Arc::new(user));
        }
    }

    /// Whether the cluster has, or has ever had, a credential.
    pub(super) fn has_had_scram_users(&self) -> bool {
        self.features.contains_key(INITIALIZED_FEATURE) || !self.scram_users.is_empty()
    }

    pub(super) fn scram_records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.scram_credentials().map(MetadataRecord::Scram)
    }

    /// Every credential, as the change that creates it.
    pub(super) fn scram_credentials(&self) -> impl Iterator<Item = ScramChange> {
        self.scram_users().flat_map(|(user, credentials)| {
            credentials.iter().map(move |(mechanism, credential)| {
                let (user, credential) = (user.to_owned(), Some(credential.clone()));
                ScramChange { user, mechanism: *mechanism, credential }
            })
        })
    }
}

/// Decides valid changes, at most one per credential. The results are in the order of `changes`.
#[must_use]
pub fn alter_scram(
    image: &MetadataImage,
    changes: &[ScramChange],
) -> Decision<Vec<Result<(), ApiError>>> {
    let check = |change: &ScramChange| {
        let user = image.scram_user(&change.user);
        if change.credential.is_none() && user.is_none_or(|it| !it.contains_key(&change.mechanism))
        {
            let text = "the user has no credential for this mechanism";
            return Err(ApiError::new(ResponseError::ResourceNotFound, text));
        }
        Ok(())
    };
    let response: Vec<_> = changes.iter().map(check).collect();
    let accepted = changes.iter().zip(&response).filter(|(_, result)| result.is_ok());
    let mut records: Vec<_> = accepted.map(|(it, _)| MetadataRecord::Scram(it.clone())).collect();
    if !records.is_empty() && !image.has_had_scram_users() {
        records.push(initialized());
    }
    Decision { records, response }
}

fn initialized() -> MetadataRecord {
    MetadataRecord::FeatureLevel { name: INITIALIZED_FEATURE.into(), level: 1 }
}

/// The records that make `users` the only credentials of a cluster.
/// Credentials that a bootstrap file has just created go, because they may have been deleted.
pub(super) fn replace_scram(image: &MetadataImage, users: &[ScramChange]) -> Vec<MetadataRecord> {
    let removals = image.scram_credentials().map(|it| ScramChange { credential: None, ..it });
    let changes = removals.chain(users.iter().cloned()).map(MetadataRecord::Scram);
    changes.chain([initialized()]).collect()
}

/// The records that create the first users of a cluster. There are none if the cluster has had
/// users before, or has not formed yet: a new cluster is recognised by having no feature.
#[must_use]
pub fn bootstrap_scram(image: &MetadataImage, users: &[ScramChange]) -> Vec<MetadataRecord> {
    if image.has_had_scram_users() || image.features().is_empty() {
        return Vec::new();
    }
    alter_scram(image, users).records
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FixedRng;
    use crate::{
        KafkaCluster, MetadataImport, MetadataLevel, decode_records, encode_records,
        import_metadata, take_over,
    };

    fn set(user: &str, mechanism: i8) -> ScramChange {
        let (salt, stored_key, server_key) = (vec![1], vec![2], vec![3]);
        let credential = Some(StoredCredential { salt, stored_key, server_key, iterations: 4096 });
        ScramChange { user: user.to_owned(), mechanism, credential }
    }

    fn remove(user: &str, mechanism: i8) -> ScramChange {
        ScramChange { credential: None, ..set(user, mechanism) }
    }

    fn after(image: &MetadataImage, records: &[MetadataRecord]) -> MetadataImage {
        image.apply(&decode_records(&encode_records(records)).unwrap()).unwrap().0
    }

    fn formed() -> MetadataImage {
        after(&MetadataImage::default(), &[MetadataLevel::FLOOR.record()])
    }

    #[test]
    fn records_have_kafkas_layout() {
        let bytes = encode_records(&[set("a", 2), remove("a", 2)].map(MetadataRecord::Scram));
        let expected =
            b"\x01\x0b\0\x02a\x02\x02\x01\x02\x02\x02\x03\0\0\x10\0\0\x01\x16\0\x02a\x02\0";
        assert_eq!(bytes, expected);
    }

    #[test]
    fn a_removal_leaves_all_other_credentials_also_in_a_snapshot() {
        let first = bootstrap_scram(&formed(), &[set("a", 1), set("a", 2), set("b", 1)]);
        let image = after(&formed(), &first);
        let decision = alter_scram(&image, &[remove("a", 1), remove("b", 2)]);
        let codes: Vec<_> =
            decision.response.into_iter().map(|it| it.map_err(|e| e.code)).collect();
        assert_eq!(codes, [Ok(()), Err(ResponseError::ResourceNotFound)]);
        let image = after(&image, &decision.records);
        let restored = after(&MetadataImage::default(), &image.to_records());
        assert_eq!(restored, image);
        let left: Vec<_> = restored.scram_records().collect();
        assert_eq!(left, [set("a", 2), set("b", 1)].map(MetadataRecord::Scram));
    }

    #[test]
    fn the_bootstrap_waits_for_the_cluster_and_never_restores_a_deleted_user() {
        let users = [set("a", 1)];
        assert_eq!(bootstrap_scram(&MetadataImage::default(), &users), []);
        let image = after(&formed(), &bootstrap_scram(&formed(), &users));
        assert!(image.scram_user("a").is_some());
        let image = after(&image, &alter_scram(&image, &[remove("a", 1)]).records);
        assert_eq!(image.scram_users().count(), 0);
        assert_eq!(
            bootstrap_scram(&after(&MetadataImage::default(), &image.to_records()), &users),
            []
        );
    }

    #[test]
    fn a_rebuild_restores_exactly_the_users_of_the_lost_log() {
        let file = [set("deleted", 1), set("kept", 1)];
        let bootstrapped = after(&formed(), &bootstrap_scram(&formed(), &file));
        let changes = [remove("deleted", 1), set("added", 2)];
        let lost = after(&bootstrapped, &alter_scram(&bootstrapped, &changes).records);
        let (broker, rng) = (1.into(), &mut FixedRng::default());
        let import = MetadataImport::from_image(&lost, broker);
        for new in [MetadataImage::default(), bootstrapped] {
            let image = after(&new, &import_metadata(&new, broker, &import, &|_| Vec::new(), rng));
            assert_eq!(
                Vec::from_iter(image.scram_credentials()),
                [set("added", 2), set("kept", 1)]
            );
            assert_eq!(bootstrap_scram(&image, &file), []);
        }
    }

    #[test]
    fn a_takeover_keeps_kafkas_users() {
        let kafka = KafkaCluster { scram_users: vec![set("a", 2)], ..KafkaCluster::default() };
        let new = MetadataImage::default();
        let image = after(&new, &take_over(&new, 1.into(), &kafka, 1));
        assert_eq!(Vec::from_iter(image.scram_credentials()), kafka.scram_users);
    }
}
