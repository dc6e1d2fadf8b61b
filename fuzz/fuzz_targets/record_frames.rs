//! Bytes as a payload: frames encode to the same bytes again; as a compressed one: bounded.
#![no_main]

use libfuzzer_sys::fuzz_target;
use queen_record::compress::decompress;
use queen_record::frame::FrameReader;

fuzz_target!(|bytes: &[u8]| {
    let mut frames = FrameReader::new(bytes);
    let mut again = Vec::new();
    while let Some(Ok(frame)) = frames.next() {
        frame.encode(&mut again).expect("it was read from as many bytes");
    }
    assert_eq!(again, bytes[..frames.at()]);
    if bytes.len() < 4096 {
        drop(decompress(bytes));
    }
});
