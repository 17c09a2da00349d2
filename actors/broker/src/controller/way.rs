//! The way from one controller to another: one connection, made anew when it ends.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::EnvelopeRequest;
use ottla_client::{ClientError, Connection, Transport};
use ottla_config::Voter;
use ottla_runtime::timeout;
use ottla_wire::base::BrokerId;
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use super::contacts::Contacts;

/// How long a connection may take to be made.
pub(super) const CONNECT: Duration = Duration::from_secs(1);

/// How long an answer may take.
pub(super) const ANSWER: Duration = Duration::from_secs(2);

/// One message, and who waits for its answer.
pub(super) struct Asked {
    pub(super) request: Bytes,
    pub(super) answer: oneshot::Sender<io::Result<Bytes>>,
}

/// Who speaks, and for which cluster.
#[derive(Clone)]
pub(super) struct Speaker {
    pub(super) me: BrokerId,
    /// Differs for each start of a process, also of one with the same id by mistake.
    pub(super) incarnation: Uuid,
    pub(super) cluster: Arc<str>,
    pub(super) transport: Arc<dyn Transport>,
}

impl Speaker {
    /// What it says, as it travels.
    pub(super) fn envelope(&self, request: Bytes) -> EnvelopeRequest {
        EnvelopeRequest::default()
            .with_request_data(request)
            .with_request_principal(Some(Bytes::copy_from_slice(self.cluster.as_bytes())))
            .with_client_host_address(self.name().into())
    }

    /// What its messages are signed with.
    pub(super) fn name(&self) -> Vec<u8> {
        [&self.me.0.to_be_bytes()[..], self.incarnation.as_bytes()].concat()
    }
}

/// The way to one voter.
pub(super) struct Way {
    speaker: Speaker,
    voter: Voter,
    contacts: Arc<Contacts>,
    /// What was logged last, so that it is not said with each try.
    said: String,
}

impl Way {
    pub(super) fn to(voter: Voter, speaker: Speaker, contacts: Arc<Contacts>) -> Self {
        Self { speaker, voter, contacts, said: String::new() }
    }

    /// Brings messages there until nobody has any more.
    pub(super) async fn run(mut self, mut asked: mpsc::Receiver<Asked>) {
        let mut connection: Option<Rc<Connection>> = None;
        loop {
            let open = connection.take().filter(|connection| !connection.is_closed());
            let next = match &open {
                None => asked.recv().await,
                Some(open) => tokio::select! {
                    biased;
                    // whether it has died is known at once
                    () = open.ended() => {
                        self.contacts.lost(BrokerId(self.voter.id));
                        connection = self.connect().await.ok();
                        continue;
                    }
                    next = asked.recv() => next,
                },
            };
            let Some(Asked { request, answer }) = next else { return };
            let open = match open {
                Some(open) => Ok(open),
                None if answer.is_closed() => continue,
                None => self.connect().await,
            };
            match open {
                Ok(open) => {
                    self.bring(Rc::clone(&open), request, answer);
                    connection = Some(open);
                }
                // who asked may wait no more
                Err(error) => drop(answer.send(Err(error))),
            }
        }
    }

    fn bring(
        &self,
        open: Rc<Connection>,
        request: Bytes,
        answer: oneshot::Sender<io::Result<Bytes>>,
    ) {
        let contacts = Arc::clone(&self.contacts);
        let (voter, request) = (BrokerId(self.voter.id), self.speaker.envelope(request));
        actix_rt::spawn(async move {
            let answered = ask(&open, &request).await;
            if answered.is_ok() {
                contacts.heard(voter);
            }
            drop(answer.send(answered));
        });
    }

    /// Connects and says who this is: the connection, and the code that comes back.
    pub(super) async fn greet(&mut self) -> Result<(Connection, i16), ClientError> {
        let (host, port) = (self.voter.host.as_str(), self.voter.port);
        let connection =
            Connection::connect(&*self.speaker.transport, host, port, "ottla-controller", CONNECT);
        let connection = connection.await?;
        // so that a mistake in the settings is said, and not only met
        let greeting = connection.call(0, &self.speaker.envelope(Bytes::new()), ANSWER).await?;
        Ok((connection, greeting.error_code))
    }

    async fn connect(&mut self) -> io::Result<Rc<Connection>> {
        let opened =
            timeout(CONNECT + ANSWER, self.greet()).await.unwrap_or(Err(ClientError::TimedOut));
        let (text, result) = match opened {
            Ok((connection, code)) => {
                self.contacts.heard(BrokerId(self.voter.id));
                (mistake(code), Ok(Rc::new(connection)))
            }
            Err(error) => {
                let text = error.to_string();
                let error = io_error(error);
                self.contacts.failed(BrokerId(self.voter.id), &error);
                (Some(text), Err(error))
            }
        };
        self.say(text.as_deref());
        result
    }

    /// Says how it stands with this voter, if that is new.
    fn say(&mut self, trouble: Option<&str>) {
        let (voter, text) = (&self.voter, trouble.unwrap_or_default());
        if self.said == text {
            return;
        }
        match trouble {
            Some(trouble) => tracing::warn!(%voter, trouble, "cannot reach a controller"),
            None => tracing::info!(%voter, "a controller is reachable again"),
        }
        text.clone_into(&mut self.said);
    }
}

/// What is wrong between two nodes that will never agree.
pub(super) fn mistake(code: i16) -> Option<String> {
    let text = match ResponseError::try_from_code(code)? {
        ResponseError::InconsistentClusterId => {
            "it belongs to another cluster: cluster.id in meta.properties must be the same on \
             all nodes, and CLUSTER_ID set on all or none; a node that has never served can \
             start over with empty log directories"
        }
        ResponseError::DuplicateBrokerRegistration => "it has the same node.id as this node",
        _ => return None,
    };
    Some(text.to_owned())
}

fn io_error(error: ClientError) -> io::Error {
    match error {
        ClientError::TimedOut => io::ErrorKind::TimedOut.into(),
        ClientError::Connect { kind, .. } => kind.into(),
        error => io::Error::other(error),
    }
}

async fn ask(connection: &Connection, request: &EnvelopeRequest) -> io::Result<Bytes> {
    let answer = connection.call(0, request, ANSWER).await.map_err(io_error)?;
    match answer.response_data {
        Some(data) if answer.error_code == 0 => Ok(data),
        _ => Err(io::Error::other(format!("rejected with error code {}", answer.error_code))),
    }
}
