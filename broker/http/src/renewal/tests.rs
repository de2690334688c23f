use std::sync::mpsc;

use client::settings::ClientSettings;
use futures_util::FutureExt;
use futures_util::future::join_all;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const DAY_S: u32 = 24 * 60 * 60;

fn user(name: &str, expires: Instant) -> User {
    let mut user = User::new(Some(name.to_owned()), ClientSettings::default());
    user.expires = Some(expires);
    user
}

/// Sends a request each second for a day, with five-minute tokens. `provider` gets the second, and returns
/// the name in the new token. Returns the number of attempts, and each second at which the status changed.
fn run_day(provider: impl Fn(u32) -> Result<&'static str, ApiError>) -> (u32, Vec<(u32, u16)>) {
    let start = Instant::now();
    let mut state = State::new(Arc::new(user("alice", start + 300 * SECOND)), start);
    let (mut attempts, mut statuses) = (0, Vec::new());
    for second in 0..DAY_S {
        let now = start + second * SECOND;
        if state.is_due(now) {
            attempts += 1;
            state.finish_attempt(provider(second).map(|name| user(name, now + 300 * SECOND)), now);
            assert!(!state.is_due(now));
        }
        statuses.push((second, state.valid_user(now).map_or_else(|it| it.status.as_u16(), |_| 200)));
    }
    statuses.dedup_by_key(|(_, status)| *status);
    (attempts, statuses)
}

#[test]
fn short_tokens_last_a_day() {
    assert_eq!(run_day(|_| Ok("alice")), (359, vec![(0, 200)]));
}

#[test]
fn a_refusal_or_another_name_ends_the_session() {
    for result in
        [Err(ApiError::unauthenticated("")), Err(ApiError::forbidden("not_admitted", "")), Ok("bob")]
    {
        assert_eq!(run_day(|_| result.clone()), (1, vec![(0, 200), (240, 401)]));
    }
}

#[test]
fn an_outage_neither_extends_access_nor_ends_the_session() {
    let (_, statuses) =
        run_day(|second| if second < 900 { Err(ApiError::unavailable("")) } else { Ok("alice") });
    assert_eq!(statuses, [(0, 200), (300, 503), (900, 200)]);
}

fn expiring_in(left: Duration) -> Arc<Renewal> {
    let now = Instant::now();
    Arc::new(Renewal::new(Arc::new(user("alice", now + left)), "first".to_owned(), now))
}

/// Starts an attempt and cancels its request. The provider responds when the result is dropped.
fn start_attempt(renewal: &Arc<Renewal>, workers: &Workers) -> mpsc::Sender<()> {
    let (respond, response) = mpsc::channel();
    let request = renewal.valid_user(workers, move |token| {
        response.recv().unwrap_err();
        "second".clone_into(token);
        Ok(user("alice", Instant::now() + DAY_S * SECOND))
    });
    assert!(request.now_or_never().is_none());
    respond
}

fn reuse(_: &mut String) -> Result<User, ApiError> {
    Err(ApiError::unauthenticated("a second attempt"))
}

#[tokio::test]
async fn requests_share_one_attempt_even_if_its_own_request_is_cancelled() {
    let (renewal, workers) = (expiring_in(Duration::ZERO), Workers::for_applications(4));
    let provider = start_attempt(&renewal, &workers);
    let mut requests = join_all((0..8).map(|_| renewal.valid_user(&workers, reuse)));
    assert!((&mut requests).now_or_never().is_none());
    drop(provider);
    assert!(requests.await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn a_slow_attempt_delays_revocation_but_no_request_with_a_valid_token() {
    let (renewal, workers) = (expiring_in(DAY_S * SECOND), Workers::for_applications(4));
    renewal.token_rejected(Instant::now());
    let provider = start_attempt(&renewal, &workers);
    assert!(renewal.valid_user(&workers, reuse).now_or_never().unwrap().is_ok());
    assert!(renewal.stop().now_or_never().is_none());
    drop(provider);
    assert_eq!(renewal.stop().await.unwrap(), "second");
}
