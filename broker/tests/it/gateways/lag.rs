//! Every view of a group's lag agrees, also where the lag is awkward.

use test_support::metrics_page::MetricsPage;
use test_support::polling::wait_until;

use super::*;

#[test]
#[ignore = "slow"]
fn every_view_shows_the_same_lag() {
    let mut it = Gateways::start(
        "gateways-lag",
        &["offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0"],
    );
    let (api, mut client) = (Http::of(&mut it.server), it.server.client());
    // Partition 0 has the offsets 4 to 10, partition 1 has 0 to 10, and partition 2 is empty.
    it.run("topic create t --partitions 3");
    for partition in ["0", "1"] {
        it.server.stdout_of(&["produce", "t", "-p", partition], &"x\n".repeat(10));
    }
    client.delete_records(1, "t", &[(0, 4)]).unwrap();
    // The committed offsets, the lag of the first two partitions, and the offsets that were deleted unread.
    for (group, committed, lags, deleted, trend) in [
        ("done", &[10, 10][..], [Some(0), Some(0)], 0, json!("caught_up")),
        ("behind", &[7, 2], [Some(3), Some(8)], 0, Value::Null),
        ("deleted", &[1, 10], [Some(9), Some(0)], 3, json!("records_lost")),
        ("uncommitted", &[10], [Some(0), None], 0, Value::Null),
        ("beyond", &[6, 99], [Some(4), None], 0, Value::Null),
    ] {
        let offsets = [("t".to_owned(), (0..).zip(committed.iter().copied()).collect())].into();
        client.retry(|client| client.commit(group, &offsets)).unwrap();
        let (known, exact) = (lags.iter().flatten().sum::<i64>(), lags.into_iter().sum::<Option<i64>>());
        let of_partitions = json!([lags[0], lags[1], null]);
        let reasons = if exact.is_some() { json!([]) } else { json!(["no_commit"]) };

        for command in [&["group", "describe", group, "--json"][..], &["top", "groups", "--json"]] {
            let outcome = it.server.run(command, b"");
            let document: Value = serde_json::from_str(&outcome.out).unwrap();
            assert_eq!(outcome.code, 0, "{command:?} {document}");
            assert_eq!(column(&document["omissions"], "reason"), reasons, "{command:?}");
            let row = &document["groups"][0];
            assert_eq!(
                json!([row["lag"], row["lag_at_least"], row["deleted"]]),
                json!([exact, known, deleted]),
                "{command:?}"
            );
            assert!(command[0] == "top" || column(&row["partitions"], "lag") == of_partitions, "{row}");
        }

        wait_until(TIMEOUT, "the list is current", || {
            api.get("/v1/groups").json()["items"][0]["id"] == group
        });
        let shown = api.get(&format!("/v1/group?id={group}")).json();
        assert_eq!(column(&shown["partitions"]["items"], "lag"), of_partitions);
        for shown in [&shown, &api.get("/v1/groups").json()["items"][0]] {
            let total = Some(known).filter(|known| *known > 0).or(exact);
            let figures = json!([shown["lag"], shown["is_lag_partial"], shown["deleted"], shown["trend"]]);
            assert_eq!(figures, json!([total, exact.is_none(), deleted, trend]), "{group}");
        }
        assert_eq!(column(&shown["omissions"], "reason"), reasons);

        let path =
            records_path(&it.server, "t").replace("topics/t/records", &format!("consumer-groups/{group}"));
        let (summary, each) =
            (it.rest.get(&format!("{path}/lag-summary")).json(), it.rest.get(&format!("{path}/lags")).json());
        // The REST proxy has no unknown lag, and counts the whole log instead.
        let [first, second] = lags.map(|it| it.unwrap_or(10));
        assert_eq!(column(&each["data"], "lag"), json!([first, second, 0]), "{group}");
        assert_eq!([&summary["total_lag"], &summary["max_lag"]], [first + second, first.max(second)]);
        let metrics = MetricsPage::parse(&it.server.metrics().1);
        for (partition, lag) in lags.into_iter().enumerate() {
            let series = format!("group_lag group={group} partition={partition}");
            assert_eq!(metrics.find(&series), lag.map(|it| it as f64), "{series}");
        }

        if deleted > 0 {
            let outcome = it.server.run(&["consume", "t", "-e", "-g", group], b"");
            fails(&outcome, 1, "incomplete: t [0]: 3 offsets from 1 were deleted unread");
        }
        client.retry(|client| client.delete_group(group)).unwrap();
    }
    a_loss_is_reported_once_also_if_no_record_is_left(&it);
}

fn a_loss_is_reported_once_also_if_no_record_is_left(it: &Gateways) {
    it.run("group reset-offsets late --topic t --to beginning --execute");
    it.run("topic delete-records t --all --yes");
    fails(
        &it.server.run(&["consume", "t", "-e", "-g", "late"], b""),
        1,
        "10 offsets from 0 were deleted unread",
    );
    assert_eq!(it.run("consume t -e -g late"), "");
}
