//! Keeps a delayed EndTxn from ending the producer's next transaction (KAFKA-17754).
//!
//! Before transaction version 2, all transactions of a producer have the same epoch. If an EndTxn
//! times out, the producer repeats it on a new connection and starts its next transaction. Should
//! the first copy still arrive, it would commit or abort a part of that one.
//!
//! So once a producer has ended one transaction and continued on newer connections, an EndTxn on an
//! older one is rejected. The broker closes that connection: a client that is still waiting retries
//! on a new one, and an abandoned request has nobody to retry it.

use kafka_protocol::error::ResponseError;

use super::{Call, EndTransaction, Request, Response, TransactionCoordinator, TransactionVersion};

impl TransactionCoordinator {
    /// Fails with `NetworkException` if the producer may have abandoned `end`.
    pub(super) fn check_connection(
        &self,
        end: &EndTransaction,
        connection: Option<u64>,
    ) -> Result<(), ResponseError> {
        let connection = connection.filter(|_| end.version == TransactionVersion::V1);
        match connection.zip(self.open.get(&end.transactional_id)) {
            Some((connection, open)) if connection < open.oldest_connection => {
                Err(ResponseError::NetworkException)
            }
            _ => Ok(()),
        }
    }

    /// Remembers the connection of a call that has succeeded.
    pub(super) fn note_connection(&mut self, call: &Call, response: &Response) {
        let Some((connection, id)) = call.connection.zip(call.request.transactional_id()) else {
            return;
        };
        let Some(entry) = self.entries.get_mut(id) else { return };
        match (&call.request, response) {
            (Request::End(_), Response::Producer(_)) => {
                entry.end_connection = entry.end_connection.max(connection);
            }
            (Request::Add(_), Response::Added { .. }) => {
                if let Some(open) = self.open.get_mut(id) {
                    let oldest = entry.end_connection.min(connection);
                    open.oldest_connection = open.oldest_connection.max(oldest);
                }
            }
            _ => {}
        }
    }
}
