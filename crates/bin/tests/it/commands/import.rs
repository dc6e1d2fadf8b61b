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

#[test]
fn a_row_of_totals_is_refused() {
    let fresh = Fresh::new(&[]);
    let push = |last: &str| {
        let input = format!("id;name;amount\n1;Ann;1.000,50\n2;Bob;20\n{last}\n");
        run(&fresh.url(), &["push", "q", "--format", "csv"], input.as_bytes())
    };
    for last in [
        "Total;;1.020,50",
        ";Grand Total:;7",
        ";;1020.5",
        "Yhteensä;2;1 020,50 €",
        "3;x;=SUM(C2:C3)",
    ] {
        let done = push(last);
        assert!(done.failed().starts_with("line 4 looks like a row of totals"), "{done:?}");
        assert_eq!(done.out, "pushed 2, duplicates 0\n");
    }
    for last in ["3;Total Energy;5", "3;Cy;1020.5", "3;;5"] {
        push(last).printed();
    }
}

#[test]
fn partition_values_that_look_alike_get_a_warning() {
    let fresh = Fresh::new(&[]);
    let push = |values: &[&str]| {
        let lines: Vec<String> = values.iter().map(|value| format!("{{\"p\":{value}}}")).collect();
        run(&fresh.url(), &["push", "q", "--partition-field", "p"], lines.join("\n").as_bytes())
    };
    for other in [r#""42 ""#, r#""\u00a042""#, r#""42\u200b""#, "42.0", r#""042""#] {
        let done = push(&["42", other, other]);
        done.warned("and partition \"42\" on line 1 differ only");
        assert!(
            done.said.starts_with("queen: warning: line 2: ") && done.said.lines().count() == 1
        );
    }
    push(&[r#""Acme""#, r#""ACME""#]).warned("line 2: partition \"ACME\" and partition \"Acme\"");
    push(&[r#""42 ""#]).warned("line 1: partition \"42 \" has white space");
    push(&["42", r#""42""#, "420", "4.2", "-42", r#""4 2""#]).printed();
}

#[test]
fn a_file_is_checked_whole_before_its_first_push() {
    let (fresh, dir) = (Fresh::new(&[]), tempfile::tempdir().unwrap());
    let path = dir.path().join("rows.csv");
    let rows: Vec<_> = (1..=250).map(|id| format!("{id},5\n")).collect();
    let push = |last: &str, flags: &str| {
        std::fs::write(&path, format!("id,amount\n{}{last}\n", rows.concat())).unwrap();
        fresh.cli(&format!("push q --format csv --id-field id --file {}{flags}", path.display()))
    };
    for (last, problem) in [
        ("251", "has 1 field"),
        ("Total,1250", "looks like a row of totals"),
        ("7,6", "differs from line 8 but has the same ID"),
    ] {
        let done = push(last, "");
        assert!(done.failed().starts_with(&format!("line 252 {problem}")), "{done:?}");
        assert_eq!(fresh.node.call("GET", "/api/v1/resources/queues/q", "").0, 404);
    }
    assert_eq!(push("7,5", "").warned("skipped 1"), "pushed 250, duplicates 1\n");
    let accepted = push("Total,1250", " --accept-totals");
    assert_eq!(accepted.warned("skipped 250"), "pushed 1, duplicates 250\n");
}

#[test]
fn one_id_may_name_different_rows_only_in_different_partitions() {
    let fresh = Fresh::new(&[]);
    let input = b"{\"id\":1,\"p\":1}\n{\"id\":1,\"p\":2}\n";
    let done = run(&fresh.url(), &["push", "q", "--id-field", "id"], input);
    assert!(done.failed().starts_with("line 2 differs from line 1"), "{done:?}");
    let apart = ["push", "q", "--id-field", "id", "--partition-field", "p"];
    assert_eq!(run(&fresh.url(), &apart, input).printed(), "pushed 2, duplicates 0\n");
}
