//! Producing. `v2` and `v3` parse records, `encoding` turns their keys and values into bytes, and a `writer`
//! sends them. A v3 request may be an endless `stream`.

use axum::Router;
use axum::routing::post;

use super::endpoint::Endpoint;

mod encoding;
mod json_text;
mod pipe;
mod reporter;
mod stream;
mod v2;
mod v3;
mod writer;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/topics/{topic}", post(Endpoint::new(v2::produce)))
        .route("/topics/{topic}/partitions/{partition}", post(Endpoint::new(v2::produce)))
        .route("/v3/clusters/{cluster}/topics/{topic}/records", post(Endpoint::new(v3::produce)))
        .route("/v3/clusters/{cluster}/topics/{topic}/records:batch", post(Endpoint::new(v3::produce_batch)))
}
