//! Builds the filter of a request from its query.

use actix_web::dev::Payload;
use actix_web::{FromRequest, HttpRequest, web};
use futures_util::future::LocalBoxFuture;
use ottla_inspect::records::{Criteria, Decoder, Filter, Formats};

use crate::{ApiError, Caller};

pub(super) struct QueryFilter(pub(super) Filter);

impl FromRequest for QueryFilter {
    type Error = actix_web::Error;
    type Future = LocalBoxFuture<'static, actix_web::Result<Self>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let parts = <(Caller, web::Query<Criteria>, web::Query<Formats>)>::extract(request);
        Box::pin(async move {
            let (caller, criteria, formats) = parts.await?;
            let decoder = Decoder::new(caller.registry()?, formats.0);
            let filter = caller.compute(move || Filter::new(criteria.0, decoder)).await?;
            Ok(Self(filter.map_err(ApiError::from)?))
        })
    }
}
