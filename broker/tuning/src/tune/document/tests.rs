use super::*;
use crate::tune::recommendation::{Setting, Value};

fn recommendation(cpus: &[Option<usize>]) -> Recommendation {
    let setting = |name, value| Setting { name, value, reason: "why".to_owned() };
    Recommendation {
        settings: vec![setting("spin_us", Value::Number(50)), setting("memory_bytes", Value::Bytes(1 << 30))],
        cores: cpus.iter().map(|cpu| Core { cpu: *cpu, reason: cpu.map(|_| "free".to_owned()) }).collect(),
        notes: Vec::new(),
        removed: vec!["tail_cache_bytes"],
    }
}

/// `BOTH` in `expected` stands for the heading and both settings. Tuning again must change nothing.
#[track_caller]
fn check(text: &str, cpus: &[Option<usize>], expected: &str) {
    let both = format!("{HEADING}spin_us = 50  # why\nmemory_bytes = \"1 GiB\"  # why");
    let tuned = retune(text, &recommendation(cpus)).unwrap();
    assert_eq!(tuned, expected.replace("BOTH", &both));
    assert_eq!(retune(&tuned, &recommendation(cpus)).unwrap(), tuned);
}

#[test]
fn new_settings_go_above_the_first_table_and_its_comment() {
    check("", &[Some(3)], "BOTH\n\n[[core]]  # core 0\ncpu = 3  # free\n");
    check("a = 1\n#b = 2", &[None], "a = 1\n#b = 2\n\nBOTH\n\n[[core]]  # core 0\n");
    check(
        "a = 1\n\n# Logs.\n[log]\ndirs = 'x'\n",
        &[None],
        "a = 1\n\nBOTH\n\n# Logs.\n[log]\ndirs = 'x'\n\n[[core]]  # core 0\n",
    );
    let string = "a = '''\n[[core]]\nspin_us = 1\n#'''\n";
    check(&format!("{string}[[core]]\n"), &[None], &format!("{string}\nBOTH\n\n[[core]]\n"));
}

#[test]
fn existing_settings_are_replaced_where_they_are() {
    check(
        "# Mine.\n'spin_us'=7 # old\ndurability = 'synced'\n[node]\n  memory_bytes = '5 MiB'\n[[core]]\n",
        &[None],
        "# Mine.\n'spin_us'=50  # why\ndurability = 'synced'\n[node]\n  memory_bytes = \"1 GiB\"  # why\n\
         [[core]]\n",
    );
    let tuned = retune("spin_us = 1\r\nmemory_bytes = 2\r\n[[core]]", &recommendation(&[None]));
    assert_eq!(tuned.unwrap(), "spin_us = 50  # why\r\nmemory_bytes = \"1 GiB\"  # why\r\n[[core]]\r\n");
}

#[test]
fn tables_keep_their_listeners_pins_and_comments() {
    let text = "[[core]] # orders\nlistener = 'A://:1'\ncpu = 9\nspin_us = 3\n\n\
                [[core]]\n# Hot.\npartitions = [\n  'a-0', # big\n]\n\n[[core]]\ncpu = 11\n\n[[core]]\n";
    check(
        text,
        &[Some(1), Some(2)],
        "BOTH\n\n[[core]] # orders\nlistener = 'A://:1'\ncpu = 1  # free\n\n\
         [[core]]\ncpu = 2  # free\n# Hot.\npartitions = [\n  'a-0', # big\n]\n",
    );
    check("[[core]]\ncpu = 9\n", &[None, None], "BOTH\n\n[[core]]\n\n[[core]]  # core 1\n");
    let error = retune(text, &recommendation(&[None])).unwrap_err();
    assert_eq!(error.text, "core 1 would be removed, but it sets `partitions`");
}

#[test]
fn a_kept_cpu_keeps_its_comment() {
    let (mut kept, text) = (recommendation(&[Some(3)]), "[[core]]\ncpu = 3 # near the network card\n");
    kept.cores[0].reason = None;
    assert!(retune(text, &kept).unwrap().ends_with(text));
}

#[test]
fn inline_cores_become_tables() {
    check(
        "core = [\n  { cpu = 7, listener = 'A://:1' }, {},\n]\na = 1\n",
        &[Some(1)],
        "a = 1\n\nBOTH\n\n[[core]]\ncpu = 1  # free\nlistener = 'A://:1'\n",
    );
    check("core = []\n", &[None], "BOTH\n\n[[core]]  # core 0\n");
}

#[test]
fn a_setting_that_shares_its_line_is_refused() {
    let error = retune("node = { spin_us = 1, id = 2 }", &recommendation(&[None])).unwrap_err();
    assert_eq!(error.text, "`spin_us` is inside an inline table");
}

#[test]
fn any_text_stays_one_value() {
    let text = "a\"\\\n\u{7f}\u{1b} # 注文\ndurability = \"written\"";
    let table: toml::Table = text_line("log.dirs", text).parse().unwrap();
    assert_eq!((table.len(), table["log.dirs"].as_str()), (1, Some(text)));
}

#[test]
fn a_file_of_an_earlier_version_loses_its_cache_size() {
    check(
        "# Measured by `millstream tune`. Sizes are per core.\ntail_cache_bytes = \"4 GiB\"  # half\n\n\
         [[core]]\ntail_cache_bytes = 5\n",
        &[None],
        "BOTH\n\n[[core]]\n",
    );
}
