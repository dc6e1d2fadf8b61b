//! Released paths that are now re-exports from another crate. They must keep compiling.
//!
//! `cargo xtask api` reads this list, and compares each item in `mod to_CRATE` with the item at the
//! same path in that crate. Write one path on each line. The longest matching path applies.
#![expect(unused_imports, deprecated, reason = "the imports are the test")]

mod to_queen_ops {
    use queen_planner::consume::BatchSettled;
    use queen_planner::consume::BatchStep;
    use queen_planner::consume::Flow;
    use queen_planner::consume::NotUnblocked;
    use queen_planner::consume::QuietStatus;
    use queen_planner::consume::Throttle;
    use queen_planner::consume::UnblockAction;
    use queen_planner::kafka;
    use queen_planner::kv::Expiry;
    use queen_planner::kv::KvAction;
    use queen_planner::kv::KvLost;
    use queen_planner::kv::KvOp;
    use queen_planner::kv::KvOutcome;
    use queen_planner::kv::KvRead;
    use queen_planner::kv::KvRefused;
    use queen_planner::kv::KvResult;
    use queen_planner::kv::Number;
    use queen_planner::kv::READ_BYTES_MAX;
    use queen_planner::stream::Registered;
    use queen_planner::stream::Registration;
    use queen_planner::stream::StateOp;
    use queen_planner::timer::TimerAction;
    use queen_planner::timer::TimerChange;
    use queen_planner::timer::TimerOp;
    use queen_planner::timer::TimerResult;
}

mod to_queen_planner_ingest {
    use queen_planner::caps;
    use queen_planner::catalog;
    use queen_planner::compat::carry_out;
    use queen_planner::consume::Claim;
    use queen_planner::consume::ClaimFrom;
    use queen_planner::consume::Start;
    use queen_planner::draft;
    use queen_planner::ephemeral;
    use queen_planner::filter;
    use queen_planner::kv;
    use queen_planner::limits;
    use queen_planner::overlay;
    use queen_planner::push;
    use queen_planner::stream;
    use queen_planner::timer;
}
