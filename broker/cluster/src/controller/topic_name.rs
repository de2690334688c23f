//! Topic name validation.

use std::borrow::Cow;

const NAME_CHARS_MAX: usize = 249;

/// Kafka's internal topics, which clients may not write to.
const INTERNAL: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
/// The metadata log. Unlike a topic, it cannot be created, deleted or listed.
pub(super) const CLUSTER_METADATA: &str = "__cluster_metadata";

pub fn is_internal_topic(name: &str) -> bool {
    INTERNAL.contains(&name)
}

/// Returns Kafka's error message for an invalid topic name, or `None` for a valid one.
pub fn invalid_topic_name(name: &str) -> Option<String> {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    let reason = match name {
        "" => "the empty string is not allowed".to_owned(),
        "." | ".." => format!("'{name}' is not allowed"),
        // Kafka: counts UTF-16 units, which equals the byte count for every valid name.
        _ if name.encode_utf16().count() > NAME_CHARS_MAX => {
            format!("the length of '{name}' is longer than the max allowed length {NAME_CHARS_MAX}")
        }
        _ if name.bytes().all(is_allowed) => return None,
        _ => format!(
            "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
        ),
    };
    Some(format!("Topic name is invalid: {reason}"))
}

/// Whether the topic's partition directories would collide with the broker's own files in the log directory.
pub(super) fn collides_with_broker_files(name: &str) -> bool {
    let core = name.strip_prefix("millstream-commit-");
    name == "millstream-catalogue"
        || core.is_some_and(|core| !core.is_empty() && core.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The name with its dots turned into underscores, as metrics show it; `None` if it has neither.
pub(super) fn collision_key(name: &str) -> Option<Cow<'_, str>> {
    match (name.contains('.'), name.contains('_')) {
        (true, _) => Some(Cow::Owned(name.replace('.', "_"))),
        (false, true) => Some(Cow::Borrowed(name)),
        (false, false) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_validated_as_in_kafka() {
        for name in ["a", "...", "A-z_0.9", "__consumer_offsets", &"x".repeat(249)] {
            assert_eq!(invalid_topic_name(name), None, "{name}");
        }
        let check = |name: &str, reason: &str| {
            assert_eq!(invalid_topic_name(name), Some(format!("Topic name is invalid: {reason}")));
        };
        check("", "the empty string is not allowed");
        check(".", "'.' is not allowed");
        check("..", "'..' is not allowed");
        for name in ["a/b", "é", "a b", "a\n"] {
            let others = "contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'";
            check(name, &format!("'{name}' {others}"));
        }
        let long = "x".repeat(250);
        check(&long, &format!("the length of '{long}' is longer than the max allowed length 249"));
    }
}
