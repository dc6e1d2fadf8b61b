//! Filters of dead letters, and the bulk replay.

use super::{Described, Param, described};

const GROUP: Param = ("consumerGroup", "string", "only of this group");
const PARTITION: Param = ("partition", "string", "only of this partition");
const FROM: Param = ("from", "string", "only failed at or after this time");
const TO: Param = ("to", "string", "only failed before this time");

pub(super) const PAGE: &[Param] = &[
    ("queue", "string", "only of this queue"),
    GROUP,
    PARTITION,
    FROM,
    TO,
    ("limit", "int", "rows of a page, 1 to 1000, 100 by default"),
    ("offset", "int", "rows to skip"),
];

const REPLAYED: &str = "{success: bool, dryRun: bool, matched: nat, replayed: nat, remaining: nat, to: time, error: string|null}";

pub(super) const BULK_REPLAY: Described = described(
    "dead letters",
    "Replays the dead letters that match a filter, oldest first in each partition",
    &[
        ("queue", "string", "required"),
        GROUP,
        PARTITION,
        FROM,
        TO,
        ("max", "int", "dead letters to replay at most; 10000 is the default and the limit"),
        ("failedGroupOnly", "bool", "deliver each copy only to the group that failed it"),
        ("dryRun", "bool", "count without replaying"),
    ],
    None,
    &[
        (200, REPLAYED, "repeat the request with this `to` while `remaining` is above 0"),
        (409, REPLAYED, "one dead letter cannot be replayed"),
    ],
);
