//! The serialized form of commands and their responses: MessagePack, with Kafka's messages in
//! Kafka's own encoding.

use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, Encodable, Message};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

/// A serialized value. The default one stands for a failure, and decodes to nothing.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Encoded(pub(super) Bytes);

/// Hides the content, which may include credentials.
impl std::fmt::Debug for Encoded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Encoded {
    pub(crate) fn new(value: &impl Serialize) -> Self {
        let encoded = rmp_serde::to_vec(value)
            .inspect_err(|error| tracing::error!(%error, "cannot encode a controller message"));
        Self(encoded.unwrap_or_default().into())
    }

    pub(super) fn decode<T: DeserializeOwned>(&self) -> Option<T> {
        if self.0.is_empty() {
            return None;
        }
        rmp_serde::from_slice(&self.0)
            .inspect_err(|error| tracing::error!(%error, "cannot decode a controller message"))
            .ok()
    }
}

/// A message of Kafka's protocol, which is serialized in its latest version.
#[derive(Debug)]
pub(crate) struct Kafka<T>(pub(super) T);

impl<T: Encodable + Message> Serialize for Kafka<T> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        self.0.encode(&mut bytes, T::VERSIONS.max).map_err(ser::Error::custom)?;
        out.serialize_bytes(&bytes)
    }
}

impl<'a, T: Decodable + Message> Deserialize<'a> for Kafka<T> {
    fn deserialize<D: Deserializer<'a>>(input: D) -> Result<Self, D::Error> {
        let mut bytes = Bytes::copy_from_slice(<&[u8]>::deserialize(input)?);
        T::decode(&mut bytes, T::VERSIONS.max).map(Self).map_err(de::Error::custom)
    }
}
