//! Released paths that are now re-exports, in the format of the broker's `moved.rs`.
#![expect(unused_imports, reason = "the imports are the test")]

mod to_queen_sim_node {
    use queen_sim::age;
    use queen_sim::client;
    use queen_sim::damage;
    use queen_sim::history;
    use queen_sim::node;
    use queen_sim::oracle;
    use queen_sim::rng;
    use queen_sim::workload;
}
