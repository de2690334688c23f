//! Reads where a dead letter came from in its headers, which any producer may have written.

use cluster::controller::invalid_topic_name;

use super::OwnedHeader;

pub(super) struct Origin {
    pub(super) topic: String,
    pub(super) partition: Option<i32>,
    pub(super) offset: Option<i64>,
    convention: &'static Convention,
}

/// The headers of one writer of dead letters.
struct Convention {
    /// Is followed by `topic`, `partition` or `offset`.
    origin_prefix: &'static str,
    /// Of all the headers that it adds.
    prefixes: &'static [&'static str],
    /// Numbers are big-endian integers, instead of text.
    is_binary: bool,
    keeps_headers: bool,
}

impl Origin {
    /// A record that failed more than once has several origins, of which the last is the latest.
    pub(super) fn of(headers: &[OwnedHeader]) -> Option<Self> {
        let convention =
            headers.iter().rev().find_map(|(key, _)| CONVENTIONS.iter().find(|it| it.is(key, "topic")))?;
        let value = |name| headers.iter().rfind(|(key, _)| convention.is(key, name))?.1.as_deref();
        let number = |name| convention.number(value(name)?).filter(|it| *it >= 0);
        let topic = str::from_utf8(value("topic")?).ok().filter(|it| invalid_topic_name(it).is_none())?;
        let partition = number("partition").and_then(|it| i32::try_from(it).ok());
        Some(Self { topic: topic.to_owned(), partition, offset: number("offset"), convention })
    }

    pub(super) fn has_added(&self, key: &[u8]) -> bool {
        self.convention.prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
    }

    /// Whether the dead letter has its record's own headers.
    pub(super) fn keeps_headers(&self) -> bool {
        self.convention.keeps_headers
    }
}

impl Convention {
    fn is(&self, key: &[u8], name: &str) -> bool {
        key.strip_prefix(self.origin_prefix.as_bytes()) == Some(name.as_bytes())
    }

    fn number(&self, bytes: &[u8]) -> Option<i64> {
        match (self.is_binary, bytes.try_into()) {
            (true, Ok(int)) => Some(i32::from_be_bytes(int).into()),
            (true, Err(_)) => bytes.try_into().ok().map(i64::from_be_bytes),
            (false, _) => str::from_utf8(bytes).ok()?.parse().ok(),
        }
    }
}

/// Share groups, Kafka Connect, Kafka Streams, Spring, and Spring's retry topics.
static CONVENTIONS: [Convention; 5] = [
    Convention {
        origin_prefix: "__dlq.errors.",
        prefixes: &["__dlq.errors."],
        is_binary: false,
        keeps_headers: false,
    },
    Convention {
        origin_prefix: "__connect.errors.",
        prefixes: &["__connect.errors."],
        is_binary: false,
        keeps_headers: true,
    },
    Convention {
        origin_prefix: "__streams.errors.",
        prefixes: &["__streams.errors."],
        is_binary: false,
        keeps_headers: true,
    },
    Convention {
        origin_prefix: "kafka_dlt-original-",
        prefixes: &["kafka_dlt-"],
        is_binary: true,
        keeps_headers: true,
    },
    Convention {
        origin_prefix: "kafka_original-",
        prefixes: &[
            "kafka_original-",
            "kafka_exception-",
            "kafka_key-exception-",
            "kafka_dlt-",
            "retry_topic-",
        ],
        is_binary: true,
        keeps_headers: true,
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_valid_origin_is_found() {
        for (headers, expected) in [
            ("trace=a", None),
            ("__dlq.errors.topic=a b", None),
            (
                "__dlq.errors.topic=a,__dlq.errors.partition=2,__dlq.errors.offset=1234",
                Some(("a", Some(2), Some(1234))),
            ),
            (
                "__dlq.errors.topic=a,__dlq.errors.partition=4294967296,__dlq.errors.offset=-1",
                Some(("a", None, None)),
            ),
            ("__dlq.errors.topic=a,__dlq.errors.offset=1,__connect.errors.topic=b", Some(("b", None, None))),
            (
                "kafka_dlt-original-topic=a,kafka_dlt-original-topic=b,kafka_dlt-original-partition=\0\0\0\x02",
                Some(("b", Some(2), None)),
            ),
            (
                "kafka_original-topic=a,kafka_original-partition=2,kafka_original-offset=\0\0\0\0\0\0\x01\0",
                Some(("a", None, Some(256))),
            ),
        ] {
            let pairs = headers.split(',').map(|it| it.split_once('=').unwrap());
            let origin =
                Origin::of(&Vec::from_iter(pairs.map(|(key, value)| (key.into(), Some(value.into())))));
            assert_eq!(
                origin.as_ref().map(|it| (&*it.topic, it.partition, it.offset)),
                expected,
                "{headers}"
            );
        }
    }
}
