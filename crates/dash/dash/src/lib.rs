//! The dashboard: the files of a page, embedded in the program, each under its path; and what a node remembers of itself
//! ([`history`]).
//!
//! The page lies in `page/` as browsers read it: HTML, one stylesheet, JavaScript modules. Nothing is built. It knows the
//! API and nothing of this workspace, and nothing here does I/O: whoever serves it asks for a path.
//!
//! - A1: the page asks nobody but the node that served it, and runs no script but its own: [`POLICY`] says so to the browser.
//! - A2: names and payloads are data. `dom.js` is the only place that makes elements, of values and never of markup.
//! - A3: what a module imports is embedded, and everything in `page/` is.
#![forbid(unsafe_code)]

pub use queen_history as history;

use std::sync::LazyLock;

use xxhash_rust::xxh3::xxh3_64;

/// The `Content-Security-Policy` that the page is to be served with.
///
/// With trusted types no text becomes markup or script, whoever tries.
pub const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; \
     connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
     require-trusted-types-for 'script'; trusted-types 'none'";

/// A file of the page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Its `Content-Type`.
    pub content_type: &'static str,
    /// What it holds.
    pub bytes: &'static [u8],
    /// Its entity tag, with its quotation marks: another one for other bytes.
    pub etag: String,
}

/// The file under a path of the page: `/`, or below `/assets/`.
#[must_use]
pub fn file(path: &str) -> Option<&'static File> {
    let name = match path {
        "/" => PAGE,
        _ => path.strip_prefix("/assets/").filter(|name| *name != PAGE)?,
    };
    FILES.iter().find(|(known, _)| *known == name).map(|(_, file)| file)
}

const PAGE: &str = "index.html";

static FILES: LazyLock<Vec<(&'static str, File)>> = LazyLock::new(|| {
    let file = |(name, bytes): &(&'static str, &'static [u8])| {
        let etag = format!("\"{:016x}\"", xxh3_64(bytes));
        (*name, File { content_type: content_type(name), bytes, etag })
    };
    EMBEDDED.iter().map(file).collect()
});

macro_rules! embedded {
    ($($name:literal)*) => {
        &[$(($name, include_bytes!(concat!("../page/", $name)))),*]
    };
}

static EMBEDDED: &[(&str, &[u8])] = embedded! {
    "index.html"
    "style.css"
    "icon.svg"
    "fonts/OFL.txt"
    "fonts/atkinson-mono.woff2"
    "fonts/atkinson-next.woff2"
    "activity.js"
    "api.js"
    "app.js"
    "browse.js"
    "chart.js"
    "charts.js"
    "comb.js"
    "control.js"
    "dom.js"
    "envelope.js"
    "export.js"
    "filter.js"
    "findings.js"
    "format.js"
    "forms.js"
    "groups.js"
    "history.js"
    "job-actions.js"
    "job-payload.js"
    "job.js"
    "key.js"
    "lag.js"
    "limits.js"
    "members.js"
    "node.js"
    "options.js"
    "parts.js"
    "payload.js"
    "push.js"
    "recorded.js"
    "removal.js"
    "replay.js"
    "retry.js"
    "search.js"
    "selection.js"
    "series.js"
    "standby.js"
    "time.js"
    "watch.js"
    "workers.js"
    "pages/consumers.js"
    "pages/history.js"
    "pages/job.js"
    "pages/key.js"
    "pages/keys.js"
    "pages/letters.js"
    "pages/messages.js"
    "pages/overview.js"
    "pages/partition.js"
    "pages/queue-keys.js"
    "pages/queue.js"
    "pages/queues.js"
    "pages/system.js"
    "pages/timers.js"
    "pages/traces.js"
    "pages/usage.js"
    "pages/workload.js"
};

fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        Some("txt") => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests;
