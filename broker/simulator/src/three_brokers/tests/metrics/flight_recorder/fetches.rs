//! A fetch counts from when it could have responded.

use super::*;

const LONG_WAIT_MS: i32 = 5000;

impl Recorded {
    /// One partition with one record, and without followers, whose fetches would be recorded too.
    fn on_core(core: i32) -> Self {
        let run = Self(Cluster::new(&[]));
        run.0.0.world.end_outliers();
        run.0.create(TOPIC, &[&[1]], &[]);
        run.append();
        let moved: MovePartitionToCoreResponse = run.0.0.call(0, 0, request((TOPIC, 0), core));
        assert_eq!(moved.core, core);
        run
    }

    fn append(&self) {
        self.produce(produce_request((TOPIC, 0), batch(100, &[-1]).into()), (1, 1));
        self.0.0.world.run_for(DELAY / 3);
    }

    /// Sends the request after `delay`, on enough connections to reach both cores.
    fn consume(&self, request: &FetchRequest, delay: Duration) {
        for _ in 0..6 {
            let (address, request) = (self.node(1).address, request.clone());
            self.0.0.clients.spawn(async move {
                let mut client = Client::connect(address, "consumer").await.unwrap();
                host().sleep(delay).await;
                client.send(12, &request).await.unwrap();
                client.receive::<FetchResponse>(10 * DELAY).await.unwrap();
            });
        }
        self.0.0.world.run_for(DELAY / 3);
    }

    fn pause_core_1(&self, time: Duration) {
        self.node(1).set_stuck(1, true);
        self.0.0.world.run_for(time);
        self.node(1).set_stuck(1, false);
    }
}

#[track_caller]
fn check_trip(slowest: &[DescribedSlowRequest], owner: i32) {
    let it = slowest.first().expect("a slow fetch");
    check(it, "other_core", &format!("core {owner}"));
    assert_eq!(
        (it.topic.as_deref(), it.partition, it.partition_core, it.core),
        (Some(TOPIC), 0, owner, 1 - owner)
    );
    assert_near(it.duration_us as f64, DELAY_US);
}

#[test]
#[ignore = "slow"]
fn a_late_delivery_counts_from_the_record_that_reached_the_minimum() {
    let (run, mut offset) = (Recorded::on_core(0), 1);
    for earlier in [0, 2] {
        let min_bytes = earlier * batch(100, &[-1]).len() as i32 + 1;
        let fetch = FetchRequest { min_bytes, ..fetch_request((TOPIC, 0), offset, LONG_WAIT_MS) };
        let slowest = run.slowest(ApiKey::Fetch, || {
            run.consume(&fetch, Duration::ZERO);
            (0..earlier).for_each(|_| run.append());
            // The last record becomes readable during the pause.
            run.node(1).sync_delay.set(DELAY * 2 / 3);
            run.append();
            run.node(1).sync_delay.set(Duration::ZERO);
            run.pause_core_1(DELAY * 4 / 3);
        });
        check_trip(&slowest, 0);
        assert!(slowest.iter().all(|it| it.core == 1 || it.duration_us < 10_000), "{slowest:#?}");
        offset += i64::from(earlier) + 1;
    }
}

#[test]
#[ignore = "slow"]
fn a_fetch_names_the_core_that_it_waited_for() {
    let run = Recorded::on_core(1);
    // The second fetch finds no record, and goes on to wait.
    for offset in [0, 1] {
        let slowest = run.slowest(ApiKey::Fetch, || {
            run.consume(&fetch_request((TOPIC, 0), offset, LONG_WAIT_MS), DELAY * 2 / 3);
            run.pause_core_1(DELAY * 4 / 3);
        });
        check_trip(&slowest, 1);
    }
}

#[test]
#[ignore = "slow"]
fn a_fetch_below_its_minimum_counts_from_its_deadline() {
    let run = Recorded::on_core(0);
    let fetch = FetchRequest { min_bytes: 10_000, ..fetch_request((TOPIC, 0), 1, DELAY.as_millis() as i32) };
    let slowest = run.slowest(ApiKey::Fetch, || {
        run.consume(&fetch, Duration::ZERO);
        run.append();
        run.pause_core_1(DELAY * 4 / 3);
    });
    // No event explains the pause.
    check(slowest.first().expect("a slow fetch"), "handler", "unknown: handling it took");
    assert_near(slowest[0].duration_us as f64, DELAY_US);
    assert!(slowest.iter().all(|it| it.core == 1 || it.duration_us < 10_000), "{slowest:#?}");
}
