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
    "components/cells.js",
    "components/chart.js",
    "components/copy.js",
    "components/dialog.js",
    "components/download.js",
    "components/fields.js",
    "components/icons.js",
    "components/list.js",
    "components/move-dialog.js",
    "components/panels.js",
    "components/settings.js",
    "components/shell.js",
    "components/states.js",
    "components/table.js",
    "components/toast.js",
    "icon.svg",
    "index.html",
    "lib/api.js",
    "lib/diff.js",
    "lib/dom.js",
    "lib/draft.js",
    "lib/format.js",
    "lib/json.js",
    "lib/poll.js",
    "lib/render.js",
    "lib/router.js",
    "lib/session.js",
    "lib/text.js",
    "lib/theme.js",
    "main.js",
    "pages/broker.js",
    "pages/cores.js",
    "pages/cores/causes.js",
    "pages/cores/events.js",
    "pages/cores/load-history.js",
    "pages/cores/memory.js",
    "pages/cores/model.js",
    "pages/cores/slow-requests.js",
    "pages/cores/stages.js",
    "pages/cores/tiles.js",
    "pages/group.js",
    "pages/group/deliveries.js",
    "pages/group/members.js",
    "pages/group/reset.js",
    "pages/group/status.js",
    "pages/groups.js",
    "pages/messages.js",
    "pages/messages/deserializers.js",
    "pages/messages/detail.js",
    "pages/messages/payload.js",
    "pages/messages/produce.js",
    "pages/messages/resend.js",
    "pages/messages/scan.js",
    "pages/messages/search-form.js",
    "pages/messages/serializers.js",
    "pages/overview.js",
    "pages/overview/nodes.js",
    "pages/overview/problems.js",
    "pages/overview/traffic.js",
    "pages/security.js",
    "pages/security/acls.js",
    "pages/security/quotas.js",
    "pages/security/users.js",
    "pages/sign-in.js",
    "pages/subject.js",
    "pages/subject/editor.js",
    "pages/subject/source.js",
    "pages/subjects.js",
    "pages/topic.js",
    "pages/topic/dialogs.js",
    "pages/topic/empty.js",
    "pages/topic/health.js",
    "pages/topic/partitions.js",
    "pages/topic/settings.js",
    "pages/topic/tiering.js",
    "pages/topics.js",
    "pages/transactions.js",
    "styles/controls.css",
    "styles/data.css",
    "styles/layout.css",
    "styles/pages.css",
    "styles/theme.css",
    "vendor/uplot/LICENSE",
    "vendor/uplot/uPlot.esm.js",
    "vendor/uplot/uPlot.min.css",
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listed_files_are_found() {
        for (path, expected) in [
            ("/", Some("text/html; charset=utf-8")),
            ("/console/lib/dom.js", Some("text/javascript; charset=utf-8")),
            ("/console/vendor/uplot/LICENSE", Some("text/plain; charset=utf-8")),
            ("/main.js", None),
            ("/console/../Cargo.toml", None),
        ] {
            assert_eq!(find(path).map(|asset| asset.content_type), expected, "{path}");
        }
    }
}
