//! Items of commit `931a046` that have been replaced.
#![expect(deprecated, reason = "they take deprecated types")]

/// Replaced by [`crate::logging::init`].
///
/// # Errors
/// As its replacement.
pub fn start(settings: &queen_config::Settings) -> anyhow::Result<()> {
    crate::logging::init(&settings.into())
}
