//! The audit line of an administrative or destructive request.
//!
//! Every node that handles the request writes one, because a client could claim that its request was forwarded.

use std::sync::{Arc, OnceLock};

use axum::http::request::Parts;
use queen_http_core::attempt;
use queen_http_core::route::Route;
use queen_record::ids::Tenant;

/// Bytes of a path or body that a line shows.
const SHOWN_BYTES_MAX: usize = 1024;
/// The operations that change nothing, but hand out data in bulk.
const AUDITED_READS: [&str; 1] = ["Export"];

/// Writes its line when it is dropped, so a client that disconnects before the response is recorded too.
#[derive(Debug)]
pub(crate) struct Audit {
    method: &'static str,
    path: String,
    subject: Option<String>,
    is_forwarded: bool,
    tenant: OnceLock<Tenant>,
    body: OnceLock<String>,
    status: OnceLock<u16>,
}

fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.get(..SHOWN_BYTES_MAX).unwrap_or(bytes)).into_owned()
}

impl Audit {
    /// `None` if the route is not audited.
    pub(crate) fn begin(route: &Route, parts: &Parts, subject: Option<&str>) -> Option<Arc<Self>> {
        (route.rules.is_audited() || AUDITED_READS.contains(&route.id)).then(|| {
            let path = parts.uri.path_and_query().map_or("", |path| path.as_str());
            Arc::new(Self {
                method: route.method,
                path: shown(path.as_bytes()),
                subject: subject.map(|subject| shown(subject.as_bytes())),
                is_forwarded: attempt::is_forwarded(&parts.headers),
                tenant: OnceLock::new(),
                body: OnceLock::new(),
                status: OnceLock::new(),
            })
        })
    }

    pub(crate) fn set_tenant(&self, tenant: Tenant) {
        self.tenant.get_or_init(|| tenant);
    }

    /// Runs of whitespace become one space, so that padding cannot push the content out of the line.
    pub(crate) fn set_body(&self, body: &[u8]) {
        let words = body.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        let bytes = words.flat_map(|word| word.iter().chain(b" ")).take(SHOWN_BYTES_MAX);
        self.body.get_or_init(|| shown(bytes.copied().collect::<Vec<_>>().trim_ascii_end()));
    }

    pub(crate) fn set_status(&self, status: u16) {
        self.status.get_or_init(|| status);
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        let tenant = self.tenant.get().filter(|tenant| **tenant != Tenant::DEFAULT);
        tracing::info!(
            target: "audit",
            subject = self.subject.as_deref().unwrap_or_default(),
            tenant = tenant.map(tracing::field::display),
            method = self.method,
            path = self.path,
            body = self.body.get().filter(|body| !body.is_empty()),
            status = self.status.get().copied().unwrap_or_default(),
            forwarded = self.is_forwarded.then_some(true),
            "audit"
        );
    }
}
