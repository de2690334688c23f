use protocol::records::compression::compress;

use super::*;

const INTERVAL_MS: u64 = 1000;

/// One client and a manual clock.
struct Here {
    telemetry: Telemetry,
    client: Client,
    peer: SocketAddr,
    now_ms: u64,
}

impl Here {
    fn new() -> Self {
        let mut here = Self {
            telemetry: Telemetry::default(),
            client: Client { instance_id: Uuid([7; 16]), id: "c".to_owned(), ..Client::default() },
            peer: "10.0.0.1:5000".parse().unwrap(),
            now_ms: 5,
        };
        here.subscribe("*");
        here
    }

    fn subscribe(&mut self, metrics: &str) {
        let interval = INTERVAL_MS.to_string();
        let set = [("metrics", metrics), ("interval.ms", &interval)].into_iter().collect();
        self.telemetry.subscribe(vec![Subscription::of(&set).unwrap()]);
    }

    fn ask(&mut self) -> Result<i32, ErrorCode> {
        let asked = self.telemetry.ask(&self.client, self.peer, self.now_ms);
        asked.map(|wanted| wanted.subscription_id)
    }

    fn push(&mut self, subscription_id: i32) -> ErrorCode {
        self.push_as(PushTelemetryRequest { subscription_id, ..gauge("a", 1.0) })
    }

    fn push_as(&mut self, push: PushTelemetryRequest) -> ErrorCode {
        let push = PushTelemetryRequest { client_instance_id: self.client.instance_id, ..push };
        match self.telemetry.admit(&self.client, self.peer, &push, 1 << 20, self.now_ms) {
            Ok(()) => self.telemetry.take_in(self.client.instance_id, read(&push, "c", 1 << 20)),
            Err(refused) => refused,
        }
    }

    fn names(&self) -> Vec<String> {
        let pushed = self.telemetry.measure().pushed;
        pushed.iter().flat_map(|series| series.iter()).map(|series| series.name.to_string()).collect()
    }
}

/// A push of one gauge.
fn gauge(name: &str, value: f64) -> PushTelemetryRequest {
    PushTelemetryRequest { metrics: otlp::tests::gauge(name, value).into(), ..Default::default() }
}

#[test]
fn clients_push_when_their_time_has_come() {
    let here = &mut Here::new();
    let id = here.ask().unwrap();
    assert_eq!(here.ask(), Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED));
    here.now_ms += INTERVAL_MS / 2;
    assert_eq!(here.push(id), ErrorCode::NONE, "the first push may come early");
    here.now_ms += INTERVAL_MS - 1;
    assert_eq!(here.push(id), ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    here.now_ms += 1;
    assert_eq!(here.push(id), ErrorCode::NONE);
    assert_eq!(here.names(), ["a"]);
}

#[test]
fn who_pushes_what_is_not_wanted_any_more_asks_again_at_once() {
    let here = &mut Here::new();
    let id = here.ask().unwrap();
    assert_eq!(here.push(id), ErrorCode::NONE);
    here.subscribe("b.");
    assert_eq!(here.push(id), ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
    let other = here.ask().unwrap();
    assert_ne!(other, id);
    assert_eq!(here.push(other), ErrorCode::NONE);
    here.now_ms += INTERVAL_MS;
    let packed = PushTelemetryRequest { subscription_id: other, compression_type: 9, ..gauge("a", 1.0) };
    assert_eq!(here.push_as(packed), ErrorCode::UNSUPPORTED_COMPRESSION_TYPE);
    assert_eq!(here.ask(), Ok(other));
}

#[test]
fn a_last_word_may_come_at_any_time_and_is_the_last() {
    let here = &mut Here::new();
    let subscription_id = here.ask().unwrap();
    assert_eq!(here.push(subscription_id), ErrorCode::NONE);
    let last = PushTelemetryRequest { subscription_id, terminating: true, ..gauge("last", 1.0) };
    assert_eq!(here.push_as(last.clone()), ErrorCode::NONE);
    assert_eq!(here.push_as(last), ErrorCode::INVALID_REQUEST);
    assert_eq!(here.names(), ["last"]);
    // After a disconnect the client starts a new session.
    here.telemetry.left(here.client.instance_id, here.peer, here.now_ms);
    assert_eq!(here.push(subscription_id), ErrorCode::NONE);
}

#[test]
fn what_cannot_be_read_is_refused_and_leaves_what_there_was() {
    let here = &mut Here::new();
    let subscription_id = here.ask().unwrap();
    assert_eq!(here.push(subscription_id), ErrorCode::NONE);
    let bomb = |bytes| {
        let mut packed = Vec::new();
        compress(Codec::Zstd, None, &vec![0; bytes], &mut packed);
        packed
    };
    for (codec, metrics, expected) in [
        (Codec::None, vec![0; (1 << 20) + 1], ErrorCode::TELEMETRY_TOO_LARGE),
        (Codec::Zstd, bomb(UNPACKED_BYTES_MAX + 1), ErrorCode::TELEMETRY_TOO_LARGE),
        (Codec::Zstd, bomb(1000), ErrorCode::INVALID_RECORD),
        (Codec::Gzip, b"no gzip".to_vec(), ErrorCode::INVALID_RECORD),
        (Codec::None, b"no metrics".to_vec(), ErrorCode::INVALID_RECORD),
    ] {
        here.now_ms += INTERVAL_MS;
        let push = PushTelemetryRequest {
            subscription_id,
            compression_type: codec as i8,
            metrics: metrics.into(),
            ..Default::default()
        };
        assert_eq!(here.push_as(push), expected);
    }
    assert_eq!(here.names(), ["a"]);
}

#[test]
fn clients_that_are_gone_are_forgotten() {
    let here = &mut Here::new();
    let id = here.ask().unwrap();
    here.push(id);
    let elsewhere = "10.0.0.1:5001".parse().unwrap();
    here.telemetry.left(here.client.instance_id, elsewhere, here.now_ms);
    here.now_ms += REMEMBERED_MS - 1;
    here.telemetry.forget_silent(here.now_ms);
    assert_eq!(here.names(), ["a"], "only an older connection has closed");
    here.push(id);
    here.telemetry.left(here.client.instance_id, here.peer, here.now_ms);
    here.now_ms += REMEMBERED_MS - 1;
    here.telemetry.forget_silent(here.now_ms);
    assert_eq!(here.names(), ["a"], "the last push can still be scraped");
    here.now_ms += 1;
    here.telemetry.forget_silent(here.now_ms);
    assert_eq!(here.telemetry.measure().instances, 0);
}

#[test]
fn clients_and_what_they_take_are_limited() {
    let here = &mut Here::new();
    for at in 0..INSTANCES_MAX as u64 + 5 {
        here.client.instance_id = Uuid::from_u64_pair(1, at);
        here.now_ms += 1;
        here.ask().unwrap();
    }
    assert_eq!(here.telemetry.measure().instances, INSTANCES_MAX);
    let many = |count| {
        let one = Series { name: "a".into(), labels: "l".repeat(1 << 20).into(), value: 1.0 };
        Ok(Pushed { series: vec![one; count], left_out: 3 })
    };
    let [one, other] = [20, 21].map(|at| Uuid::from_u64_pair(1, at));
    here.telemetry.take_in(one, many(20));
    here.telemetry.take_in(other, many(20));
    let measured = here.telemetry.measure();
    assert_eq!((measured.pushed.len(), measured.left_out), (1, 26));
    here.telemetry.take_in(one, many(1));
    here.telemetry.take_in(other, many(20));
    assert_eq!(here.telemetry.measure().pushed.len(), 2);
}
