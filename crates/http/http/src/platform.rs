//! What differs between operating systems.

use rustix::event::PollFlags;

/// The poll event of a socket whose peer has closed it.
#[cfg(target_os = "linux")]
pub(crate) const PEER_CLOSED: PollFlags = PollFlags::RDHUP;
#[cfg(not(target_os = "linux"))]
pub(crate) const PEER_CLOSED: PollFlags = PollFlags::HUP;
