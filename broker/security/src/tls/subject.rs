//! Formats a certificate's subject as Java does, since Kafka's principal names and mapping rules use that
//! form.

use std::fmt::Write;

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::der_parser::asn1_rs::{Tag, ToDer};
use x509_parser::prelude::FromDer;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The attribute names of RFC 2253. Other attributes are written as OIDs.
const KEYWORDS: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The subject with its last component first, such as `CN=eve,O=Mill\, Inc,C=DE`.
pub(crate) fn subject(certificate: &CertificateDer<'_>) -> Result<String, String> {
    let (_, certificate) = X509Certificate::from_der(certificate).map_err(|error| error.to_string())?;
    Ok(distinguished_name(certificate.subject()))
}

pub(super) fn distinguished_name(name: &X509Name<'_>) -> String {
    let parts = name.iter_rdn().map(|part| {
        let pairs: Vec<String> = part.iter().map(pair).collect();
        pairs.join("+")
    });
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

/// The common name; the most specific one if there are several.
pub(super) fn common_name(name: &X509Name<'_>) -> Option<String> {
    let value = name.iter_common_name().last()?.attr_value();
    text(value.tag(), value.data)
}

fn pair(attribute: &AttributeTypeAndValue<'_>) -> String {
    let number = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == number).map(|(_, keyword)| keyword);
    let value = attribute.attr_value();
    if let (Some(keyword), Some(text)) = (keyword, text(value.tag(), value.data)) {
        return format!("{keyword}={}", escaped(&text));
    }
    let mut pair = format!("{number}=#");
    for byte in value.to_der_vec().expect("writing to a Vec cannot fail") {
        write!(pair, "{byte:02x}").expect("writing to a String cannot fail");
    }
    pair
}

fn text(tag: Tag, data: &[u8]) -> Option<String> {
    match tag {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::NumericString => {
            String::from_utf8(data.to_vec()).ok()
        }
        Tag::T61String => Some(data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let units = data.as_chunks().0.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

fn escaped(text: &str) -> String {
    let last = text.trim_end_matches(' ').len();
    let first = text.len() - text.trim_start_matches(' ').len();
    let mut escaped = String::with_capacity(text.len());
    for (at, char) in text.char_indices() {
        if char == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(char) || at < first || at >= last {
            escaped.push('\\');
        }
        escaped.push(char);
    }
    escaped
}
