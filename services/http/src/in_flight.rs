//! A request from its admission to the end of its response. Its connection counts as busy, and its
//! login is checked again and again, so that no stream or slow upload outlasts a password.

use std::error::Error;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::ResponseHead;
use actix_web::http::header::CONTENT_TYPE;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use serde_json::json;
use tokio::time::{Sleep, sleep};

use crate::connections::Busy;
use crate::state::State;
use crate::{ApiError, ApiResult};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct InFlight {
    state: Arc<State>,
    request: HttpRequest,
    login: Login,
    _busy: Option<Busy>,
}

enum Login {
    NotRequired,
    ValidUntil(Pin<Box<Sleep>>),
    Checking(LocalBoxFuture<'static, ApiResult<()>>),
    Ended(ApiError),
}

impl Login {
    fn valid() -> Self {
        Self::ValidUntil(Box::pin(sleep(CHECK_INTERVAL)))
    }
}

impl InFlight {
    pub(crate) fn begin(state: Arc<State>, request: HttpRequest) -> Self {
        let login = if state.node.requires_login() { Login::valid() } else { Login::NotRequired };
        Self { _busy: Busy::begin(&request), state, request, login }
    }

    /// Whether the request may go on. Also wakes the task when the next check is due.
    fn poll_login(&mut self, cx: &mut Context<'_>) -> Poll<ApiResult<()>> {
        loop {
            self.login = match &mut self.login {
                Login::NotRequired => return Poll::Ready(Ok(())),
                Login::Ended(error) => return Poll::Ready(Err(error.clone())),
                Login::ValidUntil(timer) => {
                    if timer.poll_unpin(cx).is_pending() {
                        return Poll::Ready(Ok(()));
                    }
                    let state = Arc::clone(&self.state);
                    let request = self.request.clone();
                    Login::Checking(Box::pin(async move {
                        state.logins.identify(&state.node, &request).await.map(drop)
                    }))
                }
                Login::Checking(check) => {
                    ready!(check.poll_unpin(cx)).map_or_else(Login::Ended, |()| Login::valid())
                }
            };
        }
    }

    /// Runs the request's handler, unless the login ends first.
    pub(crate) async fn run<T>(&mut self, handler: impl Future<Output = T>) -> ApiResult<T> {
        let mut handler = pin!(handler);
        poll_fn(|cx| match ready!(self.poll_login(cx)) {
            Ok(()) => handler.as_mut().poll(cx).map(Ok),
            Err(error) => Poll::Ready(Err(error)),
        })
        .await
    }

    /// Lasts until `body` is sent. A body that is already complete needs no further login.
    pub(crate) fn send(mut self, head: &ResponseHead, body: BoxBody) -> BoxBody {
        if body.size() != BodySize::Stream {
            self.login = Login::NotRequired;
        }
        let error_prefix = match head.headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok()) {
            Some("text/event-stream") => Some("event: failure\ndata: "),
            Some("application/json") => Some(""),
            _ => None,
        };
        BoxBody::new(Sending { request: self, body, error_prefix })
    }
}

struct Sending {
    request: InFlight,
    body: BoxBody,
    /// What precedes an error in this stream. A file has no place for one, so its download fails.
    error_prefix: Option<&'static str>,
}

impl MessageBody for Sending {
    type Error = Box<dyn Error>;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        if let Err(error) = ready!(self.request.poll_login(cx)) {
            let Some(prefix) = self.error_prefix else {
                return Poll::Ready(Some(Err(error.into())));
            };
            self.body = BoxBody::new(format!("{prefix}{}\n\n", json!(error)));
            self.request.login = Login::NotRequired;
        }
        Pin::new(&mut self.body).poll_next(cx)
    }
}
