//! How a broker proves to another that it is a registered node, whatever its principal.
//!
//! Each process draws a random token and registers its digest, for which it needs access to the
//! controller listener. It presents the token on each connection to an inter-broker listener. The
//! digest is the name of a registered feature.

use bytes::Bytes;
use ottla_metadata::{BrokerImage, MetadataImage};
use ottla_runtime::new_id;
use ottla_sasl::Secret;

const FEATURE_PREFIX: &str = "ottla.token.digest=";

/// The secret of one process.
#[derive(Debug)]
pub(crate) struct NodeToken(Secret);

/// The public form of a token, as the name of a feature.
#[derive(Debug)]
pub(crate) struct TokenDigest(String);

impl NodeToken {
    /// The tagged field of ApiVersions in which a request presents a token. A response has the
    /// field if the token is not registered yet.
    pub(crate) const TAG: i32 = 1_100;

    pub(crate) fn random() -> Self {
        Self(Secret::new(new_id().simple().to_string()))
    }

    pub(crate) fn encode(&self) -> Bytes {
        self.0.expose().to_owned().into()
    }

    /// The feature that the node registers.
    pub(crate) fn feature(&self) -> (String, i16, i16) {
        (TokenDigest::of(&self.encode()).0, 1, 1)
    }
}

impl TokenDigest {
    pub(crate) fn of(token: &[u8]) -> Self {
        Self(format!("{FEATURE_PREFIX}{}", Secret::new(String::from_utf8_lossy(token)).digest()))
    }

    /// Whether the token belongs to the current registration of a node.
    pub(crate) fn is_registered(&self, image: &MetadataImage) -> bool {
        image.brokers().any(|node| registered_digest(node) == Some(&self.0))
    }
}

fn registered_digest(node: &BrokerImage) -> Option<&String> {
    node.features.iter().map(|(name, ..)| name).find(|name| name.starts_with(FEATURE_PREFIX))
}

#[cfg(test)]
mod tests {
    use ottla_metadata::{MetadataRecord, RegisterBrokerRecord};

    use super::*;

    fn image(token: &NodeToken) -> MetadataImage {
        let record = RegisterBrokerRecord { features: vec![token.feature()], ..Default::default() };
        MetadataImage::default().apply(&[MetadataRecord::RegisterBroker(record)]).unwrap().0
    }

    #[test]
    fn only_the_token_matches_its_registration() {
        let token = NodeToken::random();
        let matches = |bytes: &[u8]| TokenDigest::of(bytes).is_registered(&image(&token));
        assert!(matches(&token.encode()));
        for other in [NodeToken::random().encode(), token.0.digest().into(), Bytes::new()] {
            assert!(!matches(&other));
        }
    }
}
