//! A client for the JetStream API, with one request in flight.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use super::link::{Link, WHAT, server_error};
use super::protocol;
use crate::clock::now;
use crate::error::BenchError;

/// The request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The buffer size of a connection that consumes no messages. API responses are smaller than this.
const CONTROL: usize = 16 * 1024;
/// The subscription id for API responses.
const RESPONSES: usize = 1;
/// The subscription id for all other messages.
pub(super) const MESSAGES: usize = 2;
/// JetStream's error codes for a consumer or stream that does not exist.
const NOT_FOUND: [u64; 2] = [10_014, 10_059];

/// Returns a unique inbox subject.
fn inbox() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let next = NEXT.fetch_add(1, Ordering::Relaxed);
    format!("_INBOX.ottla-{}-{}-{next}", std::process::id(), now())
}

/// The message count and sequence range of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StreamState {
    pub(super) messages: u64,
    pub(super) first: u64,
    pub(super) last: u64,
}

/// A connection for JetStream API requests.
#[derive(Debug)]
pub(crate) struct Client {
    pub(super) link: Link,
    inbox: String,
    request_count: u64,
}

impl Client {
    /// Connects with a small buffer that suffices for API requests.
    pub(crate) async fn connect(address: &str) -> Result<Self, BenchError> {
        Self::with_buffer(address, CONTROL).await
    }

    /// Connects with a buffer of `capacity` bytes; no message may be larger.
    pub(super) async fn with_buffer(address: &str, capacity: usize) -> Result<Self, BenchError> {
        let link = Link::open(address, capacity.max(CONTROL)).await?;
        Ok(Self { link, inbox: inbox(), request_count: 0 })
    }

    /// Sends PING and waits for PONG, the smallest round trip.
    pub(crate) async fn ping(&mut self) -> Result<(), BenchError> {
        match tokio::time::timeout(REQUEST_TIMEOUT, self.link.ping()).await {
            Ok(outcome) => outcome,
            Err(_) => Err(BenchError::TimedOut { what: "PONG".into() }),
        }
    }

    /// Subscribes to a private subject for messages other than API responses, and returns the
    /// subject. Its subscription id is [`MESSAGES`].
    pub(super) async fn subscribe(&mut self) -> Result<String, BenchError> {
        let subject = format!("{}-m", self.inbox);
        self.link.send(format!("SUB {subject} {MESSAGES}\r\n").as_bytes()).await?;
        Ok(subject)
    }

    /// Sends a JetStream API request. `what` describes it in errors.
    async fn request(
        &mut self,
        what: &str,
        subject: &str,
        body: &Value,
    ) -> Result<Value, BenchError> {
        if self.request_count == 0 {
            self.link.send(format!("SUB {}.* {RESPONSES}\r\n", self.inbox).as_bytes()).await?;
        }
        self.request_count += 1;
        let reply = format!("{}.{}", self.inbox, self.request_count);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let subject = format!("$JS.API.{subject}");
        self.link.send(&protocol::publish(&subject, &reply, &[], body.as_bytes())).await?;
        let answered = async {
            loop {
                let message = self.link.message().await?;
                // accept only the reply to this request: messages from an earlier consumer pull
                // request may still arrive
                if message.subscription == RESPONSES
                    && self.link.inbox.part(&message.subject) == reply.as_bytes()
                {
                    self.link.inbox.check_status(what, &message)?;
                    return Ok(self.link.inbox.part(&message.payload).to_vec());
                }
            }
        };
        let response: Vec<u8> = match tokio::time::timeout(REQUEST_TIMEOUT, answered).await {
            Ok(response) => response?,
            Err(_) => return Err(BenchError::TimedOut { what: format!("a response ({what})") }),
        };
        let response: Value =
            serde_json::from_slice(&response).map_err(|_| BenchError::Malformed { api: WHAT })?;
        match response.get("error") {
            None => Ok(response),
            Some(error) => {
                let text = error["description"].as_str().unwrap_or_default();
                let code = error["err_code"].as_u64().unwrap_or_default();
                Err(server_error(what, &format!("{text} ({code})")))
            }
        }
    }

    /// Checks that JetStream is available.
    pub(crate) async fn account(&mut self) -> Result<(), BenchError> {
        self.request("account", "INFO", &Value::Null).await.map(drop)
    }

    /// Creates a stream with one subject of the same name, file storage, one replica and otherwise
    /// the server's defaults. Returns whether the stream is new.
    pub(super) async fn create_stream(&mut self, name: &str) -> Result<bool, BenchError> {
        let config = json!({
            "name": name,
            "subjects": [name],
            "storage": "file",
            "num_replicas": 1,
            "retention": "limits",
            "discard": "old",
        });
        let what = format!("stream {name}");
        let made = self.request(&what, &format!("STREAM.CREATE.{name}"), &config).await?;
        Ok(made["did_create"] == true)
    }

    /// Deletes a stream and its messages.
    pub(super) async fn delete_stream(&mut self, name: &str) -> Result<(), BenchError> {
        let what = format!("deleting stream {name}");
        self.request(&what, &format!("STREAM.DELETE.{name}"), &Value::Null).await.map(drop)
    }

    /// Returns the current state of a stream.
    pub(super) async fn stream(&mut self, name: &str) -> Result<StreamState, BenchError> {
        let what = format!("stream {name}");
        let info = self.request(&what, &format!("STREAM.INFO.{name}"), &Value::Null).await?;
        let field = |field: &str| {
            let number = info["state"].get(field).and_then(Value::as_u64);
            number.ok_or(BenchError::Malformed { api: WHAT })
        };
        Ok(StreamState {
            messages: field("messages")?,
            first: field("first_seq")?,
            last: field("last_seq")?,
        })
    }

    /// Creates a pull consumer without acknowledgements that delivers from sequence number `from`.
    /// The server deletes it after a minute of inactivity.
    pub(super) async fn create_consumer(
        &mut self,
        stream: &str,
        name: &str,
        from: u64,
    ) -> Result<(), BenchError> {
        let request = json!({
            "stream_name": stream,
            "config": {
                "name": name,
                "deliver_policy": "by_start_sequence",
                "opt_start_seq": from.max(1),
                "ack_policy": "none",
                "replay_policy": "instant",
                "inactive_threshold": 60_000_000_000_u64,
                "mem_storage": true,
            },
            "action": "create",
        });
        let subject = format!("CONSUMER.CREATE.{stream}.{name}");
        self.request(&format!("consumer of {stream}"), &subject, &request).await.map(drop)
    }

    /// Deletes a consumer. Succeeds if the consumer does not exist.
    pub(super) async fn delete_consumer(
        &mut self,
        stream: &str,
        name: &str,
    ) -> Result<(), BenchError> {
        let subject = format!("CONSUMER.DELETE.{stream}.{name}");
        let what = format!("deleting the consumer of {stream}");
        match self.request(&what, &subject, &Value::Null).await {
            Err(BenchError::ServerError { reason, .. })
                if NOT_FOUND.iter().any(|code| reason.ends_with(&format!("({code})"))) =>
            {
                Ok(())
            }
            other => other.map(drop),
        }
    }
}

/// Encodes a request for a consumer's next `batch` messages, delivered to `reply`. It expires after
/// `seconds`.
pub(super) fn pull(stream: &str, consumer: &str, reply: &str, batch: u64, seconds: u64) -> Vec<u8> {
    let body = json!({"batch": batch, "expires": seconds * crate::clock::SECOND}).to_string();
    let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}");
    protocol::publish(&subject, reply, &[], body.as_bytes())
}
