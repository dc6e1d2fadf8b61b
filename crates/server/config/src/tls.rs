//! The TLS settings: which combinations are valid, and which files they name.

use anyhow::{bail, ensure};
use queen_tls::{ClientCertificates, KeyPairFiles, PeerMode, PeerOptions, PemFile};

use crate::{ClientAuth, RaftTls, Replicator, Settings};

/// Rejects contradictory settings. Reads no files.
pub(crate) fn check(settings: &Settings) -> anyhow::Result<()> {
    let is_tls_only = for_http(settings)?.is_some() && !settings.tls_allow_plaintext;
    for_peers(settings)?;
    let connects_with_tls = matches!(mode(settings), Some(PeerMode::Prefer | PeerMode::Require));
    let has_peers = settings.replicator != Replicator::Local
        && !(settings.peers.0.is_empty() && settings.raft_listen.is_empty());
    ensure!(
        !(has_peers && is_tls_only) || connects_with_tls,
        "QUEEN_TLS_CERT_FILE makes the HTTP port TLS-only, but nodes forward requests to that port without TLS: set \
         QUEEN_RAFT_TLS_CA_FILE with QUEEN_RAFT_TLS=prefer or require, or set QUEEN_TLS_ALLOW_PLAINTEXT=true until \
         all nodes have them (docs/tls.md)"
    );
    Ok(())
}

/// The key pair of the HTTP port and its policy for client certificates; `None` for plain HTTP.
///
/// # Errors
/// A setting is given without one that it needs.
pub fn for_http(settings: &Settings) -> anyhow::Result<Option<(KeyPairFiles, ClientCertificates)>> {
    let authorities = file("QUEEN_TLS_CLIENT_CA_FILE", &settings.tls_client_ca_file);
    let Some(pair) = http_pair(settings)? else {
        ensure!(
            authorities.is_none(),
            "QUEEN_TLS_CLIENT_CA_FILE is set without QUEEN_TLS_CERT_FILE: client certificates need TLS on the HTTP port"
        );
        return Ok(None);
    };
    let clients = match (authorities, settings.tls_client_auth) {
        (None, _) => ClientCertificates::Ignored,
        (Some(file), ClientAuth::Optional) => ClientCertificates::Optional(file),
        (Some(file), ClientAuth::Required) => ClientCertificates::Required(file),
    };
    Ok(Some((pair, clients)))
}

/// The options for TLS between nodes; `None` if it is off, or if this node has no cluster.
///
/// # Errors
/// A setting is given without one that it needs.
pub fn for_peers(settings: &Settings) -> anyhow::Result<Option<PeerOptions>> {
    let own = pair(
        ("QUEEN_RAFT_TLS_CERT_FILE", &settings.raft_tls_cert_file),
        ("QUEEN_RAFT_TLS_KEY_FILE", &settings.raft_tls_key_file),
        file("QUEEN_TLS_KEY_FILE", &settings.tls_key_file),
    )?;
    let Some(mode) = mode(settings) else {
        ensure!(
            own.is_none() || settings.raft_tls == RaftTls::Off,
            "QUEEN_RAFT_TLS_CERT_FILE is set without QUEEN_RAFT_TLS_CA_FILE: set the CA that signs the nodes' certificates"
        );
        return Ok(None);
    };
    let Some(authorities) = file("QUEEN_RAFT_TLS_CA_FILE", &settings.raft_tls_ca_file) else {
        bail!(
            "QUEEN_RAFT_TLS={} needs QUEEN_RAFT_TLS_CA_FILE: set the CA that signs the nodes' certificates",
            settings.raft_tls
        );
    };
    let Some(pair) = own.or(http_pair(settings)?) else {
        bail!(
            "QUEEN_RAFT_TLS_CA_FILE is set, but this node has no certificate: set QUEEN_RAFT_TLS_CERT_FILE and \
             QUEEN_RAFT_TLS_KEY_FILE, or QUEEN_TLS_CERT_FILE and QUEEN_TLS_KEY_FILE"
        );
    };
    if settings.replicator == Replicator::Local {
        return Ok(None);
    }
    let options = PeerOptions::new(mode, pair, authorities);
    Ok(Some(match settings.peers.0.get(&settings.node_number()?) {
        Some(own) => options.reached_at(&own.raft).reached_at(&own.http),
        None => options,
    }))
}

pub(crate) fn is_required_of_peers(settings: &Settings) -> bool {
    mode(settings) == Some(PeerMode::Require)
}

fn mode(settings: &Settings) -> Option<PeerMode> {
    match settings.raft_tls {
        RaftTls::Off => None,
        RaftTls::Auto => (!settings.raft_tls_ca_file.is_empty()).then_some(PeerMode::Require),
        RaftTls::Accept => Some(PeerMode::Accept),
        RaftTls::Prefer => Some(PeerMode::Prefer),
        RaftTls::Require => Some(PeerMode::Require),
    }
}

fn http_pair(settings: &Settings) -> anyhow::Result<Option<KeyPairFiles>> {
    pair(
        ("QUEEN_TLS_CERT_FILE", &settings.tls_cert_file),
        ("QUEEN_TLS_KEY_FILE", &settings.tls_key_file),
        None,
    )
}

/// The files of two settings, each given as name and value.
fn pair(
    certificate: (&'static str, &str),
    key: (&'static str, &str),
    default_key: Option<PemFile>,
) -> anyhow::Result<Option<KeyPairFiles>> {
    match (file(certificate.0, certificate.1), file(key.0, key.1), default_key) {
        (None, None, _) => Ok(None),
        (Some(certificate), Some(key), _) | (Some(certificate), None, Some(key)) => {
            Ok(Some(KeyPairFiles { certificate, key }))
        }
        (Some(certificate), None, None) => bail!("{certificate} is set without {}", key.0),
        (None, Some(key), _) => bail!("{key} is set without {}", certificate.0),
    }
}

fn file(setting: &'static str, path: &str) -> Option<PemFile> {
    (!path.is_empty()).then(|| PemFile::new(setting, path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::environment;

    const HTTP: &str = "QUEEN_TLS_CERT_FILE=c QUEEN_TLS_KEY_FILE=k";
    const MEMBER: &str = "QUEEN_RAFT_REPLICATOR=openraft QUEEN_RAFT_PEERS=1=a:1/a:2,2=b:1/b:2";
    const CA: &str = "QUEEN_RAFT_TLS_CA_FILE=ca";

    fn read(parts: &[&str]) -> Result<Settings, String> {
        let words = parts.iter().flat_map(|part| part.split(' '));
        let pairs: Vec<_> = words.map(|pair| pair.split_once('=').unwrap()).collect();
        Settings::read(&environment(&pairs)).map_err(|error| error.to_string())
    }

    #[test]
    fn contradictory_settings_are_rejected() {
        for (parts, expected) in [
            (&["QUEEN_TLS_CERT_FILE=c"][..], "_CERT_FILE=c is set without QUEEN_TLS_KEY_FILE"),
            (&["QUEEN_TLS_KEY_FILE=k"], "_KEY_FILE=k is set without QUEEN_TLS_CERT_FILE"),
            (&["QUEEN_TLS_CLIENT_CA_FILE=ca"], "is set without QUEEN_TLS_CERT_FILE"),
            (&[HTTP, "QUEEN_RAFT_TLS=require"], "require needs QUEEN_RAFT_TLS_CA_FILE"),
            (&[CA], "this node has no certificate"),
            (&[CA, "QUEEN_RAFT_TLS_CERT_FILE=c"], "without QUEEN_RAFT_TLS_KEY_FILE"),
            (&[HTTP, "QUEEN_RAFT_TLS_CERT_FILE=c"], "without QUEEN_RAFT_TLS_CA_FILE"),
            (&[HTTP, MEMBER], "QUEEN_TLS_ALLOW_PLAINTEXT=true"),
            (&[HTTP, MEMBER, CA, "QUEEN_RAFT_TLS=accept"], "QUEEN_TLS_ALLOW_PLAINTEXT=true"),
        ] {
            let error = read(parts).unwrap_err();
            assert!(error.contains(expected), "{parts:?}: {error}");
        }
    }

    #[test]
    fn a_cluster_ca_requires_tls_unless_a_mode_is_set() {
        let mode_of = |parts: &[&str]| mode(&read(parts).unwrap());
        assert_eq!(mode_of(&[HTTP, MEMBER, CA]), Some(PeerMode::Require));
        assert_eq!(mode_of(&[HTTP, MEMBER, CA, "QUEEN_RAFT_TLS=prefer"]), Some(PeerMode::Prefer));
        assert_eq!(mode_of(&[HTTP, MEMBER, "QUEEN_TLS_ALLOW_PLAINTEXT=true"]), None);
        assert_eq!(mode_of(&[HTTP, CA, "QUEEN_RAFT_TLS=off"]), None);
    }
}
