//! Files, reloads and handshakes, over in-memory streams.

use std::fs;
use std::io;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use metrics::NoopRecorder;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{CertificateParams, date_time_ymd};
use tempfile::{TempDir, tempdir};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

use crate::rustls::{ClientConfig, HandshakeKind};
use crate::testing::{Authority, Issued, LOOPBACK, Paths, TlsConnector};
use crate::{
    ClientCertificates, Handshake, PeerMode, PeerOptions, PeerTls, Reload, ServerTls, TlsError,
    accept,
};

struct Pki {
    dir: TempDir,
    ca: Authority,
}

impl Pki {
    fn new(name: &str) -> Self {
        Self { dir: tempdir().unwrap(), ca: Authority::new(name).unwrap() }
    }

    fn issue(&self, name: &str) -> Paths {
        self.issue_with(name, |_| {})
    }

    fn issue_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Paths {
        self.ca.issue_with(LOOPBACK, change).unwrap().write(self.dir.path(), name).unwrap()
    }
}

fn expire(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2001, 1, 1);
}

fn server(paths: &Paths, clients: ClientCertificates) -> Result<Arc<ServerTls>, TlsError> {
    ServerTls::open("http", paths.pair(), clients, &["h2"], &NoopRecorder)
}

/// Connects and reads a byte, which also delivers any session tickets.
async fn visit(server: &ServerTls, client: &Arc<ClientConfig>) -> io::Result<HandshakeKind> {
    let (near, far) = duplex(1 << 16);
    let serve = async {
        let accepted = accept(far, |_| None, Some(server), None).await;
        if let Ok(Handshake::Client(mut stream)) = accepted {
            stream.write_u8(7).await.unwrap();
        }
    };
    let connect = async {
        let connector = TlsConnector::from(Arc::clone(client));
        let mut stream = connector.connect("localhost".try_into().unwrap(), near).await?;
        stream.read_u8().await?;
        Ok(stream.get_ref().1.handshake_kind().unwrap())
    };
    tokio::join!(serve, connect).1
}

async fn link(from: &PeerTls, address: &str, to: &PeerTls) -> Result<(), String> {
    let (near, far) = duplex(1 << 16);
    let (connected, accepted) = tokio::join!(from.connect(address, near), to.accept(far));
    assert_eq!(connected.is_ok(), accepted.is_ok());
    connected.map(drop).map_err(|error| error.to_string())
}

#[test]
fn a_key_without_its_public_key_is_completed_from_the_certificate() {
    // What `keytool -keyalg EC -groupname secp384r1` writes before the 48 bytes of the key.
    const KEYTOOL_HEAD: &str = "ME4CAQAwEAYHKoZIzj0CAQYFK4EEACIENzA1AgEBBDA=";
    let pki = Pki::new("ca");
    let (paths, other) = (pki.issue("node"), pki.issue("other"));
    let (_, full) = paths.pair().read().unwrap();
    let key = [&STANDARD.decode(KEYTOOL_HEAD).unwrap(), &full.secret_der()[35..83]].concat();
    let [begin, end] = ["BEGIN", "END"].map(|word| format!("-----{word} PRIVATE KEY-----"));
    fs::write(&paths.key, format!("{begin}\n{}\n{end}\n", STANDARD.encode(key))).unwrap();
    paths.peer(PeerMode::Require).unwrap();
    let (_, key) = paths.pair().read().unwrap();
    crate::pem::provider().key_provider.load_private_key(key).unwrap();
    let error = Paths { key: paths.key, ..other }.pair().read().unwrap_err().to_string();
    assert!(error.contains("does not match the first certificate in"), "{error}");
}

#[test]
fn a_wrong_file_is_named_with_its_setting() {
    let pki = Pki::new("ca");
    let Issued { certificate, key, .. } = pki.ca.issue(LOOPBACK).unwrap();
    let der = pki.issue("der").authorities().certificates().unwrap().remove(0);
    let section = |label: &str| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
    let cases: [(&str, Vec<u8>, &str); 14] = [
        ("CERT_FILE", b" \n".into(), "is empty"),
        ("CERT_FILE", vec![b'a'; 2 << 20], "is larger than 1 MiB"),
        ("CERT_FILE", der.to_vec(), "is binary (DER"),
        ("CERT_FILE", key.clone().into(), "contains a private key, but no certificate"),
        ("CERT_FILE", certificate[..200].into(), "is truncated"),
        ("CERT_FILE", section("CERTIFICATE").into(), "has an invalid certificate at position 1"),
        ("KEY_FILE", certificate.into(), "contains a certificate, but no private key"),
        ("KEY_FILE", key.clone().into(), "does not match the first certificate in CERT_FILE="),
        ("KEY_FILE", section("ENCRYPTED PRIVATE KEY").into(), "contains an encrypted key"),
        ("KEY_FILE", section("PRIVATE KEY").into(), "contains an invalid or unsupported key"),
        ("KEY_FILE", key.replacen("MI", "!!", 1).into(), "is not valid PEM"),
        ("KEY_FILE", b"text".into(), "contains no PEM private key"),
        ("CA_FILE", b"text".into(), "contains no PEM certificate"),
        ("CA_FILE", key.into(), "contains a private key, but no certificate"),
    ];
    for (setting, content, expected) in cases {
        let paths = pki.issue("node");
        let path = match setting {
            "CERT_FILE" => &paths.certificate,
            "KEY_FILE" => &paths.key,
            _ => &paths.ca,
        };
        fs::write(path, content).unwrap();
        let error = paths.peer(PeerMode::Require).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{setting}={} {expected}", path.display())), "{error}");
    }
    for (key, expected) in [
        (pki.dir.path().join("missing"), "cannot be read"),
        (pki.dir.path().to_owned(), "is a directory"),
        ("/dev/zero".into(), "is not a regular file"),
    ] {
        let error = Paths { key, ..pki.issue("node") }.peer(PeerMode::Require).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn one_file_with_crlf_and_a_bom_may_hold_key_and_certificate() {
    let pki = Pki::new("ca");
    let Issued { certificate, key, ca } = pki.ca.issue(LOOPBACK).unwrap();
    let windows = |text: String| format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let both = windows(key + &certificate);
    let issued = Issued { certificate: both.clone(), key: both, ca: windows(ca) };
    let node = issued.write(pki.dir.path(), "node").unwrap().peer(PeerMode::Require).unwrap();
    assert_eq!(link(&node, "[::1]:7400", &node).await, Ok(()));
}

#[test]
fn a_node_certificate_that_others_would_reject_is_an_error_unless_it_only_expired() {
    let (pki, other) = (Pki::new("ca"), Pki::new("other"));
    let error = |paths: Paths| paths.peer(PeerMode::Accept).unwrap_err().to_string();
    for (usage, missing) in [(ServerAuth, "clientAuth"), (ClientAuth, "serverAuth")] {
        let error =
            error(pki.issue_with("node", |params| params.extended_key_usages = vec![usage]));
        assert!(error.contains(&format!("lacks the extended key usage {missing}")), "{error}");
    }
    let foreign = error(Paths { ca: other.issue("node").ca, ..pki.issue_with("node", expire) });
    assert!(foreign.contains("signed by a CA in CA_FILE="), "{foreign}");

    let paths = pki.issue_with("node", expire);
    let options = PeerOptions::new(PeerMode::Require, paths.pair(), paths.authorities());
    let options = options.reached_at("localhost:1").reached_at("127.0.0.1:2");
    PeerTls::open(options.clone(), &NoopRecorder).unwrap();
    let error = PeerTls::open(options.reached_at("queen-1:3"), &NoopRecorder).unwrap_err();
    assert!(error.to_string().contains("is not valid for queen-1"), "{error}");
}

#[tokio::test]
async fn nodes_verify_each_other_and_follow_a_change_of_ca() {
    let (old, new) = (Pki::new("old"), Pki::new("new"));
    let (a_paths, b_paths) = (old.issue("a"), new.issue("b"));
    let [a, b] = [&a_paths, &b_paths].map(|paths| paths.peer(PeerMode::Require).unwrap());
    assert!(link(&a, "127.0.0.2:1", &a).await.unwrap_err().contains("not valid for name"));
    assert!(link(&a, "localhost:1", &b).await.unwrap_err().contains("UnknownIssuer"));

    let both = old.ca.pem() + &new.ca.pem();
    fs::write(&a_paths.ca, &both).unwrap();
    assert_eq!(a.reload(), []);
    assert!(link(&a, "localhost:1", &b).await.unwrap_err().contains("UnknownCA"));
    fs::write(&b_paths.ca, &both).unwrap();
    assert_eq!(b.reload(), []);
    assert_eq!(link(&a, "localhost:1", &b).await, Ok(()));

    // A node does not drop the CA of its own certificate.
    fs::write(&a_paths.ca, new.ca.pem()).unwrap();
    assert_eq!(a.reload().len(), 1);
    assert_eq!(link(&a, "localhost:1", &a).await, Ok(()));
}

#[tokio::test]
async fn a_half_replaced_or_expired_pair_keeps_the_old_one() {
    let (old, new) = (Pki::new("old"), Pki::new("new"));
    let (paths, next) = (old.issue("node"), new.issue("node"));
    let server = server(&paths, ClientCertificates::Ignored).unwrap();
    let client = |paths: &Paths| Arc::new(paths.client(None).unwrap());

    fs::copy(&next.certificate, &paths.certificate).unwrap();
    assert!(server.reload()[0].to_string().contains("does not match"));
    visit(&server, &client(&paths)).await.unwrap();
    old.issue_with("node", expire);
    assert!(server.reload()[0].to_string().contains("expired"));
    visit(&server, &client(&paths)).await.unwrap();

    fs::copy(&next.certificate, &paths.certificate).unwrap();
    fs::copy(&next.key, &paths.key).unwrap();
    assert_eq!(server.reload(), []);
    visit(&server, &client(&next)).await.unwrap();
    visit(&server, &client(&paths)).await.unwrap_err();
}

#[tokio::test]
async fn a_removed_client_ca_locks_out_even_while_the_pair_is_broken() {
    let (pki, clients) = (Pki::new("ca"), Pki::new("clients"));
    let (paths, identity) = (pki.issue("node"), clients.issue("client"));
    let server = server(&paths, ClientCertificates::Required(identity.authorities())).unwrap();
    let client = Arc::new(paths.client(Some(&identity)).unwrap());
    for _ in 0..2 {
        assert_eq!(visit(&server, &client).await.unwrap(), HandshakeKind::Full);
    }
    fs::write(&identity.ca, pki.ca.pem()).unwrap();
    fs::write(&paths.key, "").unwrap();
    assert_eq!(server.reload().len(), 1);
    assert!(visit(&server, &client).await.unwrap_err().to_string().contains("UnknownCA"));
}

#[tokio::test]
async fn an_optional_certificate_is_verified_when_it_is_presented() {
    let (pki, other) = (Pki::new("ca"), Pki::new("other"));
    let paths = pki.issue("node");
    let server = server(&paths, ClientCertificates::Optional(paths.authorities())).unwrap();
    let client = |identity| Arc::new(paths.client(identity).unwrap());
    visit(&server, &client(None)).await.unwrap();
    visit(&server, &client(Some(&paths))).await.unwrap();
    visit(&server, &client(Some(&other.issue("client")))).await.unwrap_err();
}

#[tokio::test]
async fn a_client_that_claims_to_be_a_node_needs_a_cluster_certificate() {
    let (public, cluster) = (Pki::new("public"), Pki::new("cluster"));
    let (http, raft) = (public.issue("http"), cluster.issue("raft"));
    let clients = server(&http, ClientCertificates::Optional(http.authorities())).unwrap();
    let peers = raft.peer(PeerMode::Require).unwrap();
    for (identity, is_node) in [(None, false), (Some(&http), false), (Some(&raft), true)] {
        let mut client = raft.client(identity).unwrap();
        client.alpn_protocols = vec![crate::peer::PROTOCOL.into(), "h2".into()];
        let (near, far) = duplex(1 << 16);
        let connect = TlsConnector::from(Arc::new(client)).connect("::1".try_into().unwrap(), near);
        let (_client, accepted) =
            tokio::join!(connect, accept(far, |_| None, Some(&clients), Some(&peers)));
        let is_peer = accepted.ok().map(|accepted| matches!(accepted, Handshake::Peer(_)));
        assert_eq!(is_peer, is_node.then_some(true));
    }
}
