//! The stored names, and what each question makes of names that only resemble them.

use super::*;

const ACME: KeyPrefix<'_> = KeyPrefix { key: "acme", separator: "/" };
const HASH: &str = "00000000000000000000000000000abc";

#[test]
fn the_stored_names_are_fixed() {
    // The FNV-1a hash of "a" is 0xe40c292c.
    let keyless =
        Priority::ALL.map(|level| PartitionName::spread(KeyPrefix::default(), "a", level));
    assert_eq!(keyless, ["spread-288", "spread-1000288", "spread-2000288"]);
    assert_eq!(PartitionName::spread(ACME, "a", Priority::Normal), "acme/spread-32");
    assert_eq!(PartitionName::of_one(ACME, 0xabc), format!("acme/spread-one-{HASH}"));
    assert_eq!(
        Priority::ALL.map(|level| PartitionName::of_schedule(KeyPrefix::default(), 0xabc, level)),
        ["schedule", "schedule-high", "schedule-low"].map(|it| format!("spread-{it}-{HASH}"))
    );
    assert_eq!(ACME.before("orders"), "acme/orders");
}

#[test]
fn only_a_whole_last_segment_is_spread() {
    for name in ["spread-0", "a/b/spread-63", "spread-99999999999"] {
        assert!(PartitionName::new(name).is_spread(), "{name}");
    }
    for name in
        ["spread-", "widespread-1", "a:spread-1", "spread-1/a", "a/spread-x", "spread--1", "7"]
    {
        assert!(!PartitionName::new(name).is_spread(), "{name}");
    }
    assert!(PartitionName::new("spread-0").is_keyless_spread());
    assert!(!PartitionName::new("a/spread-0").is_keyless_spread());
}

#[test]
fn a_stem_needs_neither_a_slash_nor_a_number() {
    for (name, stem, has_spread_stem) in [
        ("a/spread-7", Some("a/spread-"), true),
        ("a/spread-", Some("a/spread-"), true),
        ("bedspread-1", Some("bedspread-"), false),
        ("spread-1a", None, false),
    ] {
        let name = PartitionName::new(name);
        assert_eq!((name.stem(), name.has_spread_stem()), (stem, has_spread_stem), "{name:?}");
    }
}

#[test]
fn a_name_has_levels_behind_any_separator() {
    let high = |name| PartitionName::new(name).at_level(Priority::High);
    assert_eq!(high("a:spread-2000007").as_deref(), Some("a:spread-1000007"));
    assert_eq!(["spread-", "spread-99999999999", "orders-7"].map(high), [None, None, None]);

    let others: Vec<_> = PartitionName::new("spread-1000007").other_levels().collect();
    let normal = (Priority::Normal, "spread-7".to_owned());
    assert_eq!(others, [normal, (Priority::Low, "spread-2000007".to_owned())]);
    assert_eq!(PartitionName::new("spread-07").other_levels().count(), 3);
}

#[test]
fn every_name_with_a_hash_is_kept() {
    let colon = KeyPrefix { key: "a", separator: ":" };
    let schedules = Priority::ALL.map(|level| PartitionName::of_schedule(colon, u128::MAX, level));
    for name in schedules.iter().chain([&PartitionName::of_one(ACME, 1)]) {
        assert!(PartitionName::new(name).check_not_kept().is_err(), "{name}");
        assert!(!PartitionName::new(name).is_spread(), "{name}");
    }
    let upper_case = format!("spread-one-{}", HASH.to_uppercase());
    for name in ["spread-1", "spread-one-1", &upper_case, &format!("spread-two-{HASH}")] {
        assert!(PartitionName::new(name).check_not_kept().is_ok(), "{name}");
    }
}

#[test]
fn a_key_ends_at_the_first_separator() {
    assert_eq!(PartitionName::new("acme/eu/spread-1").key_prefix("/"), ACME);
    assert_eq!(PartitionName::new("acme/spread-1").key_prefix("::"), KeyPrefix::default());
}

#[test]
fn a_partition_that_the_broker_has_chosen_is_called_by_its_customer() {
    let phrase = |name: &str| Whereabouts::of(name).phrase(|it| it);
    let unique = format!("a/b/spread-one-{:032x}", 7);
    assert_eq!(phrase("acme/spread-62").as_deref(), Some("customer acme"));
    assert_eq!(phrase(&unique).as_deref(), Some("customer a/b"));
    assert_eq!(phrase("spread-62"), None);
    assert_eq!(phrase(&format!("spread-schedule-high-{:032x}", 7)), None);
    assert_eq!(phrase("acme/spread-one-x").as_deref(), Some("partition acme/spread-one-x"));
}

#[test]
fn a_line_has_its_level_and_its_kind_in_a_name_that_is_no_other_partitions() {
    let acme = KeyPrefix { key: "acme", separator: "/" };
    let line = |kind: &str| PartitionName::line(acme, kind, Priority::High);
    assert_eq!(line("mail.send"), "acme/spread-high-mail.send");
    assert_eq!(line("a/b:c*%"), "acme/spread-high-a%2Fb%3Ac%2A%25");
    let (kept, long) = (format!("spread-one-{:032x}", 7), "k".repeat(500));
    let kinds = ["7", "spread-7", "spread%2D7", "spread-low-x", "\u{e9}", &kept, &long];
    for kind in kinds {
        let text = line(kind);
        let name = PartitionName::new(&text);
        assert!(text.len() < 128 && !name.is_spread() && !name.is_kept(), "{text}");
        assert_eq!((name.prefix_of_line(), name.stem()), (Some("acme/"), None), "{text}");
        assert_eq!(
            name.at_level(Priority::Low),
            Some(PartitionName::line(acme, kind, Priority::Low))
        );
        assert_eq!(Whereabouts::of(&text), Whereabouts::Customer("acme"));
        assert_eq!(kinds.iter().filter(|other| line(other) == text).count(), 1);
    }
}
