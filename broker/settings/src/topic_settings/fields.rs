//! Turns the rows of the topic config table into the typed fields of `TopicConfig`.

use crate::setting::{Kind, Value};

/// Declares `TOPIC_SETTINGS` and `TopicConfig` from one list of rows, each in one of these forms:
///
/// - `row;` for a config that nothing reads from `TopicConfig`
/// - `row => field: Type;` where a [`FieldType`] that does not match the row's kind is a compile error
/// - `row => field: bool = "element", ...;` for whether a list contains each element
macro_rules! topic_table {
    ($($row:expr $(=> $($field:ident: $type:ty $(= $element:literal)?),+)?;)*) => {
        /// In Kafka's validation order, so that the first of several invalid values is the one reported.
        pub const TOPIC_SETTINGS: &[TopicSetting] = &[$($row),*];

        /// The effective configs of a topic, under Kafka's names. [`TOPIC_SETTINGS`] documents each of them.
        #[derive(Clone, Debug, PartialEq)]
        pub struct TopicConfig {
            $($($(pub $field: $type,)+)?)*
        }

        impl TopicConfig {
            fn read_fields(value_of: impl Fn(&TopicSetting) -> Value) -> Self {
                Self { $($($($field: read_field!(value_of, $row, $type $(, $element)?),)+)?)* }
            }
        }
    };
}

/// Reads one field of `TopicConfig`.
macro_rules! read_field {
    ($value_of:ident, $row:expr, $type:ty) => {{
        const ROW: TopicSetting = $row;
        const _: () = assert!(
            ROW.setting.kind as u8 == <$type as FieldType>::KIND as u8,
            "the field's type does not match the kind of its row"
        );
        <$type as FieldType>::from_value(&$value_of(&ROW)).expect("a parsed value has the kind of its row")
    }};
    ($value_of:ident, $row:expr, $type:ty, $element:literal) => {{
        const ROW: TopicSetting = $row;
        const _: () = assert!(matches!(ROW.setting.kind, Kind::List), "only a list has elements");
        $value_of(&ROW).as_list().is_some_and(|list| list.iter().any(|element| element == $element))
    }};
}

pub(super) use {read_field, topic_table};

/// The Rust type of a topic config.
pub(super) trait FieldType: Sized {
    const KIND: Kind;

    /// Returns `None` if the value is not of [`Self::KIND`].
    fn from_value(value: &Value) -> Option<Self>;
}

impl FieldType for bool {
    const KIND: Kind = Kind::Boolean;

    fn from_value(value: &Value) -> Option<Self> {
        value.as_bool()
    }
}

impl FieldType for i32 {
    const KIND: Kind = Kind::Int;

    fn from_value(value: &Value) -> Option<Self> {
        Self::try_from(value.as_i64()?).ok()
    }
}

impl FieldType for i64 {
    const KIND: Kind = Kind::Long;

    fn from_value(value: &Value) -> Option<Self> {
        value.as_i64()
    }
}

impl FieldType for f64 {
    const KIND: Kind = Kind::Double;

    fn from_value(value: &Value) -> Option<Self> {
        value.as_f64()
    }
}

/// The codec of stored batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionType {
    /// Whatever the producer chose.
    Producer,
    Uncompressed,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl FieldType for CompressionType {
    const KIND: Kind = Kind::String;

    fn from_value(value: &Value) -> Option<Self> {
        Some(match value.as_text()? {
            "uncompressed" => Self::Uncompressed,
            "gzip" => Self::Gzip,
            "snappy" => Self::Snappy,
            "lz4" => Self::Lz4,
            "zstd" => Self::Zstd,
            _ => Self::Producer,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    CreateTime,
    LogAppendTime,
}

impl FieldType for TimestampType {
    const KIND: Kind = Kind::String;

    fn from_value(value: &Value) -> Option<Self> {
        Some(if value.as_text()? == "LogAppendTime" { Self::LogAppendTime } else { Self::CreateTime })
    }
}
