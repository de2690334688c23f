//! The console's files, embedded in the binary.

pub(crate) struct Asset {
    pub(crate) content_type: &'static str,
    pub(crate) bytes: &'static [u8],
}

/// The file for a request's path: `/` for the page, and `/console/NAME` for what it loads.
pub(crate) fn find(path: &str) -> Option<Asset> {
    let name = if path == "/" { "index.html" } else { path.strip_prefix("/console/")? };
    let (_, bytes) = FILES.iter().find(|(file, _)| *file == name)?;
    Some(Asset { content_type: content_type(name), bytes })
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

macro_rules! embed {
    ($($name:literal,)*) => {
        &[$(($name, include_bytes!(concat!("../console/", $name)))),*]
    };
}

static FILES: &[(&str, &[u8])] = embed! {
    "index.html",
};
