//! The functions of commit `931a046` that take its settings type.
#![expect(clippy::missing_errors_doc, reason = "each function fails as its replacement does")]
#![expect(deprecated, reason = "they take the deprecated type")]

use std::sync::mpsc::Sender;

use metrics::Recorder;
use queen_api::MemoryPressure;
use queen_config::{Environment, NodeSettings, Settings};

use crate::memory;

/// Replaced by [`memory::read_settings`].
pub fn fitted_settings(environment: &Environment) -> anyhow::Result<Settings> {
    memory::read_settings(environment).map(Settings::from)
}

/// Replaced by [`NodeSettings::memory_limit`].
pub fn limit_bytes(settings: &Settings) -> Option<u64> {
    NodeSettings::from(settings).memory_limit()
}

/// Replaced by [`memory::spawn_guard`]. Returns `None` without a memory limit.
pub fn start_guard(
    settings: &Settings,
    recorder: &dyn Recorder,
    publish: impl Fn(MemoryPressure) + Send + 'static,
) -> std::io::Result<Option<Sender<()>>> {
    let guard = memory::spawn_guard(&settings.into(), recorder, publish)?;
    Ok(limit_bytes(settings).map(|_| guard))
}
