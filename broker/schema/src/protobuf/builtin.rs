//! The files that clients import without registering them.

use prost_reflect::DescriptorPool;

use super::ast::File;
use super::descriptor::reader;
use super::parser;
use crate::error::SchemaError;

pub(super) fn find(path: &str) -> Option<Result<File, SchemaError>> {
    if let Some((_, text)) = TEXTS.iter().find(|(name, _)| *name == path) {
        return Some(parser::parse(text));
    }
    // The library has the files of `google/protobuf`.
    let pool = DescriptorPool::global();
    pool.get_file_by_name(path).map(|file| reader::read(&file.encode_to_vec(), &pool))
}

macro_rules! embed {
    ($directory:literal, $path:literal) => {
        ($path, include_str!(concat!("../../", $directory, "/", $path)))
    };
}

const TEXTS: &[(&str, &str)] = &[
    embed!("proto", "confluent/meta.proto"),
    embed!("proto", "confluent/type/decimal.proto"),
    embed!("proto", "confluent/type/variant.proto"),
    embed!("proto", "confluent/types/decimal.proto"),
    embed!("vendor", "google/type/calendar_period.proto"),
    embed!("vendor", "google/type/color.proto"),
    embed!("vendor", "google/type/date.proto"),
    embed!("vendor", "google/type/datetime.proto"),
    embed!("vendor", "google/type/dayofweek.proto"),
    embed!("vendor", "google/type/decimal.proto"),
    embed!("vendor", "google/type/expr.proto"),
    embed!("vendor", "google/type/fraction.proto"),
    embed!("vendor", "google/type/interval.proto"),
    embed!("vendor", "google/type/latlng.proto"),
    embed!("vendor", "google/type/localized_text.proto"),
    embed!("vendor", "google/type/money.proto"),
    embed!("vendor", "google/type/month.proto"),
    embed!("vendor", "google/type/phone_number.proto"),
    embed!("vendor", "google/type/postal_address.proto"),
    embed!("vendor", "google/type/quaternion.proto"),
    embed!("vendor", "google/type/timeofday.proto"),
];
