//! Replaces a configuration when its files change.
//!
//! Files are compared by content, because Kubernetes swaps a symbolic link and copies can keep their modification time.
//! The key pair and the CA file are read separately, so a broken pair does not delay the removal of a CA.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use metrics::{Counter, Gauge, Recorder};
use tracing::{error, info, warn};

use crate::material::{Material, Validity};
use crate::pem::{KeyPairFiles, PemFile, TlsError};

/// A configuration that can read its files again.
pub trait Reload: Send + Sync {
    /// Reads the files, and uses them for new connections if they are valid. Blocks.
    ///
    /// Returns the problems, which are also logged and counted.
    fn reload(&self) -> Vec<TlsError>;
}

/// Reloads `configuration` on a blocking thread at every `interval`, until the future is dropped.
pub async fn reload_every(configuration: Arc<dyn Reload>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let configuration = Arc::clone(&configuration);
        if let Err(error) = tokio::task::spawn_blocking(move || configuration.reload()).await
            && error.is_panic()
        {
            error!(%error, "cannot reload the TLS certificates");
        }
    }
}

/// The files of an endpoint, each with its value of the metric label `certificate`.
pub(crate) struct Files {
    pub(crate) pair: (KeyPairFiles, &'static str),
    pub(crate) authorities: Option<(PemFile, &'static str)>,
}

/// A configuration `C` and the files that it is built from.
#[derive(Debug)]
pub(crate) struct Reloadable<C> {
    /// Names the endpoint in log lines, because two of them can share a file.
    endpoint: &'static str,
    pair: (KeyPairFiles, Gauge),
    authorities: Option<(PemFile, Gauge)>,
    current: ArcSwap<(Material, C)>,
    /// The problems of the last reload, which were logged already.
    reported: ArcSwap<Vec<TlsError>>,
    failures: Counter,
}

impl<C: Clone> Reloadable<C> {
    pub(crate) fn open(
        files: Files,
        recorder: &dyn Recorder,
        build: impl Fn(&Material) -> Result<C, TlsError>,
    ) -> Result<Self, TlsError> {
        let pair = Arc::new(files.pair.0.load()?);
        let authorities = files.authorities.as_ref().map(|(file, _)| file.certificates());
        let material = Material { pair, authorities: authorities.transpose()?.unwrap_or_default() };
        let configuration = build(&material)?;
        let expiry = |label| crate::metrics::expiry(recorder, label);
        let opened = Self {
            endpoint: files.pair.1,
            pair: (files.pair.0, expiry(files.pair.1)),
            authorities: files.authorities.map(|(file, label)| (file, expiry(label))),
            current: ArcSwap::from_pointee((material, configuration)),
            reported: ArcSwap::default(),
            failures: crate::metrics::reload_failures(recorder),
        };
        opened.publish_validity();
        Ok(opened)
    }

    pub(crate) fn current(&self) -> C {
        self.current.load().1.clone()
    }

    pub(crate) fn reload(&self, build: impl Fn(&Material) -> Result<C, TlsError>) -> Vec<TlsError> {
        let old = self.current.load().0.clone();
        let (mut new, mut problems) = (old.clone(), Vec::new());
        match self.pair.0.load() {
            Ok(pair) => new.pair = Arc::new(pair),
            Err(problem) => problems.push(problem),
        }
        if let (Some(problem), None) = (new.own_validity().problem(), old.own_validity().problem())
        {
            problems.push(self.pair.0.certificate.error(problem));
            new.pair = Arc::clone(&old.pair);
        }
        match self.authorities.as_ref().map(|(file, _)| file.certificates()) {
            Some(Ok(authorities)) => new.authorities = authorities,
            Some(Err(problem)) => problems.push(problem),
            None => {}
        }
        if let Err(problem) = self.replace(new.clone(), &build) {
            problems.push(problem);
            // The new CAs may still be usable with the old pair.
            let other = self.replace(Material { pair: old.pair, ..new }, &build).err();
            problems.extend(other.filter(|other| !problems.contains(other)));
        }
        self.report(&problems);
        problems
    }

    fn replace(
        &self,
        material: Material,
        build: impl Fn(&Material) -> Result<C, TlsError>,
    ) -> Result<(), TlsError> {
        if material.is_same(&self.current.load().0) {
            return Ok(());
        }
        let configuration = build(&material)?;
        self.current.store(Arc::new((material, configuration)));
        info!(endpoint = self.endpoint, "reloaded the TLS certificates");
        self.publish_validity();
        Ok(())
    }

    fn report(&self, problems: &[TlsError]) {
        self.failures.increment(u64::from(!problems.is_empty()));
        let reported = self.reported.swap(Arc::new(problems.to_vec()));
        for problem in problems.iter().filter(|problem| !reported.contains(problem)) {
            warn!(
                endpoint = self.endpoint,
                "cannot reload a TLS file, so the previous one stays in use: {problem}"
            );
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "a certificate's time is far below 2^53")]
    fn publish_validity(&self) {
        let material = &self.current.load().0;
        let pair = (&self.pair.0.certificate, &self.pair.1, &material.pair.cert);
        let authorities =
            self.authorities.as_ref().map(|(file, expiry)| (file, expiry, &material.authorities));
        for (file, expiry, certificates) in [pair].into_iter().chain(authorities) {
            let validity = Validity::of(certificates);
            expiry.set(validity.until_s as f64);
            if let Some(problem) = validity.problem() {
                warn!("TLS handshakes may fail: {file} {problem}");
            }
        }
    }
}
