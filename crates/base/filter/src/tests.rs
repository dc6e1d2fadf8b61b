//! Both forms of the language, its errors and its evaluation.

use std::convert::Infallible;

use proptest::prelude::*;

use super::*;

struct Order;

impl Subject for Order {
    fn queue(&self) -> &'static str {
        "orders"
    }
    fn partition(&self) -> &'static str {
        "acme/7"
    }
    fn transaction_id(&self) -> &'static str {
        "t-1"
    }
    fn header(&self, name: &str) -> Option<&str> {
        (name == "event.type").then_some("paid")
    }
}

fn parse(source: &str) -> Result<Filter, InvalidFilter> {
    Filter::parse(source, Limits::default())
}

fn matches(source: &str, payload: &str) -> bool {
    parse(source).unwrap().matches(&Order, || Ok::<_, Infallible>(payload)).unwrap()
}

#[test]
fn a_large_integer_is_exact_unless_an_earlier_release_has_stored_it() {
    let (id, payload) = ("1234567890123456789", "1234567890123456790");
    assert!(
        !matches(&format!("data = {id}"), payload) && matches(&format!("data > {id}"), payload)
    );
    assert!(matches(&format!("data in (1, -{id})"), &format!("-{id}")));
    assert!(matches(&format!("data < {id}"), "1.5e17"));

    let named = parse(&format!("data = {id}")).unwrap();
    let of_0_7 = r#"[{"field":"data","op":"=","value":1234567890123456800}]"#;
    let rounded = Filter::parse_stored(of_0_7, Limits::NONE).unwrap();
    assert!(rounded.matches(&Order, || Ok::<_, Infallible>(id)).unwrap());
    assert!(rounded.stands_for(&named) && !named.stands_for(&rounded));
    assert_eq!(rounded.to_stored(), of_0_7);
    for filter in [named, rounded] {
        assert_eq!(Filter::parse_stored(&filter.to_stored(), Limits::NONE).unwrap(), filter);
        assert_eq!(parse(&filter.to_string()).unwrap(), filter);
    }
}

#[test]
fn conditions_hold_as_documented() {
    let payload = r#"{"kind":"a","n":10,"f":0.1,"ok":true,"none":null,"dup":1,"dup":2,
        "items":[{"sku":"x-1"},7],"map":{"0":"zero"}}"#;
    let hold = "queue = 'orders'; partition prefix 'acme/'; transactionId !prefix 'x'; \
        headers.event.type == \"paid\"; data exists; data.kind IN ['b', 'a'] AND data.n>=1e1; \
        data.n = 10.0; data.f = 0.1; data.n <> '10'; data.kind < 'b'; data.ok = TRUE; \
        data.none exists; data.none = null; data.items.0.sku prefix 'x-'; data.items.1 > -7; \
        data.map.0 = 'zero'; data.items != 1; data.dup = 2; data.n in (1, 'a', 10)";
    let fail = "data.gone != 1; data.gone exists; data.gone = null; data.gone !prefix 'a'; \
        headers.gone != 'a'; data.n = '10'; data.n < 'z'; data.kind > 0; data.n !prefix 'a'; \
        data.items.2 exists; data.items.+1 exists; data.kind.x exists; data.n < 10; \
        data.kind = 'a' and data.n = 9; data.ok = 1; data.kind = 'zero'; partition = 'acme'";
    for (sources, expected) in [(hold, true), (fail, false)] {
        for source in sources.split(';') {
            assert_eq!(matches(source, payload), expected, "{source}");
        }
    }
}

#[test]
fn escapes_in_a_payload_are_decoded() {
    assert!(matches("data.city = 'München'", r#"{"cit\u0079":"M\u00fcnchen"}"#));
    assert!(matches(r#"data = 'it''s \\ "a"'"#, r#""it's \\ \"a\"""#));
    assert!(!matches("data.a exists", r#"{"a":1"#));
}

#[test]
fn the_payload_is_opened_only_if_it_is_needed() {
    let sealed = |source| parse(source).unwrap().matches(&Order, || Err::<&[u8], _>("sealed"));
    assert_eq!(sealed("headers.event.type exists"), Ok(true));
    assert_eq!(sealed("data.a = 1 and queue = 'other'"), Ok(false));
    assert_eq!(sealed("data.a = 1"), Err("sealed"));
}

#[test]
fn both_forms_give_the_same_filter() {
    let text = parse("data.kind in ('a','b') and headers.type EXISTS and data.n<>1.50").unwrap();
    let list = r#"[["data.kind","in",["a","b"]],["headers.type","exists"],
        {"field":"data.n","op":"!=","value":15e-1}]"#;
    assert_eq!(parse(list).unwrap(), text);
    assert_eq!(
        text.to_string(),
        "data.kind in ('a', 'b') and headers.type exists and data.n != 1.5"
    );
}

#[test]
fn errors_name_the_condition_and_its_field() {
    let deep = format!("data{} exists", ".a".repeat(17));
    let many = vec!["data exists"; 17].join(" and ");
    let values = format!("data.n in ({})", vec!["1"; 65].join(","));
    let long = format!("data = '{}'", "x".repeat(16_384));
    let nested = format!(r#"[["data","=",{}{}]]"#, "[".repeat(8000), "]".repeat(8000));
    for (source, expected) in [
        (" ", "where is empty"),
        ("[]", "where is empty"),
        ("kind = 1", r#"where[0]: invalid field "kind""#),
        ("data exists and offset > 1", r#"where[1]: invalid field "offset""#),
        ("headers.Type exists", "a header name has"),
        ("headers.amount > 5", "always a string"),
        ("partition in ('a', 5)", "always a string"),
        ("data..a exists", "empty key"),
        ("data.a like 'x'", r#"field "data.a": invalid operator "like""#),
        ("data.a = 1 or data.a = 2", "or is not supported"),
        ("data.a = paid", r#"invalid value "paid""#),
        ("data.a = inf", "invalid value"),
        ("data.a = 'x", "no closing '"),
        ("data.a = 1 and", "where[1]: expected a field at the end"),
        ("data.a in (1, 2]", "expected a comma or )"),
        ("data.a in ()", "in needs a list of 1 to 64"),
        ("data.a < true", "< needs a number or a string"),
        ("data.a prefix 1", "prefix needs a string"),
        (r#"[["data.a","exists",false]]"#, "exists takes no value"),
        (r#"[["data.a","="]]"#, "= needs one"),
        (r#"[{"field":"data.a","op":"=","vaule":1}]"#, r#"unknown key "vaule""#),
        (r#"["data.a","=",1]"#, "a condition is"),
        ("[[", "not a valid JSON list"),
        (&deep, "more than 16 levels"),
        (&many, "17 conditions"),
        (&values, "1 to 64 values"),
        (&long, "bytes, and the limit is 16384"),
        (&nested, "invalid value"),
    ] {
        let error = parse(source).unwrap_err().to_string();
        assert!(error.contains(expected) && error.len() < 300, "{source}: {error}");
    }
    assert!(parse(&format!("data{} exists", ".a".repeat(16))).is_ok());
}

proptest! {
    #[test]
    fn a_filter_is_read_back_from_both_forms(text: String, number in prop::num::f64::NORMAL) {
        let list = serde_json::json!([["data.a", "in", [text, number, null]], ["data", ">", number]]);
        let filter = parse(&list.to_string()).unwrap();
        prop_assert_eq!(&parse(&filter.to_json()).unwrap(), &filter);
        prop_assert_eq!(&parse(&filter.to_string()).unwrap(), &filter);
        let payload = serde_json::json!({"a": text}).to_string();
        let equal = serde_json::json!([["data.a", "=", text]]).to_string();
        prop_assert!(matches(&equal, &payload));
    }
}
