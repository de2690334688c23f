//! Counts what replication costs between brokers with many cores.

use super::*;

/// Each broker leads 24 partitions of the topic, and the first leads partition 0.
fn cluster(cores: [usize; 3], settings: &[&str]) -> Cluster {
    let cluster = Cluster::with_cores(cores, settings);
    cluster.create(TOPIC, &[&[1, 2, 3][..], &[2, 3, 1], &[3, 1, 2]].repeat(24), &[]);
    cluster
}

#[test]
#[ignore = "slow"]
fn a_topics_leaders_use_all_cores_although_the_brokers_divide_them() {
    let page = cluster([6, 3, 3], &[]).scrape(1);
    for core in 0..6 {
        let (led, followed) =
            (format!("led_partitions core={core}"), format!("followed_partitions core={core}"));
        page.assert_values(&[(&led, 4), (&followed, 8)]);
    }
}

#[test]
#[ignore = "slow"]
fn followers_keep_their_sessions_and_visit_only_the_cores_with_records() {
    let cluster = cluster([8, 7, 9], &["max.incremental.fetch.session.cache.slots=8"]);
    let before = cluster.scrape(1);
    (0..50).for_each(|_| cluster.produce(1, TOPIC, &batch(10, &[-1]), -1));
    let counted = cluster.scrape(1).since(&before);
    // Each record comes over a new connection, which costs one message besides the three allowed.
    counted.assert_within("core_hops_total", 0.0..=50.0 * 4.0);
    let fetches = counted.get("requests_total request=Fetch");
    counted.assert_within("request_bytes_total request=Fetch", 0.0..=fetches * 130.0);
}
