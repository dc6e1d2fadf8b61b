//! The file that a secret comes from, which can be read again at run time.

use std::path::PathBuf;

use anyhow::Context;

use crate::{file, normalize};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SecretFile {
    pub(crate) setting: &'static str,
    pub(crate) path: PathBuf,
}

impl SecretFile {
    pub(crate) fn read(&self, warnings: &mut Vec<String>) -> anyhow::Result<String> {
        let Self { setting, path } = self;
        // That file is empty between rotations. Any other empty secret would turn a protection off.
        let may_be_empty = setting.ends_with("_ACCEPT");
        let text = file::secret(path, may_be_empty)
            .with_context(|| format!("{setting}_FILE={:?}", path.display().to_string()))?;
        Ok(normalize::value(setting, &text, warnings).to_owned())
    }
}
