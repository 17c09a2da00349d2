//! The limits within which the records of a request are parsed and encoded.

use std::fmt::{self, Display};
use std::marker::PhantomData;

use bytes::Bytes;
use ottla_inspect::records::{self, Budget, Encoder};
use serde::{Deserialize, Deserializer, de};
use tokio::sync::OwnedSemaphorePermit;

use crate::body::check_size;
use crate::{ApiError, ApiResult, Caller};

/// The most records in one request. An empty one takes a hundred times its size in memory.
const MAX_RECORDS: usize = 200_000;

/// Bytes that count against the budget of all bodies until they are dropped.
struct Counted {
    bytes: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Counts encoded keys and values like a body.
struct BodyBudget {
    caller: Caller,
    encoded_bytes: usize,
}

impl Budget for BodyBudget {
    fn check(&self) -> Result<(), records::Error> {
        let limit = self.caller.options().max_body_bytes;
        check_size(self.encoded_bytes, limit).map_err(|error| error.at("once encoded").into())
    }

    fn charge(&mut self, bytes: Vec<u8>) -> Result<Bytes, records::Error> {
        self.encoded_bytes += bytes.len();
        let permit = self.caller.state.memory.take(bytes.len())?;
        Ok(Bytes::from_owner(Counted { bytes, _permit: permit }))
    }
}

/// The encoder of one request.
pub(crate) fn encoder_for(caller: &Caller, topic: &str) -> ApiResult<Encoder> {
    let budget = BodyBudget { caller: caller.clone(), encoded_bytes: 0 };
    Ok(Encoder::new(caller.registry()?, topic, Some(Box::new(budget))))
}

pub(crate) fn invalid(error: impl Display) -> ApiError {
    ApiError::new(422, error)
}

pub(crate) fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> ApiResult<T> {
    serde_json::from_str(json).map_err(invalid)
}

/// Adds a record to those of a request, within their limit.
pub(crate) fn push_bounded<T>(records: &mut Vec<T>, record: T) -> ApiResult<()> {
    if records.len() == MAX_RECORDS {
        return Err(ApiError::new(413, format!("a request takes at most {MAX_RECORDS} records")));
    }
    records.push(record);
    Ok(())
}

/// Deserializes the records of a request, and stops at their limit.
pub(crate) fn bounded<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    struct Visitor<T>(PhantomData<T>);
    impl<'de, T: Deserialize<'de>> de::Visitor<'de> for Visitor<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an array of records")
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
            let mut all = Vec::new();
            while let Some(item) = items.next_element()? {
                push_bounded(&mut all, item).map_err(de::Error::custom)?;
            }
            Ok(all)
        }
    }
    from.deserialize_seq(Visitor(PhantomData))
}
