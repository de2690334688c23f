//! Content negotiation with the HTTP `Accept` header.

/// Whether the header prefers media type `this` to `other`. At equal quality the more specific match wins.
pub fn prefers(accept: &str, this: &str, other: &str) -> bool {
    preference(accept, this) > preference(accept, other)
}

/// The offered type that the header prefers, and among equals the first.
pub(crate) fn choose<'a>(accept: &str, offered: &[&'a str]) -> Option<&'a str> {
    let best = offered.iter().copied().rev().max_by_key(|it| preference(accept, it));
    best.filter(|it| preference(accept, it) > (0, 0))
}

/// The quality of a media type, in thousandths, and the specificity of the range that matched it.
fn preference(accept: &str, media_type: &str) -> (u32, u32) {
    let group = media_type.split('/').next().unwrap_or_default();
    let matching = accept.split(',').filter_map(|range| {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default().to_ascii_lowercase();
        let specificity = match name.strip_suffix("/*") {
            None if name == media_type => 3,
            Some(range_type) if range_type == group => 2,
            Some("*") => 1,
            _ => return None,
        };
        let quality = parts.find_map(|part| part.strip_prefix("q=").or_else(|| part.strip_prefix("Q=")));
        let quality = quality.and_then(|text| text.trim().parse::<f32>().ok()).unwrap_or(1.0);
        Some((specificity, (quality.clamp(0.0, 1.0) * 1000.0) as u32))
    });
    // HTTP: the most specific media range takes precedence.
    let preference = matching.max().filter(|(_, quality)| *quality > 0);
    preference.map_or((0, 0), |(specificity, quality)| (quality, specificity))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrapers_get_their_preferred_format() {
        let plain = |accept: &str| prefers(accept, "text/plain", "application/openmetrics-text");
        for accept in [
            "text/plain;version=0.0.4",
            "text/plain",
            "text/plain, */*",
            "text/*",
            "Text/Plain;q=0.5,*/*;q=0.1",
        ] {
            assert!(plain(accept), "{accept}");
        }
        let prometheus = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.5,\
                          application/openmetrics-text;version=0.0.1;q=0.4,text/plain;version=1.0.0;q=0.3,\
                          text/plain;version=0.0.4;q=0.2,*/*;q=0.1";
        for accept in [
            "",
            "*/*",
            prometheus,
            "application/openmetrics-text, text/plain",
            "application/json",
            "text/plain;q=0",
        ] {
            assert!(!plain(accept), "{accept}");
        }
    }
}
