//! Sanitizes client-supplied names and values for the Prometheus exposition format.

/// The label value under which the series beyond a limit are summed. No topic can have this name.
pub(crate) const OTHER: &str = "(other)";

/// Escapes `text` for use as a label value.
pub(crate) fn escape_label_value(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// The names and the unescaped values in a list of labels, such as `a="1",b="2"`.
pub(crate) fn parse_labels(mut text: &str) -> impl Iterator<Item = (&str, String)> {
    std::iter::from_fn(move || {
        let (name, rest) = text.trim_start_matches(',').split_once("=\"")?;
        let (mut chars, mut value) = (rest.chars(), String::new());
        while let Some(char) = chars.next().filter(|it| *it != '"') {
            value.push(match char {
                '\\' => chars.next().map(|it| if it == 'n' { '\n' } else { it })?,
                char => char,
            });
        }
        text = chars.as_str();
        Some((name, value))
    })
}

/// Converts `text` to a metric or label name: `org.apache.kafka.x` becomes `org_apache_kafka_x`. Empty if no
/// valid character remains. Leading underscores are removed, because Prometheus reserves names that start
/// with two.
pub(crate) fn name(text: &str) -> String {
    let plain = |char: char| if char.is_ascii_alphanumeric() { char } else { '_' };
    let name: String = text.chars().map(plain).collect();
    let name = name.trim_start_matches('_');
    if name.starts_with(|first: char| first.is_ascii_digit()) { format!("_{name}") } else { name.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_becomes_a_valid_or_empty_name() {
        for (text, expected) in [
            ("org.apache.kafka.producer.record-send.total", "org_apache_kafka_producer_record_send_total"),
            ("node_id", "node_id"),
            ("__name__", "name__"),
            ("99th", "_99th"),
            ("größe", "gr__e"),
            ("ü", ""),
            ("", ""),
            ("a{b=\"c\"} 1\n", "a_b__c___1_"),
        ] {
            assert_eq!(name(text), expected, "{text}");
        }
    }

    #[test]
    fn no_value_passes_for_another_label() {
        let values = ["", "x\",topic=\"y", ",topic=", "\\", "a\nb \\n"];
        let labels = values.map(|it| format!("a=\"{}\"", escape_label_value(it))).join(",");
        assert_eq!(Vec::from_iter(parse_labels(&labels)), values.map(|it| ("a", it.to_owned())));
    }

    #[test]
    fn label_values_are_escaped() {
        assert_eq!(escape_label_value("a \"b\" \\ c\nd"), r#"a \"b\" \\ c\nd"#);
    }
}
