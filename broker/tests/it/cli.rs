//! The command line against real brokers: every command behaves as its help describes and exits with the
//! documented code.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};

use serde_json::Value;
use test_broker::commands::{fails, offline, run};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::test_dir::TestDir;

#[test]
fn topics_are_created_described_and_deleted() {
    let broker = Server::start("topics", &["--shards", "2"]);
    let create = ["topic", "create", "orders", "--partitions", "3", "--config", "retention.ms=86400000"];
    assert_eq!(broker.stdout_of(&create, ""), "orders created: 3 partitions, 1 replica\n");
    fails(&broker.run(&create, b""), 1, "cannot create topic orders: TOPIC_ALREADY_EXISTS");
    let create = ["topic", "create", "orders", "--if-not-exists"];
    assert_eq!(broker.stdout_of(&create, ""), "orders exists\n");
    broker.stdout_of(&["topic", "create", "planned", "--dry-run"], "");
    fails(&broker.run(&["topic", "create", "x", "--config", "no.such=1"], b""), 1, "INVALID_CONFIG");
    fails(&broker.run(&["topic", "create", "two words"], b""), 1, "INVALID_TOPIC_EXCEPTION");
    assert_eq!(broker.stdout_of(&["topic", "list"], ""), "TOPIC\tPARTITIONS\tREPLICAS\norders\t3\t1\n");

    let listing: Value = serde_json::from_str(&broker.stdout_of(&["topic", "list", "--json"], "")).unwrap();
    assert_eq!((&listing["version"], &listing["topics"][0]["name"]), (&1.into(), &"orders".into()));
    broker.stdout_of(&["produce", "orders", "-p", "1"], "a\nb\n");
    let described = broker.stdout_of(&["topic", "describe", "orders", "--json"], "");
    let topic = &serde_json::from_str::<Value>(&described).unwrap()["topics"][0];
    assert_eq!(topic["id"], listing["topics"][0]["id"]);
    let ends: Vec<_> =
        topic["partitions"].as_array().unwrap().iter().map(|partition| &partition["end"]).collect();
    assert_eq!(ends, [0, 2, 0]);
    let retention =
        topic["configs"].as_array().unwrap().iter().find(|config| config["name"] == "retention.ms");
    assert_eq!(
        retention.map(|config| (&config["value"], &config["source"])),
        Some((&"86400000".into(), &"topic".into()))
    );
    let shown = broker.stdout_of(&["topic", "describe", "orders"], "");
    assert!(shown.contains("retention.ms\t86400000\ttopic\n") && shown.contains("\n1\t"), "{shown}");

    fails(&broker.run(&["topic", "delete", "orders"], b""), 2, "add --yes");
    assert_eq!(broker.stdout_of(&["topic", "delete", "orders", "--yes"], ""), "orders deleted\n");
    assert_eq!(
        broker.stdout_of(&["topic", "delete", "orders", "--yes", "--if-exists"], ""),
        "orders does not exist\n"
    );
    let several = broker.run(&["topic", "delete", "--yes", "one", "other"], b"");
    fails(&several, 1, "there is no topic one\n");
    fails(&several, 1, "there is no topic other\n");
    fails(&broker.run(&["topic", "describe", "orders"], b""), 1, "there is no topic orders\n  next: ");
    fails(&broker.run(&["consume", "orders", "-e"], b""), 1, "there is no topic orders");
}

#[test]
fn cores_are_listed_with_their_cpu_usage() {
    let broker = Server::start("cores", &["--shards", "2"]);
    let pid = broker.pid().to_string();
    let shown = run(&["cores", "--pid", &pid], b"").out;
    let lines: Vec<_> = shown.lines().map(|line| line.split('\t').collect::<Vec<_>>()).collect();
    assert_eq!((lines.len(), &lines[0][..3]), (3, &["CORE", "CPU", "MAY USE"][..]), "{shown}");
    let listing: Value = serde_json::from_str(&run(&["cores", "--json", "--pid", &pid], b"").out).unwrap();
    let cores = listing["cores"].as_array().unwrap();
    assert_eq!(cores.iter().map(|core| &core["core"]).collect::<Vec<_>>(), [0, 1]);
    assert!(cores.iter().all(|core| (0.0..=100.0).contains(&core["busy_percent"].as_f64().unwrap())));
    fails(&run(&["cores", "--pid", &std::process::id().to_string()], b""), 1, "is not a Millstream broker");
}

#[test]
fn a_single_broker_cluster_is_healthy_and_has_nothing_to_move() {
    let broker = Server::start("cluster", &["--shards", "2"]);
    broker.stdout_of(&["topic", "create", "orders", "--partitions", "3"], "");
    let shown = broker.stdout_of(&["cluster", "status"], "");
    let row = format!("1\t{}\t-\tup\t3\t3\t", broker.bootstrap());
    assert!(shown.contains(&row) && shown.contains("1\tleader\t0\t"), "{shown}");
    assert!(shown.ends_with("\nNothing is wrong.\n"), "{shown}");
    let listing: Value =
        serde_json::from_str(&broker.stdout_of(&["cluster", "status", "--json"], "")).unwrap();
    let empty = Value::Array(Vec::new());
    assert_eq!((&listing["wrong"], &listing["partitions"], &listing["moving"]), (&empty, &empty, &empty));
    assert_eq!((&listing["brokers"][0]["leads"], &listing["controllers"]["leader"]), (&3.into(), &1.into()));

    assert_eq!(broker.stdout_of(&["cluster", "balance"], ""), "The cluster is balanced: nothing to move.\n");
    let there = broker.stdout_of(&["cluster", "move", "orders:0,2", "--to", "1"], "");
    assert_eq!(there, "The partitions are already on these brokers.\n");
    assert_eq!(broker.stdout_of(&["cluster", "balance", "--json"], ""), "{\"version\":1,\"moves\":[]}\n");
    assert_eq!(broker.stdout_of(&["cluster", "move", "--cancel"], ""), "No reassignments are in progress.\n");
    for (arguments, code, why) in [
        (&["cluster", "move", "orders", "--to", "2"][..], 1, "there is no broker 2"),
        (&["cluster", "move", "orders:7", "--to", "1"], 1, "topic orders has no partition 7"),
        (&["cluster", "move", "payments", "--to", "1"], 1, "there is no topic payments"),
        (&["cluster", "move", "orders", "--to", "1,1", "--replicas", "2"], 1, "needs 2 brokers"),
        (&["cluster", "balance", "--without", "1"], 1, "needs 1 broker"),
        (&["cluster", "balance", "--without", "2"], 1, "there is no broker 2"),
        (&["cluster", "move", "orders", "--to", "1", "--json", "--yes"], 2, "cannot be used with"),
        (&["cluster", "move", "orders"], 2, "--to"),
        (&["cluster", "move", "orders:x", "--to", "1"], 2, "such as orders:0,3"),
    ] {
        fails(&broker.run(arguments, b""), code, why);
    }
}

#[test]
#[ignore = "slow"]
fn dynamic_configs_are_shown_and_changed() {
    let broker = Server::start("settings", &["--shards", "2"]);
    broker.stdout_of(&["topic", "create", "orders"], "");
    let get = ["config", "get", "topic", "orders"];
    let at_first = broker.stdout_of(&get, "");
    assert_eq!(at_first, "CONFIG\tVALUE\tSET BY\nmin.insync.replicas\t1\tcluster, dynamic\n");
    let set = ["config", "set", "topic", "orders", "retention.ms=86400000", "cleanup.policy+=compact"];
    let could = broker.stdout_of(&[&set[..], &["--dry-run"]].concat(), "");
    assert!(could.starts_with("topic orders could be changed: retention.ms=86400000\n"), "{could}");
    assert_eq!(broker.stdout_of(&get, ""), at_first);
    let done = "topic orders changed: retention.ms=86400000\ntopic orders changed: cleanup.policy+=compact\n";
    assert_eq!(broker.stdout_of(&set, ""), done);
    let shown = broker.stdout_of(&["config", "get", "topic", "orders", "cleanup.policy", "segment.ms"], "");
    assert_eq!(
        shown,
        "CONFIG\tVALUE\tSET BY\ncleanup.policy\tdelete,compact\ttopic\nsegment.ms\t604800000\tdefault\n"
    );
    let unset =
        broker.stdout_of(&["config", "unset", "topic", "orders", "retention.ms", "cleanup.policy"], "");
    assert!(unset.starts_with("topic orders changed: retention.ms back to its default\n"), "{unset}");
    assert_eq!(broker.stdout_of(&get, ""), at_first);

    broker.stdout_of(&["config", "set", "group", "g", "consumer.session.timeout.ms=50000"], "");
    let listing = broker.stdout_of(&["config", "get", "group", "g", "--json"], "");
    let listing: Value = serde_json::from_str(&listing).unwrap();
    assert_eq!(
        listing["settings"],
        serde_json::json!([
            {"name": "consumer.session.timeout.ms", "value": "50000", "source": "group", "sensitive": false},
            {"name": "streams.initial.rebalance.delay.ms", "value": "0", "source": "broker, static", "sensitive": false},
        ])
    );
    broker.stdout_of(&["config", "set", "broker", "all", "message.max.bytes=2000000"], "");
    let all = broker.stdout_of(&["config", "get", "broker", "all"], "");
    assert!(all.contains("message.max.bytes\t2000000\tcluster, dynamic\n"), "{all}");
    let one = broker.stdout_of(&["config", "get", "broker", "1", "message.max.bytes"], "");
    assert!(one.ends_with("message.max.bytes\t2000000\tcluster, dynamic\n"), "{one}");

    fails(
        &broker.run(&["config", "set", "topic", "orders", "retention.ms=x"], b""),
        1,
        "Not a number of type LONG",
    );
    fails(&broker.run(&["config", "set", "topic", "orders", "no.such=1"], b""), 1, "INVALID_CONFIG");
    // These would hang if they retried until their timeout.
    let set_other = ["config", "set", "topic", "other", "retention.ms=1", "--timeout=3600"];
    fails(&broker.run(&set_other, b""), 1, "there is no topic other");
    fails(
        &broker.run(&["config", "get", "topic", "other", "--timeout=3600"], b""),
        1,
        "there is no topic other",
    );
    fails(
        &broker.run(&["config", "get", "topic", "orders", "no.such"], b""),
        1,
        "topic orders has no setting no.such",
    );
    fails(
        &broker.run(&["config", "set", "broker", "1", "num.partitions=2"], b""),
        1,
        "while the broker runs",
    );
    for split in [&["ssl.key.password:geheim"][..], &["ssl.key.password=", "geheim"]] {
        let done = broker.run(&[&["config", "set", "broker", "1"], split].concat(), b"");
        assert!(done.code == 2 && !done.err.contains("geheim"), "{done:?}");
    }
    fails(&broker.run(&["config", "get", "broker", "orders"], b""), 2, "is not a broker ID");
    fails(&broker.run(&["config", "set", "topic", "orders", "retention.ms"], b""), 2, "KEY=VALUE");
}

#[test]
fn records_round_trip() {
    let broker = Server::start("records", &["--shards", "2"]);
    broker.stdout_of(&["topic", "create", "orders"], "");
    let produce = ["produce", "orders", "-K", ":", "--allow-keyless", "-Z", "-H", "from=test", "-H", "mark"];
    broker.stdout_of(&produce, "alice:1\nbob:2:3\nno key\n\n");
    // A blank line is a record only where no keys are parsed.
    broker.stdout_of(&["produce", "orders", "-Z", "-H", "from=test", "-H", "mark"], "\n");
    broker.stdout_of(&produce, "alice:\n");
    let format = "%t/%p/%o %k(%K)=%s(%S) %h\\n";
    assert_eq!(
        broker.stdout_of(&["consume", "orders", "-e", "-f", format], ""),
        "orders/0/0 alice(5)=1(1) from=test,mark=NULL\n\
         orders/0/1 bob(3)=2:3(3) from=test,mark=NULL\n\
         orders/0/2 (-1)=no key(6) from=test,mark=NULL\n\
         orders/0/3 (-1)=(-1) from=test,mark=NULL\n\
         orders/0/4 alice(5)=(-1) from=test,mark=NULL\n"
    );
    assert_eq!(
        broker.stdout_of(&["consume", "orders", "-e", "-K", "|", "-Z"], "").lines().nth(4),
        Some("alice|NULL")
    );
    assert_eq!(broker.stdout_of(&["consume", "orders", "-c", "2"], ""), "1\n2:3\n");
    assert_eq!(broker.stdout_of(&["consume", "orders", "-e", "-o", "-4", "-c", "1"], ""), "2:3\n");
    assert_eq!(broker.stdout_of(&["consume", "orders", "-e", "-o", "2", "-c", "1"], ""), "no key\n");
    assert_eq!(broker.stdout_of(&["consume", "orders", "-e", "-o", "end"], ""), "");
    assert_eq!(broker.stdout_of(&["consume", "orders", "-e", "-o", "s@0"], "").lines().count(), 5);
    assert_eq!(broker.stdout_of(&["consume", "orders", "-o", "e@1"], ""), "");
    let beyond = broker.run(&["consume", "orders", "-e", "-o", "99"], b"");
    fails(&beyond, 0, "offset 99 is beyond the end; starting at 5");

    let copied = broker.stdout_of(&["consume", "orders", "-e", "-J"], "");
    broker.stdout_of(&["produce", "copy", "--json"], &copied);
    let again = broker.stdout_of(&["consume", "copy", "-e", "-J"], "");
    assert_eq!(again.replace("\"topic\":\"copy\"", "\"topic\":\"orders\""), copied);
    let wild = r#"{"key":{"base64":"/wA="},"payload":"p","ts":1234}"#;
    broker.stdout_of(&["produce", "wild", "--json", "--allow-old-timestamps"], wild);
    let back: Value = serde_json::from_str(&broker.stdout_of(&["consume", "wild", "-e", "-J"], "")).unwrap();
    assert_eq!((&back["key"]["base64"], &back["ts"]), (&"/wA=".into(), &1234.into()));

    fails(
        &broker.run(&["produce", "orders", "--json"], b"{\"payload\":null}\n{\"a\":1}\n"),
        1,
        "standard input, line 2: unknown field `a`",
    );
    fails(&broker.run(&["produce", "orders", "-p", "7"], b"x\n"), 1, "topic orders has partition 0, not 7");
    fails(&broker.run(&["consume", "orders", "-p", "7"], b""), 1, "topic orders has no partition 7");
}

#[test]
#[ignore = "slow"]
fn many_records_survive_every_codec_and_a_stop() {
    let broker = Server::start("many", &["--shards", "2"]);
    let mut lines: Vec<String> = (0..5000).map(|number| format!("record number {number}")).collect();
    broker.stdout_of(&["topic", "create", "many", "--partitions", "4"], "");
    for (codec, acks) in [("none", "all"), ("gzip", "1"), ("snappy", "all"), ("lz4", "1"), ("zstd", "all")] {
        let arguments = ["produce", "many", "-z", codec, "--acks", acks, "--batch-bytes", "20000"];
        broker.stdout_of(&arguments, &(lines.join("\n") + "\n"));
    }
    let keyed: String = (0..1000).map(|number| format!("{}\t{number}\n", number % 50)).collect();
    broker.stdout_of(&["produce", "keyed", "-K", "\\t"], &keyed);
    let consumed = broker.stdout_of(&["consume", "many", "-e"], "");
    let mut consumed: Vec<&str> = consumed.lines().collect();
    consumed.sort_unstable();
    lines.sort_unstable();
    assert!(consumed.len() == 25_000 && consumed.iter().step_by(5).eq(&lines), "{} lines", consumed.len());

    let mut reading = broker.spawn_command(&["consume", "many", "-e"]);
    let mut first = [0; 100];
    reading.stdout.take().unwrap().read_exact(&mut first).unwrap();
    let output = reading.wait_with_output().unwrap();
    assert_eq!(
        (output.status.code(), output.stderr.as_slice()),
        (Some(0), &b""[..]),
        "a closed stdout is not an error"
    );

    fails(&offline(&["log", "verify"], &broker.data()), 1, "a broker runs on ");
    let directory = broker.directory();
    broker.shut_down();
    let verified = offline(&["log", "verify", "--deep"], &directory.data());
    assert!(verified.code == 0 && verified.out.ends_with("nothing is damaged\n"), "{verified:?}");
    let dumped = offline(&["log", "dump", "--print-data-log"], &directory.data());
    assert_eq!(dumped.code, 0, "{}", dumped.err);
    assert_eq!(dumped.out.matches(" payload: record number 4999\n").count(), 5);
    fails(&offline(&["format"], &directory.data()), 1, "formatted already: it belongs to node");
    let new = directory.join("new").display().to_string();
    fails(&offline(&["format", &new], &directory.data()), 1, "keep the other directories");
}

#[test]
fn log_verify_passes_after_a_crash_and_detects_corruption() {
    let broker = Server::start("crash", &["--shards", "2"]);
    broker.stdout_of(&["produce", "orders"], &"something to keep\n".repeat(500));
    let directory = broker.directory();
    // Dropping the broker kills it with SIGKILL.
    drop(broker);
    let verified = offline(&["log", "verify", "--deep"], &directory.data());
    assert_eq!(verified.code, 0, "{verified:?}");
    let log = directory.data().join("orders-0/00000000000000000000.log");
    let mut bytes = fs::read(&log).unwrap();
    bytes[70] ^= 1;
    fs::write(&log, bytes).unwrap();
    let verified = offline(&["log", "verify"], &directory.data());
    fails(&verified, 1, "found corruption in 1 place\n  next: ");
    assert!(
        verified.out.contains("orders-0/00000000000000000000.log at byte 0: checksum mismatch"),
        "{verified:?}"
    );
}

#[test]
fn exit_codes_identify_the_kind_of_failure() {
    let unreachable = free_address().to_string();
    for command in [&["topic", "list"][..], &["produce", "orders"], &["consume", "orders"]] {
        fails(
            &run(&[command, &["-b", &unreachable]].concat(), b""),
            4,
            "cannot reach a broker at 127.0.0.1:",
        );
    }
    for wrong in [
        &["consume"][..],
        &["consume", "orders", "-o", "soon"],
        &["consume", "orders", "-f", "%q"],
        &["consume", "orders", "-o", "1", "-o", "2"],
        &["produce", "orders", "--acks", "2"],
        &["produce", "orders", "-z", "rar"],
        &["topic", "create", "orders", "--config", "novalue"],
        &["format", "somewhere", "--cluster-id", "short"],
    ] {
        assert_eq!(run(wrong, b"").code, 2, "{wrong:?}");
    }
    let directory = TestDir::new("codes");
    fails(&offline(&["log", "dump"], &directory.join("nothing")), 1, "does not exist");
    fails(&offline(&["log", "verify"], directory.path()), 1, "holds neither partitions nor meta.properties");
}

#[test]
fn config_errors_have_line_and_column() {
    let directory = TestDir::new("config");
    let config = directory.join("broker.toml");
    let check = |text: &str| {
        fs::write(&config, text).unwrap();
        offline(&["config", "check", "--data-dir", directory.data().to_str().unwrap()], &config)
    };
    let checked = check("num.partitions = 3\n");
    assert!(checked.code == 0 && checked.out.ends_with("broker.toml is fine\n"), "{checked:?}");
    let misspelt = check("\n  num.partitons = 3\n");
    fails(&misspelt, 1, "broker.toml:2:3: ");
    fails(&misspelt, 1, "num.partitions");
    fails(&check("num.partitions = 'many'\n"), 1, "broker.toml:1:18: ");
    fails(&check("num.partitions = \n"), 1, "broker.toml:1:");
    fails(&offline(&["config", "check"], &directory.join("none.toml")), 1, "cannot read ");
    let path = config.to_str().unwrap();
    check("num.partitions = 3\n");
    fails(&run(&["config", "check", path, "--set", "num.partitions=x"], b""), 1, "num.partitions");
}

#[test]
fn the_broker_accepts_a_formatted_directory() {
    let directory = TestDir::new("format");
    let id = "MkU3OEVBNTcwNTJENDM2Qg";
    let formatted = offline(&["format", "--cluster-id", id], &directory.data());
    assert!(
        formatted.code == 0 && formatted.out.contains(&format!(": cluster {id}, node 1,")),
        "{formatted:?}"
    );
    let facts = fs::read_to_string(directory.data().join("meta.properties")).unwrap();
    fails(&offline(&["format"], &directory.data()), 1, "formatted already: it belongs to node 1");
    let broker = Server::start_in(&directory, &["--shards", "2"]);
    broker.stdout_of(&["produce", "orders"], "a\n");
    let directory = broker.directory();
    broker.shut_down();
    assert_eq!(fs::read_to_string(directory.data().join("meta.properties")).unwrap(), facts);

    let metadata = directory.data().join("__cluster_metadata-0");
    let dumped = offline(&["log", "dump", "--cluster-metadata-decoder"], &metadata);
    assert_eq!(dumped.code, 0, "{dumped:?}");
    for text in
        [" payload: Topic(TopicRecord { name: \"orders\"", " payload: RegisterBroker(", "LeaderChange"]
    {
        assert!(dumped.out.contains(text), "no `{text}` in {}", dumped.out);
    }
    assert!(!dumped.out.contains("unreadable"), "{}", dumped.out);
}

#[test]
fn produce_and_consume_stream_records() {
    let broker = Server::start("live", &["--shards", "2"]);
    broker.stdout_of(&["topic", "create", "chat", "--partitions", "2"], "");
    let mut reading = broker.spawn_command(&["consume", "chat", "-f", "%s\n"]);
    let mut read = BufReader::new(reading.stdout.take().unwrap());
    let mut writing = broker.spawn_command(&["produce", "chat"]);
    let mut write = writing.stdin.take().unwrap();
    for text in ["hello\n", "still there?\n"] {
        write.write_all(text.as_bytes()).unwrap();
        let mut line = String::new();
        read.read_line(&mut line).unwrap();
        assert_eq!(line, text, "records are delivered before the input ends");
    }
    drop(write);
    let written = writing.wait_with_output().unwrap();
    // Neither command is on a terminal, so there is no summary and no progress bar.
    assert_eq!((written.status.code(), written.stderr.as_slice()), (Some(0), &b""[..]));
    reading.kill().unwrap();
    assert!(reading.wait_with_output().unwrap().stderr.is_empty());
}

#[test]
fn acls_are_added_listed_tested_and_removed() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker =
        Server::start("acls", &["--shards", "2", "--set", authorizer, "--set", "super.users=User:ANONYMOUS"]);
    let acl = ["--allow-principal", "User:shop", "--operation", "read", "--topic", "orders"];
    let added = broker.stdout_of(&[&["acl", "add"], &acl[..]].concat(), "");
    assert_eq!(added, "added ALLOW User:shop READ on TOPIC:LITERAL:orders\n");
    let deny = ["acl", "add", "--deny-principal", "User:*", "--deny-host", "10.0.0.7", "--topic", "*"];
    broker.stdout_of(&deny, "");
    let listed = broker.stdout_of(&["acl", "list", "--principal", "User:shop"], "");
    let heads = "RESOURCE\tNAME\tPATTERN\tPRINCIPAL\tHOST\tOPERATION\tPERMISSION\n";
    assert_eq!(listed, format!("{heads}TOPIC\torders\tLITERAL\tUser:shop\t*\tREAD\tALLOW\n"));
    let test = ["acl", "test", "--principal", "User:shop", "--topic", "orders", "--operation"];
    let allowed = broker.stdout_of(&[&test[..], &["describe"]].concat(), "");
    assert!(allowed.starts_with("allowed: User:shop DESCRIBE on TOPIC:orders: ALLOW "), "{allowed}");
    fails(&broker.run(&[&test[..], &["write"]].concat(), b""), 1, "no ACL allows it");
    fails(&broker.run(&[&test[..], &["read", "--host", "10.0.0.7"]].concat(), b""), 1, ": DENY User:* from");
    fails(&broker.run(&["acl", "remove"], b""), 2, "every ACL");
    let removed = broker.stdout_of(&[&["acl", "remove"], &acl[..]].concat(), "");
    assert_eq!(removed, "removed ALLOW User:shop READ on TOPIC:LITERAL:orders\n");
    fails(&broker.run(&[&["acl", "remove"], &acl[..]].concat(), b""), 1, "there is no such ACL");
}

#[test]
fn every_command_has_completions_and_help() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let completions = run(&["completions", shell], b"");
        assert!(completions.code == 0 && completions.out.contains("cluster-metadata-decoder"), "{shell}");
    }
    for command in [
        &["start"][..],
        &["format"],
        &["config", "check"],
        &["topic", "create"],
        &["topic", "list"],
        &["topic", "describe"],
        &["topic", "delete"],
        &["acl", "add"],
        &["acl", "list"],
        &["acl", "test"],
        &["acl", "remove"],
        &["produce"],
        &["consume"],
        &["log", "dump"],
        &["log", "verify"],
        &["completions"],
    ] {
        let help = run(&[command, &["--help"]].concat(), b"");
        let example = format!("millstream {}", command.join(" "));
        let examples = help.out.split_once("Examples:\n").map(|(_, examples)| examples.contains(&example));
        assert_eq!((help.code, examples), (0, Some(true)), "{}", help.out);
    }
    fails(&run(&["topics"], b""), 2, "'topic'");
}

#[test]
fn groups_are_reset_shown_and_deleted() {
    let broker = Server::start("groups", &["--shards", "2"]);
    broker.stdout_of(&["topic", "create", "orders", "--partitions", "2"], "");
    broker.stdout_of(&["produce", "orders", "-p", "1"], "a\nb\nc\n");
    fails(&broker.run(&["group", "describe", "billing"], b""), 1, "there is no group billing\n  next: ");
    assert_eq!(broker.stdout_of(&["group", "list"], ""), "GROUP\tTYPE\tPROTOCOL\tSTATE\tCOORDINATOR\n");

    let reset = ["group", "reset-offsets", "billing", "--topic", "orders", "--to", "end"];
    let shown = "PARTITION\tBEFORE\tAFTER\norders [0]\t-\t0\norders [1]\t-\t3\n";
    assert_eq!(
        broker.stdout_of(&reset, ""),
        format!("{shown}\nNothing was changed; add --execute to do it.\n")
    );
    assert_eq!(broker.stdout_of(&["group", "list"], "").lines().count(), 1, "nothing was changed");
    assert_eq!(broker.stdout_of(&[&reset[..], &["--execute"]].concat(), ""), shown);
    assert_eq!(broker.stdout_of(&["group", "list"], "").lines().last(), Some("billing\tclassic\t\tEmpty\t1"));

    let back = ["group", "reset-offsets", "billing", "--shift", "-2", "--execute", "--json"];
    let done: Value = serde_json::from_str(&broker.stdout_of(&back, "")).unwrap();
    assert_eq!((&done["executed"], &done["partitions"][0]["after"]), (&true.into(), &0.into()), "{done}");
    assert_eq!((&done["partitions"][1]["before"], &done["partitions"][1]["after"]), (&3.into(), &1.into()));
    fails(&broker.run(&["group", "reset-offsets", "billing", "--to", "e@1"], b""), 2, "--to e@1");
    fails(
        &broker.run(&["group", "reset-offsets", "billing", "--topic", "orders", "-p", "7", "--to", "0"], b""),
        1,
        "topic orders has no partition 7",
    );

    let described = broker.stdout_of(&["group", "describe", "billing", "--json"], "");
    let group = &serde_json::from_str::<Value>(&described).unwrap()["groups"][0];
    assert_eq!((&group["type"], &group["state"]), (&"classic".into(), &"Empty".into()));
    let lags: Vec<_> = group["partitions"].as_array().unwrap().iter().map(|it| &it["lag"]).collect();
    assert_eq!(lags, [0, 2]);
    let shown = broker.stdout_of(&["group", "describe", "billing"], "");
    assert!(shown.contains("lag\t2\n") && shown.contains("orders [1]\t1\t3\t2\t-\t"), "{shown}");

    assert_eq!(broker.stdout_of(&["group", "delete", "billing"], ""), "billing deleted\n");
    fails(&broker.run(&["group", "delete", "billing"], b""), 1, "GROUP_ID_NOT_FOUND");
}
