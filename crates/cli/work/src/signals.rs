//! SIGINT and SIGTERM. The first stops the worker, the second ends its jobs, and the third exits at once.
//!
//! Nothing here waits without a limit, because the network can be silent and standard error can be a full pipe.

use std::sync::mpsc::channel;
use std::time::Duration;
use std::{io, thread};

use queen_client::Control;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::{Handle, Signals};
use signal_hook::low_level::exit;

use super::protocol::KILL_AFTER;
use crate::{Note, pause};

/// After the second signal, the time for releasing messages once the jobs have ended.
const RELEASE_TIME: Duration = Duration::from_secs(3);
const NOTE_TIME: Duration = Duration::from_millis(500);

/// Handles signals until the returned handle is closed. After an exit from here, the supervisors kill the jobs.
///
/// # Errors
/// The handlers or their thread cannot be set up.
pub fn handle(control: Control, note: Note) -> io::Result<Handle> {
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    // A service has nothing to reload, and continues. Any other worker ends with its session.
    if std::env::var_os("NOTIFY_SOCKET").is_some() {
        signals.add_signal(SIGHUP)?;
    }
    let handle = signals.handle();
    thread::Builder::new().spawn(move || {
        let handle = signals.handle();
        for (earlier, _) in signals.forever().filter(|signal| *signal != SIGHUP).enumerate() {
            match earlier {
                0 => {
                    control.stop();
                    try_note(note, "stopping after the running commands; signal again to end them");
                }
                1 => abort(control.clone(), handle.clone(), note),
                _ => exit(1),
            }
        }
    })?;
    Ok(handle)
}

fn abort(control: Control, handle: Handle, note: Note) {
    try_note(note, "ending the running commands");
    control.abort();
    if thread::Builder::new().spawn(move || exit_unless_done(&control, &handle, note)).is_err() {
        exit(1);
    }
}

fn exit_unless_done(control: &Control, handle: &Handle, note: Note) {
    super::wait_until(KILL_AFTER + Duration::from_secs(1), || control.running() == 0);
    pause(RELEASE_TIME);
    if !handle.is_closed() {
        try_note(
            note,
            "exiting without waiting any longer: unacknowledged messages are redelivered when their leases expire",
        );
        exit(1);
    }
}

/// Writes a line on another thread, and waits only briefly for it.
fn try_note(note: Note, text: &'static str) {
    let (sender, written) = channel::<()>();
    let writer = thread::Builder::new().spawn(move || {
        note(text);
        drop(sender);
    });
    if writer.is_ok() {
        written.recv_timeout(NOTE_TIME).unwrap_or_default();
    }
}
