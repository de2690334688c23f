//! A follower returns to a partition that takes records all the time.

use super::overlap::cluster;
use super::*;

fn isr_size(run: &Run) -> usize {
    run.metadata().first_partition(TOPIC).unwrap().isr.len()
}

#[test]
#[ignore = "slow"]
fn writes_continue_while_a_restarted_follower_catches_up() {
    let mut run = cluster(1, 1, &["replica.fetch.max.bytes=1000"]);
    assert!(run.nodes[2].stop(TIMEOUT));
    (0..100).for_each(|_| assert_eq!(run.produce(1000, -1), ErrorCode::NONE));
    run.nodes[2].sync_delay.set(Duration::from_millis(200));
    run.wait_for_all();
    run.world.run_for(Duration::from_secs(2));
    assert_eq!(run.produce(10, -1), ErrorCode::NONE);
    assert_eq!(isr_size(&run), 2, "the write has waited for the follower");
    run.wait_for_full_isr();
}

#[test]
fn a_follower_that_is_always_one_fetch_behind_joins_the_isr() {
    let mut run = cluster(1, 1, &[]);
    assert!(run.nodes[2].stop(TIMEOUT));
    run.nodes[2].sync_delay.set(Duration::from_secs(1));
    run.start(2);
    let has_joined = (0..600).any(|_| {
        assert_eq!(run.produce(10, 1), ErrorCode::NONE);
        run.world.run_for(Duration::from_millis(200));
        isr_size(&run) == 3
    });
    assert!(has_joined);
}
