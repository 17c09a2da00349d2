//! Limits the number of connections. At the limit, the one that has been idle longest makes room.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::rt::task::JoinHandle;
use tokio::time::{Instant, sleep};

const MAX_CONNECTIONS: usize = 1024;
/// The time that a client has to send a request or to read the end of a response.
const MIN_IDLE: Duration = Duration::from_secs(1);
const RECHECK: Duration = Duration::from_millis(20);

/// Since when a connection has had no admitted request; `None` during one.
#[derive(Clone)]
pub(crate) struct IdleSince(Rc<Cell<Option<Instant>>>);

impl IdleSince {
    pub(crate) fn now() -> Self {
        Self(Rc::new(Cell::new(Some(Instant::now()))))
    }
}

/// Keeps a connection from being closed as idle.
pub(crate) struct Busy(IdleSince);

impl Busy {
    /// `None` in a host application, which manages its connections itself.
    pub(crate) fn begin(request: &HttpRequest) -> Option<Self> {
        let idle_since = request.conn_data::<IdleSince>()?;
        idle_since.0.set(None);
        Some(Self(idle_since.clone()))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.0.set(Some(Instant::now()));
    }
}

/// The tasks of a listener's connections.
#[derive(Default)]
pub(crate) struct Connections(Vec<(IdleSince, JoinHandle<()>)>);

impl Connections {
    pub(crate) fn add(&mut self, idle_since: IdleSince, task: JoinHandle<()>) {
        self.0.push((idle_since, task));
    }

    /// Returns when there is room for another connection.
    pub(crate) async fn make_room(&mut self) {
        loop {
            self.0.retain(|(_, task)| !task.is_finished());
            if self.0.len() < MAX_CONNECTIONS {
                return;
            }
            let all = self.0.iter().enumerate();
            let idle = all.filter_map(|(index, (since, _))| Some((since.0.get()?, index)));
            match idle.min().filter(|(since, _)| since.elapsed() >= MIN_IDLE) {
                Some((_, index)) => self.0.swap_remove(index).1.abort(),
                None => sleep(RECHECK).await,
            }
        }
    }
}
