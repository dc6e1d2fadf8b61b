//! The limits of one plan.

use queen_planner::retention::RetentionTerms;
use queen_planner_ingest::limits::Limits;

/// Limits of one plan.
#[derive(Clone, Copy, Debug)]
pub struct CycleLimits {
    /// Limits of planning.
    pub planning: Limits,
    /// Bytes of effects after which a plan takes no further command.
    pub plan_bytes_max: usize,
    /// Commands that one plan takes.
    pub plan_commands_max: usize,
    /// Rows of deleted queues and groups removed per plan.
    pub sweep_rows_max: u32,
    /// A pop with less time left is answered empty, never claimed.
    pub pop_margin_us: i64,
    /// Seconds after which an unused group leaves memory; 0 never.
    pub idle_unload_s: i64,
    /// Seconds for which a hash is kept whatever the queues' windows say.
    pub hash_window_min_s: i64,
    /// Seconds after which a partition that nobody uses is removed; `None` never.
    pub cleanup_s: Option<i64>,
    /// Proposals of retention that one plan judges.
    pub proposals_max: usize,
    /// Microseconds between two removals of expired keys.
    pub key_sweep_us: i64,
    /// Expired keys that are removed at once.
    pub key_sweep_rows: usize,
}

impl CycleLimits {
    /// What retention goes by.
    pub fn retention_terms(&self) -> RetentionTerms {
        RetentionTerms { hash_window_min_s: self.hash_window_min_s, cleanup_s: self.cleanup_s }
    }
}

impl Default for CycleLimits {
    fn default() -> Self {
        Self {
            planning: Limits::default(),
            plan_bytes_max: 4 * 1024 * 1024,
            plan_commands_max: 4096,
            sweep_rows_max: 4096,
            pop_margin_us: 50_000,
            idle_unload_s: 600,
            hash_window_min_s: 900,
            cleanup_s: Some(30 * 86_400),
            proposals_max: 1024,
            key_sweep_us: 1_000_000,
            key_sweep_rows: 512,
        }
    }
}
