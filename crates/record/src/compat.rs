//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use crate::frame::{Frame, FrameError, FrameReader, FrameTooLarge, InvalidFrame};
use crate::ids::Uuid;

/// One message, borrowed from its payload.
#[deprecated(note = "use `Frame`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameRef<'a> {
    /// The flags byte as stored; encoding derives it from the fields below and ignores this one.
    pub flags: u8,
    /// Message id.
    pub id: Uuid,
    /// Trace id.
    pub trace: Option<Uuid>,
    /// The client's transactionId, or the text of the message id.
    pub transaction_id: &'a str,
    /// Subject of the producer's token.
    pub producer_sub: Option<&'a str>,
    /// JSON bytes or encrypted envelope.
    pub data: &'a [u8],
    /// Whether `data` is encrypted.
    pub encrypted: bool,
}

impl<'a> From<FrameRef<'a>> for Frame<'a> {
    fn from(frame: FrameRef<'a>) -> Self {
        let FrameRef { id, trace, transaction_id, producer_sub, data, encrypted, .. } = frame;
        Self { trace, producer_sub, encrypted, ..Self::new(id, transaction_id, data) }
    }
}

/// Drops the headers.
impl<'a> From<Frame<'a>> for FrameRef<'a> {
    fn from(frame: Frame<'a>) -> Self {
        let Frame { id, trace, transaction_id, producer_sub, data, encrypted, .. } = frame;
        Self { flags: frame.flags(), id, trace, transaction_id, producer_sub, data, encrypted }
    }
}

impl FrameRef<'_> {
    /// As [`Frame::encode`].
    ///
    /// # Errors
    /// [`FrameTooLarge`], and `out` is unchanged.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<usize, FrameTooLarge> {
        Frame::from(*self).encode(out)
    }
}

/// Walks the frames of a payload, and skips their headers.
#[deprecated(note = "use `FrameReader`")]
#[derive(Clone, Debug)]
pub struct Frames<'a>(FrameReader<'a>);

impl<'a> Frames<'a> {
    /// The frames of `payload`, which is not compressed.
    #[must_use]
    pub fn new(payload: &'a [u8]) -> Self {
        Self(FrameReader::new(payload))
    }

    /// Where the next frame starts.
    #[must_use]
    pub fn at(&self) -> usize {
        self.0.at()
    }
}

impl<'a> Iterator for Frames<'a> {
    type Item = Result<FrameRef<'a>, FrameError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.0.next()?.map(Into::into).map_err(|error| match error {
            InvalidFrame::Layout(error) => error,
            InvalidFrame::Headers(_) => FrameError::Flags(crate::frame::FLAG_HEADERS),
        }))
    }
}
