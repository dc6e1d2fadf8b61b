//! `queen push` with input formats and field options.

use super::{Fresh, run};

#[test]
fn every_format_gives_the_same_messages() {
    let fresh = Fresh::new(&[]);
    let csv =
        "\u{feff}sep=;\r\nzip;id\r\n00123;7\r\n;\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    for (flags, input) in [
        ("lines", b"{\"zip\":\"00123\",\"id\":7}\n".to_vec()),
        ("indented", b"{\n  \"zip\": \"00123\",\n  \"id\": 7\n}".to_vec()),
        ("array --format array", b"[\n{\"zip\": \"00123\", \"id\": 7}\n]".to_vec()),
        ("csv --format csv --number-columns id", csv.collect()),
    ] {
        let line = format!("push {flags} --partition-field zip --id-field id");
        let arguments: Vec<&str> = line.split(' ').collect();
        assert_eq!(run(&fresh.url(), &arguments, &input).printed(), "pushed 1, duplicates 0\n");
        assert_eq!(
            run(&fresh.url(), &arguments, &input).warned("skipped 1"),
            "pushed 0, duplicates 1\n"
        );
        assert_eq!(
            fresh.run(&["pop", arguments[1]]).printed(),
            "00123\t0\t7\t{\"zip\":\"00123\",\"id\":7}\n"
        );
    }
}

#[test]
fn a_missing_field_stops_the_push_at_its_line() {
    let fresh = Fresh::new(&[]);
    let done = run(
        &fresh.url(),
        &["push", "q", "--partition-field", "p"],
        b"{\"p\":1}\n\n{}\n{\"p\":2}\n",
    );
    assert_eq!(done.out, "pushed 1, duplicates 0\n");
    assert!(done.failed().starts_with("line 3 has no field \"p\""), "{done:?}");
}
