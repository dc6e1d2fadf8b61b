//! Network and disk traffic, as the kernel counts it.

use metrics::{Key, Label, Recorder};

use super::METADATA;

/// Updates the counters. A family is absent where the kernel does not provide its file.
pub(super) fn update(recorder: &impl Recorder) {
    let set = |name: &'static str, values: [(&'static str, u64); 2]| {
        for (direction, bytes) in values {
            let key = Key::from_parts(name, vec![Label::new("direction", direction)]);
            recorder.register_counter(&key, &METADATA).absolute(bytes);
        }
    };
    let read = |path| std::fs::read_to_string(path).ok();
    if let Some((received, sent)) = read("/proc/self/net/dev").as_deref().map(network) {
        set("queen_network_bytes_total", [("received", received), ("sent", sent)]);
    }
    if let Some((read, written)) = read("/proc/self/io").as_deref().and_then(disk) {
        set("queen_process_disk_bytes_total", [("read", read), ("written", written)]);
    }
}

/// Bytes received and sent.
fn network(text: &str) -> (u64, u64) {
    let interface = |line: &str| -> Option<(u64, u64)> {
        let (_, columns) = line.rsplit_once(':').filter(|(name, _)| name.trim() != "lo")?;
        let column = |index| columns.split_whitespace().nth(index)?.parse().ok();
        column(0).zip(column(8))
    };
    text.lines().filter_map(interface).fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
}

/// Bytes read and written.
fn disk(text: &str) -> Option<(u64, u64)> {
    let field = |name| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    field("read_bytes:").zip(field("write_bytes:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_counters_are_parsed() {
        let interfaces = "Inter-| Receive\n lo: 9 1 0 0 0 0 0 0 9 1\n eth0: 100 1 0 0 0 0 0 0 200 2\neth1:10 1 0 0 0 0 0 0 20 2";
        assert_eq!(network(interfaces), (110, 220));
        assert_eq!(disk("cancelled_write_bytes: 1\nread_bytes: 2\nwrite_bytes: 3"), Some((2, 3)));
        assert_eq!(disk(""), None);
    }
}
