//! The extractor through which a handler acts with the rights of its caller.

use std::future::{Ready, ready};
use std::net::IpAddr;
use std::sync::Arc;

use actix_web::dev::Payload;
use actix_web::{FromRequest, HttpMessage, HttpRequest, web};
use ottla_client::{Admin, Client};
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::Principal;

use crate::error::{ApiError, ApiResult};
use crate::node::Identity;
use crate::state::{Options, State};

/// The authenticated sender of a request. A public route has none.
#[derive(Clone)]
pub struct Caller {
    pub(crate) state: Arc<State>,
    pub(crate) identity: Identity,
}

impl Caller {
    /// Who has logged in.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.identity.principal
    }

    /// The address of the peer.
    #[must_use]
    pub fn address(&self) -> IpAddr {
        self.identity.address
    }

    /// A client with the caller's rights and quotas, which other requests share. Must be called on
    /// the handler's thread.
    #[must_use]
    pub fn client(&self) -> Client {
        self.state.client(&self.identity)
    }

    /// The admin client of [`Self::client`].
    ///
    /// # Errors
    /// The server is stopping.
    pub async fn admin(&self) -> ApiResult<Admin> {
        Ok(self.client().admin().await?)
    }

    /// Whether the caller has a right. Does no I/O and logs nothing.
    #[must_use]
    pub fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.state.node.allows(&self.identity, operation, resource)
    }

    /// Checks a right, and logs a denial.
    ///
    /// # Errors
    /// The caller lacks it.
    pub fn require(&self, operation: Operation, resource: Resource<'_>) -> ApiResult<()> {
        if self.may(operation, resource) {
            return Ok(());
        }
        self.state.node.log_denial(&self.identity, operation, resource);
        let (principal, Resource { kind, name }) = (self.principal(), resource);
        Err(ApiError::new(40301, format!("{principal} lacks {operation} on {kind} {name}")))
    }

    /// The shared value of type `T`.
    ///
    /// # Errors
    /// The API was built without one.
    pub fn part<T: 'static>(&self) -> ApiResult<&T> {
        let found = self.state.parts.iter().find_map(|part| part.downcast_ref());
        found.ok_or_else(|| ApiError::not_found("this server does not offer that feature"))
    }

    /// Runs `work` on one of a bounded number of workers, within the budget for parsing.
    ///
    /// # Errors
    /// The work has panicked, or has waited too long for memory.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> ApiResult<T> {
        let turn = Arc::clone(&self.state.workers).acquire_owned().await;
        let result = web::block(move || {
            let _turn = turn;
            ottla_schema::budget::metered(work)
        });
        result.await?.map_err(|cause| ApiError::unavailable(cause.0))
    }

    /// The settings of the API.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.state.options
    }
}

impl FromRequest for Caller {
    type Error = ApiError;
    type Future = Ready<ApiResult<Self>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let caller = request.extensions().get::<Self>().cloned();
        ready(caller.ok_or_else(|| ApiError::internal("a public route has no caller")))
    }
}
