//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use metrics::Recorder;
use queen_raft::SecurityOptions;
use queen_standby::LinkOptions;

use crate::{ExtendedOptions, Node, NodeOptions, NodeParts, StartError, StorageOptions};

impl Node {
    /// Opens a node and starts its threads. Blocks until it can serve.
    ///
    /// # Errors
    /// Any refusal: nothing of the directory was changed but what recovery may change.
    #[deprecated(note = "use `Node::start`")]
    pub fn open(
        options: &NodeOptions,
        parts: NodeParts,
        recorder: &dyn Recorder,
    ) -> Result<Self, StartError> {
        Self::open_with(options, &StorageOptions::default(), parts, recorder)
    }

    /// Like [`Node::open`], with explicit storage settings.
    ///
    /// # Errors
    /// As [`Node::open`].
    #[deprecated(note = "use `Node::start`")]
    pub fn open_with(
        options: &NodeOptions,
        storage: &StorageOptions,
        parts: NodeParts,
        recorder: &dyn Recorder,
    ) -> Result<Self, StartError> {
        Self::open_secured(options, storage, &SecurityOptions::default(), parts, recorder)
    }

    /// Like [`Node::open_with`], with TLS and token settings for the Raft port.
    ///
    /// # Errors
    /// As [`Node::open`].
    #[deprecated(note = "use `Node::start`")]
    pub fn open_secured(
        options: &NodeOptions,
        storage: &StorageOptions,
        security: &SecurityOptions,
        parts: NodeParts,
        recorder: &dyn Recorder,
    ) -> Result<Self, StartError> {
        Self::open_linked(options, storage, security, LinkOptions::default(), parts, recorder)
    }

    /// Like [`Node::open_secured`], with a link to another cluster.
    ///
    /// # Errors
    /// As [`Node::open`].
    #[deprecated(note = "use `Node::start`")]
    pub fn open_linked(
        options: &NodeOptions,
        storage: &StorageOptions,
        security: &SecurityOptions,
        link: LinkOptions,
        parts: NodeParts,
        recorder: &dyn Recorder,
    ) -> Result<Self, StartError> {
        let extended = ExtendedOptions {
            storage: *storage,
            security: security.clone(),
            link,
            space_account: None,
        };
        Self::start(options, &extended, parts, recorder)
    }
}

/// The earlier form of [`crate::prepare::prepare_pushes`].
///
/// # Errors
/// As its replacement.
#[deprecated(note = "use `prepare_pushes`")]
pub fn prepare(
    tenant: queen_record::ids::Tenant,
    batch: queen_api::PushBatch<'_>,
    ids: &dyn crate::prepare::MintIds,
    zstd_level: i32,
    sealing: queen_cipher::Sealing<'_>,
) -> Result<crate::prepare::Prepared, queen_api::CallError> {
    let mut items = Vec::new();
    let pushes = queen_api::compat::pushes(batch, &mut items);
    crate::prepare::prepare_pushes(tenant, pushes, ids, zstd_level, sealing)
}
