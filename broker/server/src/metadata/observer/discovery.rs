//! Finds a controller that responds while the leader is unknown or silent.

use std::pin::pin;
use std::time::Duration;

use client::peer::{Peer, PeerError};
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use protocol::messages::{FetchRequest, FetchResponse};
use reactor::timeout::with_timeout;

use super::FETCH_TIMEOUT;

/// How long one controller may take before the others are tried too.
const HEAD_START: Duration = Duration::from_millis(200);

/// The response, and the connection that it arrived on.
pub(super) type Fetched = (Peer, Result<FetchResponse, PeerError>);

/// Fetches from `first`, and also from `others` if it is slow. Waiting for unreachable controllers one at a
/// time could outlast this broker's session on the new leader. Only an error of `first` ends the attempt;
/// each of the others is first in a later attempt, and its error is reported then.
pub(super) async fn fetch_from_any(
    request: &FetchRequest,
    first: Peer,
    others: impl Future<Output = Vec<Peer>>,
) -> Fetched {
    let mut first = pin!(fetch_from(request, first));
    let others = match select(&mut first, pin!(others)).await {
        Either::Left((fetched, _)) => return fetched,
        Either::Right((others, _)) => others,
    };
    if let Some(fetched) = with_timeout(HEAD_START, &mut first).await {
        return fetched;
    }
    let others: FuturesUnordered<_> = others.into_iter().map(|peer| fetch_from(request, peer)).collect();
    let mut responses = others.filter(|(_, response)| std::future::ready(response.is_ok()));
    match select(first, responses.next()).await {
        Either::Left((fetched, _)) | Either::Right((Some(fetched), _)) => fetched,
        Either::Right((None, first)) => first.await,
    }
}

async fn fetch_from(request: &FetchRequest, mut peer: Peer) -> Fetched {
    let response = peer.send(request, FETCH_TIMEOUT).await;
    (peer, response)
}
