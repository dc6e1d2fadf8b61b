//! Sends the lines of an import, in as many requests as a proxy needs.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Report;
use crate::failure::Failure;
use crate::node::{Call, Cut, Node, Parts};
use crate::retry;

/// A line that is ready to be sent.
pub(super) struct Line {
    /// With its line feed.
    pub(super) text: Vec<u8>,
    /// A dead letter gets its offset only from a message in the same request.
    pub(super) follows_its_message: bool,
    /// The position of the import after this line.
    pub(super) position: String,
}

pub(super) struct Sender<'a> {
    pub(super) node: &'a Node,
    /// The call that returns the position, as when the import is resumed.
    pub(super) resume: Call,
    pub(super) lines: Call,
    pub(super) stored: &'a AtomicU64,
    pub(super) report: &'a mut Report,
}

impl Sender<'_> {
    pub(super) fn send(&mut self, batch: &[Line]) -> Result<(), Failure> {
        let mut parts = Parts::of(batch);
        parts.cut = |_, next| if next.follows_its_message { Cut::Never } else { Cut::Freely };
        loop {
            let unsent = parts.rest;
            let sent = parts.send(self.node, |lines| Ok(self.request(lines)))?;
            let Some((_, result)) = sent else { return Ok(()) };
            let done: Report = match result {
                // A larger request was stored although its connection was cut off.
                Err(error) if error.code.as_deref() == Some("position_mismatch") => {
                    let done: Report = retry::patiently(|| self.node.call(&self.resume))?.read()?;
                    let last = unsent.iter().position(|line| line.position == done.position);
                    parts.rest = unsent.split_at(last.ok_or(error)? + 1).1;
                    done
                }
                result => result?.read()?,
            };
            self.stored.fetch_add((unsent.len() - parts.rest.len()) as u64, Ordering::Relaxed);
            self.report.add(done);
        }
    }

    fn request(&self, lines: &[Line]) -> Call {
        let texts: Vec<&[u8]> = lines.iter().map(|line| &*line.text).collect();
        let call = self.lines.clone().query("from", &self.report.position);
        call.query_some("to", lines.last().map(|line| &line.position)).body(texts.concat())
    }
}
