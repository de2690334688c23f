//! A handler whose type is erased, so that axum's services are compiled once instead of once for each route.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use futures_util::future::BoxFuture;

type ResponseFuture = BoxFuture<'static, Response>;

#[derive(Clone)]
pub(super) struct Endpoint(Arc<dyn Fn(Request) -> ResponseFuture + Send + Sync>);

impl Endpoint {
    pub(super) fn new<T>(handler: impl Handler<T, (), Future = ResponseFuture>) -> Self {
        Self::with_state(handler, ())
    }

    pub(super) fn with_state<T, S: Clone + Send + Sync + 'static>(
        handler: impl Handler<T, S, Future = ResponseFuture>,
        state: S,
    ) -> Self {
        Self(Arc::new(move |request| handler.clone().call(request, state.clone())))
    }
}

impl Handler<(), ()> for Endpoint {
    type Future = ResponseFuture;

    fn call(self, request: Request, (): ()) -> ResponseFuture {
        self.0(request)
    }
}
