//! Patterns and mapping rules give the results that Java and Apache Kafka gave for `java_results.tsv`.

use super::java_regex::{MissingGroup, Replacement};
use super::{CertificateNames, JavaRegex, KerberosNames};

const TABLE: &str = include_str!("java_results.tsv");

/// `None` stands for any error.
fn evaluate(kind: &str, rule: &str, input: &str) -> Option<String> {
    match kind {
        "certificate" => CertificateNames::parse(rule).ok()?.user(input),
        "kerberos" => {
            let rules: Vec<_> = rule.split(',').map(str::to_owned).collect();
            KerberosNames::parse(&rules, "HERE").ok()?.user(input).ok()
        }
        _ => {
            let regex = JavaRegex::parse(rule).ok()?;
            let with = Replacement::parse(kind, &regex, MissingGroup::Invalid).ok()?;
            Some(format!("{} {}", regex.matches(input).ok()?, regex.replace_all(input, &with).ok()?))
        }
    }
}

#[test]
fn results_are_those_of_java() {
    let rows: Vec<_> = TABLE.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(rows.len() > 150, "the table is incomplete");
    let differences = rows.iter().filter_map(|row| {
        let columns: Vec<_> = row.split('\t').map(|it| it.replace('␊', "\n").replace('␍', "\r")).collect();
        let [kind, rule, input, expected] = &columns[..] else { panic!("{row}") };
        let result = evaluate(kind, rule, input).map_or("error".to_owned(), |result| format!("`{result}`"));
        (result != *expected).then(|| format!("{row}\tbut here {result}"))
    });
    assert_eq!(differences.collect::<Vec<_>>(), [""; 0]);
}
