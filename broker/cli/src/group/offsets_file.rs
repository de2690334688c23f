//! The CSV file that `group reset-offsets` writes with `--export` and reads with `--from-file`.
//!
//! Kafka: a line is TOPIC,PARTITION,OFFSET, and in an export of several groups it starts with the group.

use std::collections::BTreeMap;

use client::admin::groups::CommittedOffsets;
use cluster::controller::invalid_topic_name;
use csv::{QuoteStyle, ReaderBuilder, WriterBuilder};
use json::text::is_formula;

pub(super) type OffsetsByGroup = BTreeMap<String, CommittedOffsets>;

/// Returns the offsets of the group `wanted`, or of all groups for `None`. Every line must be valid, also
/// that of another group: a number with a comma in it would otherwise pass for one.
pub(super) fn parse(text: &str, wanted: Option<&str>) -> Result<OffsetsByGroup, String> {
    let (mut groups, mut has_groups) = (OffsetsByGroup::new(), wanted.is_none().then_some(true));
    // Blank lines may have any number of fields.
    let reader = ReaderBuilder::new().has_headers(false).flexible(true).from_reader(text.as_bytes());
    for record in reader.into_records() {
        let record = record.map_err(|error| error.to_string())?;
        let mut fields: Vec<&str> = record.iter().map(str::trim).collect();
        if fields.iter().all(|field| field.is_empty()) {
            continue;
        }
        let start = record.position().map_or(0, |it| it.byte() as usize);
        let rest = text[start..].trim_start_matches(['\r', '\n']);
        let invalid = |why: &str| format!("line {}: {why}", line_number(&text[..text.len() - rest.len()]));
        let has_group = *has_groups.get_or_insert(fields.len() == 4);
        if !has_group {
            fields.splice(..0, wanted);
        } else if rest.starts_with('"') {
            // Spaces within quotes are part of the name.
            fields[0] = &record[0];
        } else if fields[0].contains('"') {
            return Err(invalid("the quotes must enclose the whole name of the group"));
        }
        let columns = if has_group { "GROUP,TOPIC,PARTITION,OFFSET" } else { "TOPIC,PARTITION,OFFSET" };
        let entry = entry(&fields).filter(|(group, ..)| !has_group || is_one_line(group));
        let (group, topic, index, offset) =
            entry.ok_or_else(|| invalid(&format!("expected {columns}, with numbers as plain digits")))?;
        if invalid_topic_name(topic).is_some() {
            return Err(invalid(&format!("{topic:?} is not a valid topic name")));
        }
        let offsets = groups.entry(group.to_owned()).or_default();
        if offsets.entry(topic.to_owned()).or_default().insert(index, offset).is_some() {
            return Err(invalid(&format!("{topic} [{index}] is listed twice")));
        }
    }
    groups.retain(|group, _| wanted.is_none_or(|wanted| group == wanted));
    if groups.is_empty() {
        let whose = wanted.map_or_else(String::new, |group| format!(" for group {group}"));
        return Err(format!("no offset is listed{whose}"));
    }
    Ok(groups)
}

/// Why the name of a group or a topic cannot be exported. Escaping it would make it another name for Kafka.
pub(super) fn unexportable(name: &str) -> Option<&'static str> {
    if !is_one_line(name) {
        return Some("it is empty or has a control character");
    }
    is_formula(name).then_some("a spreadsheet would take it for a formula")
}

/// Formats a line, with its ending.
pub(super) fn line(group: Option<&str>, topic: &str, index: i32, offset: i64) -> Vec<u8> {
    // A spreadsheet may split at a semicolon too, and take what follows for a formula.
    let needs_quotes = group.is_some_and(|it| it.trim() != it || it.contains(';'));
    let style = if needs_quotes { QuoteStyle::NonNumeric } else { QuoteStyle::Necessary };
    let mut writer = WriterBuilder::new().quote_style(style).from_writer(Vec::new());
    let (index, offset) = (index.to_string(), offset.to_string());
    let fields = group.into_iter().chain([topic, index.as_str(), offset.as_str()]);
    writer.write_record(fields).expect("writing to memory does not fail");
    writer.into_inner().expect("writing to memory does not fail")
}

fn entry<'f>(fields: &[&'f str]) -> Option<(&'f str, &'f str, i32, i64)> {
    let &[group, topic, index, offset] = fields else { return None };
    let (Ok(index @ 0..), Ok(offset @ 0..)) = (index.parse::<i32>(), offset.parse::<i64>()) else {
        return None;
    };
    Some((group, topic, index, offset))
}

fn is_one_line(name: &str) -> bool {
    !name.is_empty() && !name.contains(char::is_control)
}

/// The number of the line that follows `before`. The reader's own count misses blank lines and CR.
fn line_number(before: &str) -> usize {
    before.replace("\r\n", "\n").matches(['\r', '\n']).count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<String, String> {
        parse(text, Some("g")).map(|groups| format!("{groups:?}"))
    }

    #[test]
    fn files_of_kafka_and_of_spreadsheets_are_read() {
        for text in [
            "a,0,5\nb,1,6",
            "a,0,5\r\n\n \n,,\r\n\"b\",\"1\",\"6\"\r\n",
            "a,0,5\rb,1,6\r",
            "g,a,0,5\nh,a,0,9\n\" g\",a,0,7\n g , b, 1, 6\n",
        ] {
            assert_eq!(parsed(text).unwrap(), r#"{"g": {"a": {0: 5}, "b": {1: 6}}}"#, "{text}");
        }
    }

    #[test]
    fn one_malformed_line_refuses_the_file() {
        for (text, why) in [
            ("a,0,\"1,200\"\r\na,1,35\r\n", "line 1: expected TOPIC,"),
            ("a,1,35\r\n\r\na,0,1,200\r\n", "line 3: expected TOPIC,"),
            ("a,0,1,200\ra,1,35\r", "line 2: expected GROUP,"),
            ("g,a,0,5\nh,a,0,1.200", "line 2: expected GROUP,"),
            ("g,a,0,5\n\"g,a,1,5\n\"h\",a,0,6", "line 2: expected GROUP,"),
            ("g,a,0,5\n \"g\",a,1,5", "line 2: the quotes"),
            ("g,a,0,5\n,a,1,5", "line 2: expected GROUP,"),
            ("topic,partition,offset\na,0,5", "line 1: expected"),
            ("a;0;5", "line 1: expected"),
            ("a b,0,5", "line 1: \"a b\" is not a valid topic name"),
            ("a,0,-1", "line 1: expected"),
            ("a,0,1\na,0,2", "line 2: a [0] is listed twice"),
            ("h,a,0,9", "no offset is listed for group g"),
            ("", "no offset is listed"),
        ] {
            let error = parsed(text).unwrap_err();
            assert!(error.starts_with(why), "{text:?}: {error}");
        }
        assert!(parse("a,0,5", None).is_err());
    }

    #[test]
    fn a_name_is_read_back_or_not_exported() {
        for group in ["g", " g", "7 ", "g,h", "say \"g\"", "-1"] {
            assert_eq!(unexportable(group), None);
            let text = String::from_utf8(line(Some(group), "a", 0, 5)).unwrap();
            assert_eq!(parse(&text, None).unwrap()[group]["a"][&0], 5, "{text}");
        }
        assert_eq!(line(None, "a", 0, 5), b"a,0,5\n");
        assert!(["g\nh", "=2+2", " @g", "-A1"].iter().all(|name| unexportable(name).is_some()));
    }
}
