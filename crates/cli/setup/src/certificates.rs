//! Renews the certificates of this installation's CA, and keeps all others.

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::authority::{CA_CERTIFICATE, YEAR_S};
use crate::installation::Installation;
use crate::plan::Host;
use crate::written::checksum;

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

impl Installation {
    /// Copies `ca.crt` to the folders. An edited copy only gains what it lacks.
    pub(crate) fn put_ca(&mut self) -> Result<()> {
        let mut trusted = self.directory.read_or_empty(CA_CERTIFICATE)?;
        let before = trusted.clone();
        // The CA always outlives what it has issued, so one alert covers both.
        if self.plan.ca_expires_s < self.plan.expires_s + YEAR_S {
            self.plan.ca_expires_s = self.authority.now_s + 10 * YEAR_S;
            trusted = self.merged(&trusted, &self.authority.certificate(self.plan.ca_expires_s)?);
        }
        self.written.add(&mut self.directory, checksum(&trusted));
        self.directory.put(CA_CERTIFICATE, &trusted);
        let folders = self.plan.hosts.iter().map(|host| host.name.folder());
        for folder in folders.chain(["prometheus".to_owned()]) {
            let name = format!("{folder}/{CA_CERTIFICATE}");
            let found = self.directory.read_or_empty(&name)?;
            if found.is_empty() || found == before || self.written.has(&checksum(&found)) {
                self.directory.put(&name, &trusted);
            } else {
                let merged = self.merged(&found, &trusted);
                if certificates(&merged).count() > certificates(&trusted).count() {
                    self.notes.push(format!("Kept the other certificates in {name}."));
                }
                self.directory.put(&name, merged);
            }
        }
        Ok(())
    }

    pub(crate) fn put_certificate(&mut self, host: &Host) -> Result<()> {
        let name = format!("{}/node.pem", host.name.folder());
        let found = self.directory.read_or_empty(&name)?;
        let is_ours = |(_, der): (_, Vec<u8>)| self.authority.has_issued(&der);
        if found.trim().is_empty() || certificates(&found).any(is_ours) {
            let pem = self.authority.node(&host.name, &self.plan.names, self.plan.expires_s);
            self.directory.put(&name, pem.with_context(|| name.clone())?);
        } else {
            self.notes.push(format!(
                "Kept {name}, which `queen init` did not issue. Replace it yourself, or delete it \
                 and renew."
            ));
        }
        Ok(())
    }

    /// `text` with the certificates of `added`. That of our CA replaces its predecessor.
    fn merged(&self, text: &str, added: &str) -> String {
        let is_ca = |der: &[u8]| self.authority.is_own_certificate(der);
        certificates(added).fold(text.to_owned(), |text, (pem, der)| {
            let same = certificates(&text).find(|(_, it)| *it == der || is_ca(it) && is_ca(&der));
            match same {
                Some((old, _)) => text.replace(old, pem),
                None if text.is_empty() => format!("{pem}\n"),
                None => format!("{}\n{pem}\n", text.trim_end()),
            }
        })
    }
}

/// Each certificate of a PEM file, as its text and as DER.
pub(crate) fn certificates(text: &str) -> impl Iterator<Item = (&str, Vec<u8>)> {
    text.split_inclusive(END).filter_map(|part| {
        let pem = part.get(part.rfind(BEGIN)?..)?;
        let body: String = pem.strip_prefix(BEGIN)?.strip_suffix(END)?.split_whitespace().collect();
        Some((pem, STANDARD.decode(body).ok()?))
    })
}
