//! Partitions on cores: pins, `millstream partition` and the core balancer.

use std::fs;
use std::time::{Duration, Instant};

use protocol::records::compression::Codec;
use serde_json::Value;
use test_broker::commands::{self, fails};
use test_broker::server::Server;
use test_support::test_dir::TestDir;
use test_support::wire::{Wire, batch_of};

/// A configuration with one `[[core]]` table for each list of pins. The first list is on line 3.
fn settings(pins: &[&str]) -> String {
    let tables: String = pins.iter().map(|list| format!("[[core]]\npartitions = [{list}]\n")).collect();
    format!("listeners = 'PLAINTEXT://127.0.0.1:0'\n{tables}")
}

fn restart_with(broker: &mut Server, pins: &[&str]) {
    fs::write(broker.directory().join("broker.toml"), settings(pins)).unwrap();
    broker.start_again();
}

/// The core and the placement reason of each partition of a topic.
fn placements(broker: &Server, topic: &str) -> Vec<(i64, String)> {
    let listing: Value =
        serde_json::from_str(&broker.stdout_of(&["partition", "list", topic, "--json"], "")).unwrap();
    let placement = |it: &Value| (it["core"].as_i64().unwrap(), it["placement"].as_str().unwrap().to_owned());
    listing["partitions"].as_array().unwrap().iter().map(placement).collect()
}

fn on(core: i64, reason: &str) -> (i64, String) {
    (core, reason.to_owned())
}

#[test]
fn pins_apply_to_new_topics_and_partitions_and_are_described() {
    let pins = ["", "'orders-0', 'orders-1'", "'clicks-*'"];
    let mut broker = Server::with_config(&TestDir::new("pins"), &settings(&pins));
    assert!(broker.log().contains("clicks-*, orders-0, orders-1"), "{}", broker.log());
    for _ in 0..2 {
        broker.stdout_of(&["topic", "create", "orders", "clicks", "-p", "3"], "");
        broker.stdout_of(&["topic", "add-partitions", "clicks", "--num", "2"], "");
        assert_eq!(placements(&broker, "clicks"), vec![on(2, "pinned"); 5]);
        let orders = placements(&broker, "orders");
        assert_eq!((&orders[..2], &*orders[2].1), (&[on(1, "pinned"), on(1, "pinned")][..], "hash"));
        broker.stdout_of(&["produce", "clicks", "-p", "4"], "one\n");
        assert_eq!(broker.stdout_of(&["consume", "clicks", "-o", "beginning", "-e"], ""), "one\n");
        broker.stdout_of(&["topic", "delete", "orders", "clicks", "--yes"], "");
    }
    let described = broker.stdout_of(&["config", "get", "broker", "1", "core.1.partitions"], "");
    assert!(described.ends_with("core.1.partitions\torders-0,orders-1\tbroker, static\n"), "{described}");
    broker.assert_alive();
}

#[test]
fn config_check_rejects_a_partition_on_two_cores() {
    let directory = TestDir::new("pins-check");
    let file = directory.join("broker.toml");
    let check = |pins: &[&str]| {
        fs::write(&file, settings(pins)).unwrap();
        commands::offline(&["config", "check", "--offline"], &file)
    };
    assert_eq!(check(&["'a-0'", "'a-1', 'b-*'"]).code, 0);
    fails(&check(&["'a-0'", "'a-*'"]), 1, "broker.toml:5:14: cannot pin `a-*`: core 0 has `a-0`");
    fails(&check(&["'__consumer_offsets-0'"]), 1, "internal topics");
}

#[test]
#[ignore = "slow"]
fn acknowledged_records_survive_changes_of_pins() {
    let layouts: [&[&str]; 7] = [
        &["'orders-*'", "", ""],
        &["", "'orders-*'", ""],
        &["'orders-1'", "", "'orders-0'"],
        &["", "", ""],
        &["", "'orders-0'"],
        &["'orders-0'", "'orders-1'"],
        &["'orders-1'", "'orders-0'"],
    ];
    let mut broker = Server::with_config(&TestDir::new("pins-restart"), &settings(layouts[0]));
    broker.stdout_of(&["topic", "create", "orders", "-p", "2"], "");
    let mut expected = [Vec::new(), Vec::new()];
    for (round, pins) in layouts.iter().cycle().skip(1).take(9).enumerate() {
        for (partition, records) in expected.iter_mut().enumerate() {
            let new: Vec<_> = (0..20).map(|number| format!("{partition}/{round}/{number}\n")).collect();
            broker.stdout_of(&["produce", "orders", "-p", &partition.to_string()], &new.concat());
            records.extend(new);
        }
        // The log start offset is in the catalogue, where a stale entry would revive deleted records.
        let start = (round + 1).to_string();
        broker.stdout_of(&["topic", "delete-records", "orders:0", "--before-offset", &start, "--yes"], "");
        expected[0].remove(0);
        if round % 4 == 2 {
            assert!(broker.stop().success());
        } else {
            broker.kill();
        }
        if round % 4 == 3 {
            for command in [&["recover", "--data-dir"][..], &["log", "verify"], &["check-data-dir"]] {
                let outcome = commands::offline(command, &broker.data());
                assert_eq!(outcome.code, 0, "{command:?}: {outcome:?}");
            }
        }
        if round % 4 == 1 {
            // A run that ends before it has used a log or replayed the commit logs.
            restart_with(&mut broker, &["", "", "'orders-*'"]);
            broker.kill();
        }
        restart_with(&mut broker, pins);
        for (partition, records) in expected.iter().enumerate() {
            let consume = ["consume", "orders", "-p", &partition.to_string(), "-o", "beginning", "-e"];
            assert_eq!(broker.stdout_of(&consume, ""), records.concat(), "round {round}");
        }
    }
    assert_eq!(placements(&broker, "orders"), [on(2, "pinned"), on(0, "pinned")]);
}

#[test]
#[ignore = "slow"]
fn a_move_lasts_until_a_restart_and_prints_the_pin_that_keeps_it() {
    let mut broker = Server::with_config(&TestDir::new("partition-move"), &settings(&["'orders-0'", ""]));
    broker.stdout_of(&["topic", "create", "orders", "-p", "1"], "");
    broker.stdout_of(&["produce", "orders"], "before\n");
    let move_to =
        |broker: &Server, core| broker.stdout_of(&["partition", "move", "orders", "0", "--core", core], "");
    let printed = move_to(&broker, "1");
    assert!(printed.starts_with("orders-0 moved from core 0 to core 1 of broker 1"), "{printed}");
    assert!(printed.contains("until the broker restarts"), "{printed}");
    assert_eq!(placements(&broker, "orders"), [on(1, "moved")]);
    assert!(move_to(&broker, "1").starts_with("orders-0 is already on core 1"));
    assert_eq!(broker.stdout_of(&["partition", "list", "orders", "--core", "0"], "").lines().count(), 1);
    assert!(!move_to(&broker, "default").contains("restart"));
    assert_eq!(placements(&broker, "orders"), [on(0, "pinned")]);

    move_to(&broker, "1");
    broker.stdout_of(&["produce", "orders"], "after\n");
    broker.kill();
    broker.start_again();
    assert_eq!(placements(&broker, "orders"), [on(0, "pinned")]);
    broker.kill();
    let pin = printed.lines().last().unwrap().trim();
    fs::write(broker.directory().join("broker.toml"), format!("{}[[core]]\n{pin}\n", settings(&[""])))
        .unwrap();
    broker.start_again();
    assert_eq!(placements(&broker, "orders"), [on(1, "pinned")]);
    assert_eq!(broker.stdout_of(&["consume", "orders", "-o", "beginning", "-e"], ""), "before\nafter\n");

    let run = |words: &str| broker.run(&words.split(' ').collect::<Vec<_>>(), b"");
    fails(&run("partition move orders 0 --core 2"), 1, "core");
    fails(&run("partition move orders 1 --core 0"), 1, "has no partition 1");
    fails(&run("partition move orders 0 --core 0 --broker 7"), 1, "no running broker 7");
    fails(&run("partition move orders 0 --core first"), 2, "the number of a core");
}

#[test]
#[ignore = "slow"]
fn the_balancer_separates_two_hot_partitions_and_respects_a_pin() {
    // The low threshold lets a light load suffice.
    let balancing = "balance_cores = true\nbalance_cores_load_percent = 1\ndurability = 'written'\n";
    let settings = format!("{balancing}{}", settings(&["", "'pinned-0'", ""]));
    let broker = Server::with_config(&TestDir::new("core-balancer"), &settings);
    broker.stdout_of(&["topic", "create", "pinned", "hashed", "-p", "3"], "");
    let index = placements(&broker, "hashed").iter().position(|it| it.0 == 1).unwrap();

    let (mut wire, batch) = (Wire::connect(broker.address()), batch_of(Codec::None, &[7; 1000]));
    let (started, mut sent) = (Instant::now(), 0);
    let mut produce = |count| {
        for _ in 0..count {
            for (topic, partition) in [("pinned", 0), ("hashed", index as i32)] {
                let response = wire.produce(topic, partition, &batch);
                assert_eq!((response.error_code, response.base_offset), (0, sent), "{topic}");
            }
            sent += 1;
        }
    };
    while !broker.log().contains("balanced the load of two cores") {
        assert!(started.elapsed() < Duration::from_secs(120), "no move: {}", broker.log());
        produce(50);
    }
    produce(50);
    let (core, reason) = placements(&broker, "hashed").swap_remove(index);
    assert!(core != 1 && reason == "balanced", "{reason} on core {core}");
    assert_eq!(placements(&broker, "pinned")[0], on(1, "pinned"));
    let consume = ["consume", "hashed", "-p", &index.to_string(), "-e"];
    assert_eq!(broker.stdout_of(&consume, "").lines().count() as i64, sent);
}
