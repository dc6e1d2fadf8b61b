//! Tells the files that `queen init` has written from those that the operator has edited.

use std::collections::BTreeSet;

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

use crate::directory::Directory;
use crate::plan::Plan;

const RECORD: &str = "authority/written";
/// The files of 0.5.0, which kept no record.
const UNRECORDED: &str = include_str!("../templates/written-0.5.0");

/// The checksums of all versions so far, so that an older copy of a folder is recognized too.
pub(crate) struct Written(BTreeSet<String>);

impl Written {
    pub(crate) fn read(directory: &Directory) -> Result<Self> {
        Ok(Self(directory.read_or_empty(RECORD)?.split_whitespace().map(str::to_owned).collect()))
    }

    pub(crate) fn has(&self, checksum: &str) -> bool {
        self.0.contains(checksum) || UNRECORDED.contains(checksum)
    }

    pub(crate) fn add(&mut self, directory: &mut Directory, checksum: String) {
        self.0.insert(checksum);
        directory.put(RECORD, self.0.iter().flat_map(|it| [it, "\n"]).collect::<String>());
    }
}

/// It ignores empty lines and trailing spaces, which editors change.
pub(crate) fn checksum(text: &str) -> String {
    let lines: Vec<_> = text.lines().map(str::trim_end).filter(|it| !it.is_empty()).collect();
    URL_SAFE_NO_PAD.encode(Sha256::digest(lines.join("\n")))
}

/// The checksum of a host's file without the values that the plan gives it.
pub(crate) fn checksum_of_template(text: &str, plan: &Plan, host: &str) -> String {
    let Plan { data_dir, port, .. } = plan;
    let values = [
        format!("host='{host}'"),
        format!("The node of {host} "),
        format!("data_dir='{data_dir}'"),
        format!("ReadWritePaths=-{data_dir}\n"),
        format!("- {data_dir}:"),
        format!(" PORT={port} "),
        plan.backup_dir_of(host),
    ];
    // With 0.5.0, the operator changed the image's line to upgrade.
    let lines = text.lines().filter(|line| plan.image.is_none() || !line.starts_with("image="));
    let lines = lines.map(str::trim_end).filter(|line| *line != "image=''");
    let text: String = lines.flat_map(|line| [line, "\n"]).collect();
    checksum(&values.iter().fold(text, |text, value| text.replace(value, "@")))
}
