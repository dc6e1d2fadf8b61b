//! Certificates from `openssl` and https requests through `curl`.
//!
//! These are the tools that operators use, and they keep a TLS library out of the build of xtask.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::http::Answer;
use crate::process;

const OPENSSL_LIMIT: Duration = Duration::from_mins(1);

/// A certificate and its key.
pub struct KeyPair {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl KeyPair {
    /// A new CA, in the files `NAME.crt` and `NAME.key` in `dir`.
    pub fn authority(dir: &Path, name: &str) -> Result<Self> {
        Self::generate(dir, name, |openssl| {
            openssl.args(["-addext", "keyUsage=critical,keyCertSign"]);
        })
    }

    /// Issues a server and client certificate for `ip`.
    pub fn issue(&self, dir: &Path, name: &str, ip: IpAddr) -> Result<Self> {
        self.issue_for(dir, name, &[ip])
    }

    /// Like [`KeyPair::issue`], for several addresses.
    pub fn issue_for(&self, dir: &Path, name: &str, ips: &[IpAddr]) -> Result<Self> {
        let names: Vec<String> = ips.iter().map(|ip| format!("IP:{ip}")).collect();
        Self::generate(dir, name, |openssl| {
            openssl.arg("-CA").arg(&self.certificate).arg("-CAkey").arg(&self.key);
            openssl.args(["-addext", "basicConstraints=critical,CA:FALSE"]);
            openssl.args(["-addext", "extendedKeyUsage=serverAuth,clientAuth"]);
            openssl.args(["-addext", &format!("subjectAltName={}", names.join(","))]);
        })
    }

    fn generate(dir: &Path, name: &str, extend: impl FnOnce(&mut Command)) -> Result<Self> {
        let [certificate, key] = ["crt", "key"].map(|ending| dir.join(format!("{name}.{ending}")));
        let mut openssl = Command::new("openssl");
        openssl.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]);
        openssl.args(["-noenc", "-days", "1", "-subj", &format!("/CN={name}")]);
        extend(openssl.arg("-out").arg(&certificate).arg("-keyout").arg(&key));
        process::must(&mut openssl, OPENSSL_LIMIT)?;
        Ok(Self { certificate, key })
    }
}

/// Sends one request to a node whose certificate is signed by `ca`.
pub fn call(ca: &Path, (method, url, body): (&str, &str, &str), limit: Duration) -> Result<Answer> {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "-w", "\n%{http_code}", "-X", method, url]);
    if !body.is_empty() {
        curl.args(["-H", "content-type: application/json", "--data-raw", body]);
    }
    let done = process::capture(curl.arg("--cacert").arg(ca), limit)?;
    ensure!(done.status.success(), "{method} {url}: {}", done.text);
    let (body, status) =
        done.text.trim_end().rsplit_once('\n').context("curl printed no status")?;
    Ok(Answer { status: status.parse()?, body: body.into(), ..Answer::default() })
}
