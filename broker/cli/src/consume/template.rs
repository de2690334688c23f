//! kcat's format strings: `%p/%o %k = %s\n`, and the properties of Kafka's console consumer.

use super::reader::Consumed;
use crate::escapes::escape;
use crate::printable::printable_bytes;
use crate::properties::Properties;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Template {
    parts: Vec<Part>,
    /// What a null key or payload is printed as.
    null: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Bytes(Vec<u8>),
    Topic,
    Partition,
    Offset,
    /// -1 outside a share group.
    DeliveryCount,
    Timestamp,
    /// `CreateTime:` or `LogAppendTime:`.
    TimestampType,
    Headers,
    /// Headers in Kafka's format, with this separator.
    ConsoleHeaders(Vec<u8>),
    Key,
    KeyLength,
    Payload,
    PayloadLength,
    /// Four bytes, big-endian; -1 for null.
    PayloadLengthBinary,
}

impl Template {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut template = Self { parts: Vec::new(), null: Vec::new() };
        let mut rest = text.as_bytes();
        while let Some((first, after)) = rest.split_first() {
            rest = after;
            match first {
                b'\\' => {
                    let (byte, taken) = escape(rest)?;
                    template.byte(byte);
                    rest = &rest[taken..];
                }
                b'%' => {
                    let (name, after) = rest
                        .split_first()
                        .ok_or("the format ends with a single %; write %% for a percent sign")?;
                    template.token(*name)?;
                    rest = after;
                }
                byte => template.byte(*byte),
            }
        }
        Ok(template)
    }

    /// Returns the default template: one line per payload, preceded by the key if a delimiter is given.
    pub(super) fn lines(key_delimiter: Option<Vec<u8>>) -> Self {
        let key = key_delimiter.map(|delimiter| [Part::Key, Part::Bytes(delimiter)]);
        let parts = key.into_iter().flatten().chain([Part::Payload, Part::Bytes(b"\n".to_vec())]);
        Self { parts: parts.collect(), null: Vec::new() }
    }

    /// Returns the format that `kafka-console-consumer.sh` prints with these properties.
    pub(super) fn of_properties(given: &[String]) -> Result<Self, String> {
        let mut properties = Properties::parse(given)?;
        let label = |text: &str| Part::Bytes(text.as_bytes().to_vec());
        let columns = [
            ("print.timestamp", false, vec![Part::TimestampType, Part::Timestamp]),
            ("print.partition", false, vec![label("Partition:"), Part::Partition]),
            ("print.offset", false, vec![label("Offset:"), Part::Offset]),
            ("print.delivery", false, vec![label("Delivery:"), Part::DeliveryCount]),
            ("print.headers", false, vec![Part::ConsoleHeaders(properties.bytes("headers.separator", ",")?)]),
            ("print.key", false, vec![Part::Key]),
            ("print.value", true, vec![Part::Payload]),
        ];
        let mut printed = Vec::new();
        for (name, default, parts) in columns {
            if properties.flag(name, default)? {
                printed.push(parts);
            }
        }
        let mut parts = printed.join(&Part::Bytes(properties.bytes("key.separator", "\t")?));
        parts.push(Part::Bytes(properties.bytes("line.separator", "\n")?));
        let null = properties.bytes("null.literal", "null")?;
        properties.finish().map(|()| Self { parts, null })
    }

    pub(crate) fn prints_key(&self) -> bool {
        self.parts.contains(&Part::Key)
    }

    fn byte(&mut self, byte: u8) {
        match self.parts.last_mut() {
            Some(Part::Bytes(bytes)) => bytes.push(byte),
            _ => self.parts.push(Part::Bytes(vec![byte])),
        }
    }

    fn token(&mut self, name: u8) -> Result<(), String> {
        self.parts.push(match name {
            b't' => Part::Topic,
            b'p' => Part::Partition,
            b'o' => Part::Offset,
            b'd' => Part::DeliveryCount,
            b'T' => Part::Timestamp,
            b'h' => Part::Headers,
            b'k' => Part::Key,
            b'K' => Part::KeyLength,
            b's' => Part::Payload,
            b'S' => Part::PayloadLength,
            b'R' => Part::PayloadLengthBinary,
            b'%' => {
                self.byte(b'%');
                return Ok(());
            }
            other => {
                let known = "%t %p %o %T %h %k %K %s %S %R %d %%";
                return Err(format!("%{} is unknown; valid tokens are {known}", char::from(other)));
            }
        });
        Ok(())
    }

    /// For a terminal, it escapes what comes from the record. The format's own escapes, such as colors, stay.
    pub(crate) fn render(
        &self,
        topic: &str,
        consumed: &Consumed<'_>,
        shows_null: bool,
        is_terminal: bool,
        out: &mut Vec<u8>,
    ) {
        let null: &[u8] = if shows_null { b"NULL" } else { &self.null };
        let record = consumed.record;
        for part in &self.parts {
            let start = out.len();
            match part {
                Part::Bytes(bytes) => out.extend_from_slice(bytes),
                Part::Topic => out.extend_from_slice(topic.as_bytes()),
                Part::Partition => out.extend_from_slice(consumed.partition.to_string().as_bytes()),
                Part::Offset => out.extend_from_slice(consumed.offset.to_string().as_bytes()),
                Part::DeliveryCount => {
                    out.extend_from_slice(consumed.delivery_count.unwrap_or(-1).to_string().as_bytes())
                }
                Part::Timestamp => out.extend_from_slice(consumed.timestamp.to_string().as_bytes()),
                Part::TimestampType if consumed.is_log_append_time => {
                    out.extend_from_slice(b"LogAppendTime:")
                }
                Part::TimestampType => out.extend_from_slice(b"CreateTime:"),
                Part::Headers => headers(consumed, (b",", b'=', b"NULL"), out),
                Part::ConsoleHeaders(_) if record.headers().len() == 0 => {
                    out.extend_from_slice(b"NO_HEADERS")
                }
                Part::ConsoleHeaders(separator) => headers(consumed, (separator, b':', null), out),
                Part::Key => out.extend_from_slice(record.key.unwrap_or(null)),
                Part::KeyLength => out.extend_from_slice(length(record.key).to_string().as_bytes()),
                Part::Payload => out.extend_from_slice(record.value.unwrap_or(null)),
                Part::PayloadLength => out.extend_from_slice(length(record.value).to_string().as_bytes()),
                Part::PayloadLengthBinary => out.extend_from_slice(&length(record.value).to_be_bytes()),
            }
            if is_terminal && !matches!(part, Part::Bytes(_)) {
                escape_from(start, out);
            }
        }
    }
}

/// Escapes the end of `out` for a terminal.
pub(super) fn escape_from(start: usize, out: &mut Vec<u8>) {
    let escaped = printable_bytes(&out[start..]);
    out.splice(start.., escaped.into_bytes());
}

fn length(bytes: Option<&[u8]>) -> i32 {
    bytes.map_or(-1, |bytes| bytes.len() as i32)
}

fn headers(consumed: &Consumed<'_>, (separator, after_name, null): (&[u8], u8, &[u8]), out: &mut Vec<u8>) {
    for (count, header) in consumed.record.headers().enumerate() {
        if count > 0 {
            out.extend_from_slice(separator);
        }
        out.extend_from_slice(header.key);
        out.push(after_name);
        out.extend_from_slice(header.value.unwrap_or(null));
    }
}

#[cfg(test)]
mod tests {
    use protocol::records::batch::{BatchHeader, BatchView};
    use protocol::records::builder::BatchBuilder;
    use protocol::records::compression::Decompressor;
    use protocol::records::record::Header;

    use super::*;

    /// Renders `template` for a record at offset 7 of partition 3.
    fn rendered(template: &Template, key: Option<&[u8]>, value: Option<&[u8]>, shows_null: bool) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchHeader { base_offset: 7, ..BatchHeader::default() });
        let headers = [Header { key: b"a", value: Some(b"1") }, Header { key: b"b", value: None }];
        builder.append(1_000, key, value, &headers).unwrap();
        let bytes = builder.build().unwrap();
        let batch = BatchView::parse(&bytes).unwrap();
        let mut decompressor = Decompressor::new();
        let record = batch.records(&mut decompressor, 0).unwrap().next().unwrap().unwrap();
        let consumed = Consumed {
            partition: 3,
            leader: 1,
            offset: batch.offset_of(&record),
            timestamp: batch.timestamp_of(&record),
            is_log_append_time: false,
            delivery_count: Some(2),
            record: &record,
        };
        let mut out = Vec::new();
        template.render("orders", &consumed, shows_null, false, &mut out);
        out
    }

    #[test]
    fn every_token_stands_for_its_part_of_the_record() {
        let is = |format: &str, expected: &str| {
            let out = rendered(&Template::parse(format).unwrap(), Some(b"key"), Some(b"value"), false);
            assert_eq!(String::from_utf8(out).unwrap(), expected, "{format}");
        };
        is(
            r"%t %p/%o at %T: %k (%K) = %s (%S) %h 100%%\n",
            "orders 3/7 at 1000: key (3) = value (5) a=1,b=NULL 100%\n",
        );
        is("%R%s", "\0\0\0\u{5}value");
        is(r"\x41\t", "A\t");
        is("%o#%d", "7#2");
        is("", "");
    }

    #[test]
    fn null_is_printed_as_empty_or_null() {
        let template = Template::parse("[%k|%s|%K|%S]").unwrap();
        assert_eq!(rendered(&template, None, None, false), b"[||-1|-1]");
        assert_eq!(rendered(&template, None, None, true), b"[NULL|NULL|-1|-1]");
        assert_eq!(rendered(&Template::parse("%R").unwrap(), None, None, true), [0xff; 4]);
    }

    #[test]
    fn without_a_format_payloads_are_lines() {
        assert_eq!(rendered(&Template::lines(None), Some(b"k"), Some(b"v"), false), b"v\n");
        assert_eq!(
            rendered(&Template::lines(Some(b": ".to_vec())), Some(b"k"), Some(b"v"), false),
            b"k: v\n"
        );
    }

    #[test]
    fn properties_print_as_in_kafka() {
        let template =
            |given: &str| Template::of_properties(&given.split(' ').map(String::from).collect::<Vec<_>>());
        let printed = |given| rendered(&template(given).unwrap(), None, Some(b"v"), false);
        assert_eq!(printed("print.key=true key.separator=-"), b"null-v\n");
        assert_eq!(
            printed("print.offset=true print.headers=true print.timestamp=true print.partition=true"),
            b"CreateTime:1000\tPartition:3\tOffset:7\ta:1,b:null\tv\n"
        );
        assert!(template("print.kye=true").unwrap_err().contains("print.kye is not supported"));
        assert!(template("print.key=yes").unwrap_err().contains("true or false"));
    }

    #[test]
    fn unknown_tokens_are_named() {
        assert!(Template::parse("%q").unwrap_err().contains("%q is unknown"));
        assert!(Template::parse("100%").is_err() && Template::parse("\\").is_err());
    }
}
