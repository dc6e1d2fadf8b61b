//! A TCP proxy in front of one port of a node. It can break the connections to that port while the node's own still work.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Pass,
    /// Closes a connection as soon as it carries data.
    Close,
    /// Discards all data, like a firewall that drops packets.
    Drop,
    /// Discards the responses on a connection once a request contained this text.
    DropResponsesTo(String),
}

pub(super) struct Proxy {
    address: String,
    /// `None` once the proxy is dropped.
    mode: Arc<Mutex<Option<Mode>>>,
}

impl Proxy {
    pub(super) fn start(address: String, target: String) -> Self {
        let listener = TcpListener::bind(&address).unwrap();
        let mode = Arc::new(Mutex::new(Some(Mode::Pass)));
        let shared = mode.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if shared.lock().unwrap().is_none() {
                    return;
                }
                let Ok(server) = TcpStream::connect(&target) else { continue };
                let is_mute = Arc::new(AtomicBool::new(false));
                for (from, to, is_request) in [(&client, &server, true), (&server, &client, false)]
                {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    let (mode, is_mute) = (shared.clone(), is_mute.clone());
                    std::thread::spawn(move || copy((from, to), is_request, &mode, &is_mute));
                }
            }
        });
        Self { address, mode }
    }

    pub(super) fn set(&self, mode: Mode) {
        *self.mode.lock().unwrap() = Some(mode);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        *self.mode.lock().unwrap() = None;
        // Wakes the listener.
        drop(TcpStream::connect(&self.address));
    }
}

fn copy(
    (mut from, mut to): (TcpStream, TcpStream),
    is_request: bool,
    mode: &Mutex<Option<Mode>>,
    is_mute: &AtomicBool,
) {
    let (mut buffer, mut has_gap) = (vec![0; 64 << 10], false);
    // The other side may have closed the connection already.
    drop(to.set_nodelay(true));
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        let bytes = &buffer[..count];
        let mode = mode.lock().unwrap().clone();
        match mode {
            None | Some(Mode::Close) => break,
            Some(Mode::Drop) => has_gap = true,
            Some(Mode::DropResponsesTo(text)) if is_request => {
                let is_match = bytes.windows(text.len()).any(|window| window == text.as_bytes());
                is_mute.fetch_or(is_match, Ordering::SeqCst);
            }
            Some(Mode::Pass | Mode::DropResponsesTo(_)) => {}
        }
        let is_dropped = has_gap || !is_request && is_mute.load(Ordering::SeqCst);
        if !is_dropped && to.write_all(bytes).is_err() {
            break;
        }
    }
    for stream in [from, to] {
        drop(stream.shutdown(Shutdown::Both));
    }
}
