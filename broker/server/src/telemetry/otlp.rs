//! Decodes the OpenTelemetry (OTLP) metrics that clients push. Gauges and sums become series on `/metrics`.
//!
//! Messages are read in place, field by field, and only the series are allocated, so no input costs more
//! memory than [`BYTES_MAX`]. Field numbers are those of OpenTelemetry's `metrics.proto`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use protocol::primitives::{DecodeError, Reader};

use crate::metrics::clients::Series;
use crate::metrics::exposition::{escape_label_value, name};
use crate::metrics::registry::is_reserved;

/// The decoded result of one push.
#[derive(Debug, Default)]
pub(crate) struct Pushed {
    pub(crate) series: Vec<Series>,
    pub(crate) dropped: usize,
}

/// The bytes are not valid OTLP metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

impl From<DecodeError> for Malformed {
    fn from(_: DecodeError) -> Self {
        Self
    }
}

/// Most series per client.
const SERIES_MAX: usize = 10_000;
/// Most bytes that one client may take on `/metrics`.
pub(super) const BYTES_MAX: usize = 4 << 20;
/// Most bytes and labels per series.
const SERIES_BYTES_MAX: usize = 8 << 10;
const LABELS_MAX: usize = 32;

/// The suffix of a counter's name.
const TOTAL: &str = "_total";

/// Decodes a push. `client` holds the labels that identify the sender.
pub(crate) fn read(bytes: &[u8], client: &[(&str, String)]) -> Result<Pushed, Malformed> {
    let client = client.iter().map(|(name, value)| (Cow::Borrowed(*name), Cow::Borrowed(value.as_str())));
    let mut decoder = Decoder { client: client.collect(), series: BTreeMap::new(), bytes: 0, dropped: 0 };
    for resource in messages(bytes, 1) {
        decoder.resource(resource?)?;
    }
    let Decoder { series, dropped, .. } = decoder;
    let series = series.into_iter().map(|((name, labels), value)| Series {
        name: name.into(),
        labels: labels.into(),
        value,
    });
    Ok(Pushed { series: series.collect(), dropped })
}

type Attributes<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

struct Decoder<'a> {
    client: Attributes<'a>,
    /// Values by name and labels, so that duplicates collapse.
    series: BTreeMap<(String, String), f64>,
    bytes: usize,
    dropped: usize,
}

impl<'a> Decoder<'a> {
    /// Reads a `ResourceMetrics` message.
    fn resource(&mut self, bytes: &'a [u8]) -> Result<(), Malformed> {
        let mut resource_attributes = Attributes::new();
        for resource in messages(bytes, 1) {
            resource_attributes = attributes(resource?, 1)?;
        }
        for scope in messages(bytes, 2) {
            for metric in messages(scope?, 2) {
                self.metric(metric?, &resource_attributes)?;
            }
        }
        Ok(())
    }

    fn metric(&mut self, bytes: &'a [u8], resource_attributes: &Attributes<'a>) -> Result<(), Malformed> {
        let mut metric_name = String::new();
        for text in messages(bytes, 1) {
            metric_name = name(&String::from_utf8_lossy(text?));
        }
        for field in Fields::of(bytes) {
            match field? {
                (5, Field::Bytes(gauge)) => self.points(gauge, &metric_name, resource_attributes)?,
                (7, Field::Bytes(sum)) => self.sum(sum, &metric_name, resource_attributes)?,
                // Histogram and summary types, which Kafka's clients do not send.
                (9..=11, Field::Bytes(_)) => self.dropped += 1,
                _ => {}
            }
        }
        Ok(())
    }

    fn sum(
        &mut self,
        bytes: &'a [u8],
        metric_name: &str,
        resource_attributes: &Attributes<'a>,
    ) -> Result<(), Malformed> {
        if number(bytes, 2)? != CUMULATIVE {
            self.dropped += messages(bytes, 1).count();
            return Ok(());
        }
        let is_monotonic = number(bytes, 3)? != 0;
        if is_monotonic && !metric_name.ends_with(TOTAL) {
            return self.points(bytes, &format!("{metric_name}{TOTAL}"), resource_attributes);
        }
        self.points(bytes, metric_name, resource_attributes)
    }

    fn points(
        &mut self,
        bytes: &'a [u8],
        metric_name: &str,
        resource_attributes: &Attributes<'a>,
    ) -> Result<(), Malformed> {
        for point in messages(bytes, 1) {
            let point = point?;
            let mut value = None;
            for field in Fields::of(point) {
                match field? {
                    (4, Field::Number(bits)) => value = Some(f64::from_bits(bits)),
                    (6, Field::Number(integer)) => value = Some(integer as i64 as f64),
                    _ => {}
                }
            }
            let point_attributes = attributes(point, 7)?;
            match value {
                Some(value)
                    if self.is_within_limits(metric_name, &point_attributes, resource_attributes)
                        && is_exportable(metric_name, value) =>
                {
                    self.add(metric_name, &point_attributes, resource_attributes, value);
                }
                _ => self.dropped += 1,
            }
        }
        Ok(())
    }

    /// Checks the limits before anything is allocated, because one long attribute may apply to thousands of
    /// points.
    fn is_within_limits(
        &self,
        metric_name: &str,
        point_attributes: &Attributes<'a>,
        resource_attributes: &Attributes<'a>,
    ) -> bool {
        let all = || self.client.iter().chain(point_attributes).chain(resource_attributes);
        let bytes = metric_name.len() + all().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        all().count() <= LABELS_MAX
            && bytes <= SERIES_BYTES_MAX
            && self.bytes + bytes <= BYTES_MAX
            && self.series.len() < SERIES_MAX
    }

    fn add(
        &mut self,
        metric_name: &str,
        point_attributes: &Attributes<'a>,
        resource_attributes: &Attributes<'a>,
        value: f64,
    ) {
        let mut labels = BTreeMap::new();
        // Order: the first label of a name wins. A client cannot override its identity labels, and a point's
        // attributes take precedence over the resource's.
        for (label, text) in self.client.iter().chain(point_attributes).chain(resource_attributes) {
            labels.entry(name(label)).or_insert(text);
        }
        labels.remove("");
        let labels: Vec<String> = labels
            .into_iter()
            .map(|(label, text)| format!("{label}=\"{}\"", escape_label_value(text)))
            .collect();
        let labels = labels.join(",");
        self.bytes += metric_name.len() + labels.len();
        self.series.insert((metric_name.to_owned(), labels), value);
    }
}

fn is_exportable(metric_name: &str, value: f64) -> bool {
    let is_a_total = !metric_name.ends_with(TOTAL) || value >= 0.0;
    !metric_name.is_empty() && !is_reserved(metric_name) && is_a_total
}

/// Reads a message's `KeyValue` fields, stopping at one more than `LABELS_MAX`.
fn attributes(bytes: &[u8], number: u64) -> Result<Attributes<'_>, Malformed> {
    let mut found = Attributes::new();
    for attribute in messages(bytes, number).take(LABELS_MAX + 1) {
        let (mut key, mut value) = (Cow::default(), None);
        for field in Fields::of(attribute?) {
            match field? {
                (1, Field::Bytes(text)) => key = String::from_utf8_lossy(text),
                (2, Field::Bytes(any)) => value = self::value(any)?,
                _ => {}
            }
        }
        found.extend(value.map(|value| (key, value)));
    }
    Ok(found)
}

/// Converts an `AnyValue` to text; `None` for lists, maps and bytes.
fn value(bytes: &[u8]) -> Result<Option<Cow<'_, str>>, Malformed> {
    let mut value = None;
    for field in Fields::of(bytes) {
        value = match field? {
            (1, Field::Bytes(text)) => Some(String::from_utf8_lossy(text)),
            (2, Field::Number(flag)) => Some(Cow::Borrowed(if flag == 0 { "false" } else { "true" })),
            (3, Field::Number(integer)) => Some(Cow::Owned((integer as i64).to_string())),
            (4, Field::Number(bits)) => Some(Cow::Owned(f64::from_bits(bits).to_string())),
            _ => value,
        };
    }
    Ok(value)
}

/// `AGGREGATION_TEMPORALITY_CUMULATIVE`: each value of the sum includes the previous ones.
const CUMULATIVE: u64 = 2;

/// The value of the last numeric field with this number; 0 if there is none.
fn number(bytes: &[u8], number: u64) -> Result<u64, Malformed> {
    let mut found = 0;
    for field in Fields::of(bytes) {
        if let (at, Field::Number(value)) = field?
            && at == number
        {
            found = value;
        }
    }
    Ok(found)
}

/// Iterates over the nested messages or strings in the fields with this number.
fn messages(bytes: &[u8], number: u64) -> impl Iterator<Item = Result<&[u8], Malformed>> {
    Fields::of(bytes).filter_map(move |field| match field {
        Ok((at, Field::Bytes(message))) if at == number => Some(Ok(message)),
        Ok(_) => None,
        Err(malformed) => Some(Err(malformed)),
    })
}

/// Iterates over a Protocol Buffers message's fields and their numbers, stopping at the first malformed one.
struct Fields<'a>(Reader<'a>);

enum Field<'a> {
    /// The bits of a varint or fixed-width value.
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Fields<'a> {
    fn of(bytes: &'a [u8]) -> Self {
        Self(Reader::new(bytes))
    }

    fn field(&mut self) -> Result<(u64, Field<'a>), Malformed> {
        let key = self.0.unsigned_varlong()?;
        if key >> 3 == 0 {
            return Err(Malformed);
        }
        let field = match key & 7 {
            0 => Field::Number(self.0.unsigned_varlong()?),
            1 => Field::Number(self.fixed(8)?),
            2 => {
                let length = self.0.unsigned_varint()? as usize;
                Field::Bytes(self.0.take(length)?)
            }
            5 => Field::Number(self.fixed(4)?),
            // Groups, which have long been deprecated, and invalid wire types.
            _ => return Err(Malformed),
        };
        Ok((key >> 3, field))
    }

    fn fixed(&mut self, bytes: usize) -> Result<u64, Malformed> {
        let mut wide = [0; 8];
        wide[..bytes].copy_from_slice(self.0.take(bytes)?);
        Ok(u64::from_le_bytes(wide))
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u64, Field<'a>), Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.remaining() == 0 {
            return None;
        }
        let field = self.field();
        if field.is_err() {
            self.0 = Reader::new(&[]);
        }
        Some(field)
    }
}

#[cfg(test)]
pub(super) mod tests;
