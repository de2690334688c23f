//! Content negotiation with the HTTP `Accept` header.

/// Whether the header prefers media type `this` to `other`. At equal quality the more specific match wins.
pub(super) fn prefers(accept: &str, this: &str, other: &str) -> bool {
    wanted(accept, this) > wanted(accept, other)
}

/// The quality of a media type, in thousandths, and the specificity of the range that matched it.
fn wanted(accept: &str, kind: &str) -> (u32, u32) {
    let group = kind.split('/').next().unwrap_or_default();
    let named = accept.split(',').filter_map(|range| {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default().to_ascii_lowercase();
        let exactness = match name.strip_suffix("/*") {
            None if name == kind => 3,
            Some(asked) if asked == group => 2,
            Some("*") => 1,
            _ => return None,
        };
        let quality = parts.find_map(|part| part.strip_prefix("q=").or_else(|| part.strip_prefix("Q=")));
        let quality = quality.and_then(|text| text.trim().parse::<f32>().ok()).unwrap_or(1.0);
        Some((exactness, (quality.clamp(0.0, 1.0) * 1000.0) as u32))
    });
    // HTTP: the most specific media range takes precedence.
    let wanted = named.max().filter(|(_, quality)| *quality > 0);
    wanted.map_or((0, 0), |(exactness, quality)| (quality, exactness))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrapers_get_the_form_that_they_ask_for() {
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
