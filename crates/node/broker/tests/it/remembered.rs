//! What an acknowledgment means after a restart: the same as without one.

use queen_broker::api::prelude::*;
use queen_broker::api::{AckStatus, DeadLetterQuery, PopRequest};
use queen_model::OptionChanges;

use crate::support::{Rig, T, ids, pop};

/// The id names four messages of which one was delivered; the first of them was filed, and the last came again.
#[tokio::test]
async fn a_message_that_stands_for_others_is_the_one_that_is_given_up() {
    let mut rig = Rig::new();
    let options = OptionChanges::default().dedup_window_seconds(0);
    rig.configure("prices", options).await;
    for price in ["1", "2", "3", "4"] {
        rig.push_payloads("prices", "p", &[("eur", price)]).await;
    }
    let newest = || PopRequest { conflation: Some(true), ..pop("prices", "screen", 1) };
    let taken = rig.consume(newest()).await;
    rig.restart();
    let dead = [("eur", AckStatus::DeadLetter)];
    rig.ack("screen", &taken, &dead).await;
    let query = DeadLetterQuery { tenant: T, limit: 9, ..DeadLetterQuery::default() };
    let letters = rig.api().list_dead_letters(query.into()).await.unwrap().rows;
    let filed: Vec<_> = letters.iter().map(|row| (row.offset, &row.payload[..])).collect();
    assert_eq!(filed, [(3, &b"4"[..])]);
    assert!(ids(&rig.consume(newest()).await).is_empty());
}

#[tokio::test]
async fn an_ack_is_repeated_though_its_lease_was_settled_after_a_restart() {
    let mut rig = Rig::new();
    rig.push("q", "p", &["0", "1", "2"]).await;
    let taken = rig.pop("q", "g", 3).await;
    let first = [("0", AckStatus::Completed)];
    rig.ack("g", &taken, &first).await;
    rig.restart();
    let rest = [("1", AckStatus::Completed), ("2", AckStatus::Completed)];
    rig.ack("g", &taken, &rest).await;
    let again = rig.ack("g", &taken, &first).await;
    assert!(again[0].result.is_ok(), "{again:?}");
}
