//! The files that users bring, as editors, spreadsheets and PowerShell save them.

use std::fs;

use test_broker::commands::{fails, run};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::test_dir::TestDir;

use crate::admin_commands::Operator;

const CA: &str = include_str!("../fixtures/tls/ca.pem");
const SERVER: &str = include_str!("../fixtures/tls/server.pem");

/// As PowerShell redirects output.
fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn save(directory: &TestDir, name: &str, bytes: &[u8]) -> String {
    fs::write(directory.join(name), bytes).unwrap();
    directory.join(name).display().to_string()
}

#[test]
fn commands_read_utf16_and_refuse_invalid_text_with_its_place() {
    let it = Operator::start("text-commands", &[]);
    it.fill("t");
    it.ok("topic create copy");
    for (line, text, code) in [
        ("group reset-offsets g --execute --from-file", "t,0,2\n", 1),
        (
            "topic delete-records -y --offset-json-file",
            r#"{"partitions":[{"topic":"t","partition":1,"offset":1}]}"#,
            1,
        ),
        ("cluster reassign --dry-run --file", r#"{"version":1,"partitions":[]}"#, 2),
        ("produce copy --json --file", "{\"payload\":\"\u{a0a}\"}\n{\"payload\":\"\u{f6}\"}", 1),
    ] {
        it.ok(&format!("{line} {}", save(&it.broker.directory(), "valid", &utf16(text))));
        let invalid = save(&it.broker.directory(), "invalid", b"\n  \xf6\n");
        fails(&it.run(&format!("{line} {invalid}")), code, "not valid UTF-8 at line 2, column 3");
    }
    assert_eq!(it.ok("group reset-offsets g --to-current --export"), "t,0,2\n");
    assert_eq!(it.ok("consume copy -e"), "\u{a0a}\n\u{f6}\n");
    fails(&it.broker.run(&["produce", "copy"], b"a\rb\r"), 1, "line 1: a carriage return");
}

#[test]
fn a_password_is_what_its_file_shows() {
    let (plain, secured, directory) = (free_address(), free_address(), TestDir::new("text-password"));
    let settings = format!(
        "listeners = 'PLAINTEXT://{plain},SASL_PLAINTEXT://{secured}'\nsasl.enabled.mechanisms = 'SCRAM-SHA-256'\n"
    );
    let _broker = Server::with_config(&directory, &settings);
    let command = |line: String, input: &[u8]| run(&line.split(' ').collect::<Vec<_>>(), input);
    for (user, bytes) in [("a", "\u{feff}s\u{e9}cret\r\n".into()), ("b", utf16("s\u{e9}cret\n"))] {
        let file = save(&directory, user, &bytes);
        command(format!("user add {user} -b {plain} --password-file {file}"), b"");
        command(format!("user add {user}-piped -b {plain}"), &bytes);
        for user in [user.to_owned(), format!("{user}-piped")] {
            let done = command(format!("topic list -b {secured} -X user={user} -X pass=s\u{e9}cret"), b"");
            assert_eq!(done.code, 0, "{user}: {done:?}");
        }
    }
    fails(&command(format!("user add c -b {plain}"), b"s\xe9cret\n"), 1, "line 1, column 2");
}

#[test]
fn files_of_a_configuration_may_be_utf16() {
    let directory = TestDir::new("text-configuration");
    let check = |trusted: &[u8]| {
        let settings = format!(
            "listeners=SSL://{}\nlog.dirs={}\nssl.client.auth=required\n\
             ssl.keystore.location={}\nssl.truststore.location={}\n",
            free_address(),
            directory.data().display(),
            save(&directory, "server.pem", &utf16(SERVER)),
            save(&directory, "ca.pem", trusted),
        );
        run(&["config", "check", &save(&directory, "server.properties", &utf16(&settings))], b"")
    };
    let done = check(&utf16(CA));
    assert_eq!(done.code, 0, "{done:?}");
    let done = check(&[b"# M\xfcller\n", CA.as_bytes()].concat());
    assert!(done.code != 0 && format!("{done:?}").contains("UTF-8 at line 1, column 4"), "{done:?}");
}

#[test]
fn a_malformed_offsets_file_changes_nothing_and_no_formula_is_exported() {
    let it = Operator::start("text-offsets", &[]);
    it.fill("t");
    for group in ["g", "=2+2"] {
        it.ok(&format!("group reset-offsets {group} -t t --to 1 --execute"));
    }
    let file = save(&it.broker.directory(), "g.csv", b"t,0,\"1,200\"\r\nt,1,3\r\n");
    fails(&it.run(&format!("group reset-offsets g --from-file {file} --execute")), 2, "line 1: expected");
    let exported = it.run("group reset-offsets --all-groups --to-current --export");
    fails(&exported, 1, "a spreadsheet would take it for a formula");
    assert_eq!(exported.out, "g,t,0,1\ng,t,1,1\n");
    assert_eq!(it.ok("group reset-offsets =2+2 --to-current --export"), "t,0,1\nt,1,1\n");

    it.ok("topic create --topic=-A1");
    fails(&it.run("group reset-offsets g --topic=-A1 --to 0 --export"), 1, "the name of topic -A1");
}
