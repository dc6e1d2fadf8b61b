//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.

use std::io;
use std::sync::Arc;

use queen_io::Disk;

use crate::{Progress, RecoveryOptions, Report, Target, examine_with};

/// Examines a directory. `disk` is only listed and opened for reading.
///
/// # Errors
/// When the directory cannot be listed or read; what is wrong inside of it is in the report.
#[deprecated(note = "use `examine_with`")]
pub fn examine(disk: &Arc<dyn Disk>, target: &Target, progress: &Progress) -> io::Result<Report> {
    examine_with(disk, target, RecoveryOptions::default(), progress)
}

/// One message, without its headers.
#[deprecated(note = "use `describe_message`")]
#[expect(deprecated, reason = "the released signature")]
pub fn describe_frame(offset: u64, frame: &queen_record::frame::FrameRef<'_>) -> crate::Described {
    crate::describe_message(offset, &(*frame).into())
}
