//! Who gets in at the raft port of a member, whose time stands still unless nobody has anything to do.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use bytes::BufMut;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use queen_io::{Disk, SimDisk};
use queen_qlog::{DurablePoint, Options, Qlog};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::super::auth::{Role, Tokens, Transcript, nonce};
use super::super::identity::{Boot, DiskId, Greeting, Sighting, Welcome};
use super::super::link::{Listen, Network};
use super::super::member::Cluster;
use super::super::network::{FIRST_RELEASE_REFUSAL, MAGIC, put_reserved, read_frame};
use super::super::replicator::ClusterReplicator;
use super::super::runtime::Tasks;
use super::super::snapshot::{Snapshot, SnapshotSource};
use super::super::start::{ClusterOptions, ClusterParts, start_here};
use super::super::store::tests::Nobody;
use super::super::types::Member;
use super::super::wire::put_blob;
use super::*;

const TOKEN: &str = "the token";
const DISK: DiskId = DiskId(7);

impl SnapshotSource for Nobody {
    fn open(&self) -> BoxFuture<'_, Result<Snapshot, String>> {
        Box::pin(ready(Err("there are none".to_owned())))
    }
}

type Links = UnboundedReceiver<Box<dyn Link>>;

/// A network of one port, whose links the test makes. The test receives the links that the member makes.
struct OnePort(Mutex<Option<Links>>, UnboundedSender<DuplexStream>);

impl Network for OnePort {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Link>>> {
        let (near, far) = duplex(4096);
        let sent = self.1.send(far).map_err(|_| io::ErrorKind::ConnectionRefused.into());
        Box::pin(ready(sent.map(|()| Box::new(near) as Box<dyn Link>)))
    }

    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listen>>> {
        let links = self.0.lock().take();
        let listener = links.map(|links| Box::new(Port(links)) as Box<dyn Listen>);
        Box::pin(ready(listener.ok_or_else(|| io::ErrorKind::AddrInUse.into())))
    }
}

struct Port(Links);

impl Listen for Port {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Box<dyn Link>>> {
        Box::pin(async { self.0.recv().await.ok_or_else(|| io::ErrorKind::BrokenPipe.into()) })
    }
}

/// Starts node 1 on an empty directory. Without peers it is the only voter.
async fn member(network: OnePort, peers: BTreeMap<u64, Member>) -> (Cluster, ClusterReplicator) {
    let (disk, dir) = (Arc::new(SimDisk::new()), Path::new("/data"));
    disk.create_dir(dir).unwrap();
    let options = Options { fsync_threads: 0, ..Options::new(dir.join("qlog")) };
    let (qlog, recovery) = Qlog::open(disk.clone(), options, &DurablePoint::default()).unwrap();
    let found = crate::examine(recovery, queen_model::KINDS_VERSION).unwrap();
    let parts = ClusterParts {
        disk,
        qlog,
        last: (found.cut.last, 0),
        durable: (EntryIndex(0), 0),
        owners: Box::new(Nobody),
        made: found.made,
        version: queen_model::FLOOR_VERSION,
        wake: Arc::new(|| ()),
        failed: Arc::new(|reason| panic!("{reason}")),
        restart: Arc::new(|reason| panic!("{reason}")),
        draw: Arc::new(|| DISK.0),
        now_ms: 0,
        snapshots: Arc::new(Nobody),
        errands: Arc::new(()),
    };
    let options = ClusterOptions {
        dir: dir.to_owned(),
        node: 1,
        peers,
        listen: Some(([127, 0, 0, 1], 7400).into()),
        token: TOKEN.to_owned(),
        join: false,
        force_recover: false,
        heartbeat: Duration::from_millis(100),
        election: Duration::from_secs(1),
        cache_bytes_max: 1 << 20,
        promote_lag_max: 100,
        log_keep: 100,
        purge_hold: Duration::from_secs(1),
        catalogue: queen_model::KINDS_VERSION,
    };
    start_here(&options, parts, Arc::new(network), Arc::new(|| Duration::ZERO)).await.unwrap()
}

/// Node 1 while it waits for node 2, whose part the test plays.
struct Rig {
    links: UnboundedSender<Box<dyn Link>>,
    dialed: UnboundedReceiver<DuplexStream>,
    tasks: Tasks,
    _running: (Cluster, ClusterReplicator),
}

impl Rig {
    async fn start() -> Self {
        let ((links, port), (dials, dialed)) = (unbounded_channel(), unbounded_channel());
        let peers = [1, 2].map(|node| (node, Member::at("raft:1", "http:1"))).into();
        let tasks = Tasks::new(1);
        let running = tasks.spawn(member(OnePort(Mutex::new(Some(port)), dials), peers));
        Self { links, dialed, tasks, _running: running.await.unwrap() }
    }

    /// Connects and sends the first frame. Returns the link and the response.
    async fn connect(&self, first: &[u8]) -> (DuplexStream, (u8, Bytes)) {
        let (mut near, far) = duplex(4096);
        assert!(self.links.send(Box::new(far)).is_ok());
        let response = exchange(&mut near, first).await;
        (near, response)
    }

    /// Runs a handshake up to the challenge.
    async fn open(&self) -> (DuplexStream, Transcript) {
        let (link, (found, challenge)) = self.connect(&first(kind::OPEN, &[7; 32])).await;
        assert_eq!(found, kind::CHALLENGE);
        let challenge = (*challenge).try_into().unwrap();
        (link, Transcript { dialer: 2, listener: 1, nonce: [7; 32], is_tls: false, challenge })
    }

    /// Refuses node 1's next connections as the first release does. Returns whether any of them carried the token.
    async fn leaks_token(&mut self) -> bool {
        let mut leaks = false;
        for _ in 0..5 {
            let mut link = self.dialed.recv().await.unwrap();
            let (_, body) = read_frame(&mut link, HELLO_BYTES_MAX).await.unwrap();
            leaks |= body.windows(TOKEN.len()).any(|bytes| bytes == TOKEN.as_bytes());
            let refusal =
                frame(kind::REFUSED, |out| out.put_slice(FIRST_RELEASE_REFUSAL.as_bytes()));
            link.write_all(&refusal).await.unwrap();
        }
        leaks
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.tasks.end();
    }
}

async fn exchange(link: &mut DuplexStream, request: &[u8]) -> (u8, Bytes) {
    link.write_all(request).await.unwrap();
    read_frame(link, HELLO_BYTES_MAX).await.unwrap()
}

fn greeting() -> Greeting {
    let now = Sighting { boot: Boot { count: 1, nonce: 1 }, term: 0, end: 0 };
    Greeting { disk: DiskId(8), now, means: Some(DISK), seen: None }
}

/// A first frame from node 2 to node 1.
fn first(kind: u8, rest: &[u8]) -> Vec<u8> {
    frame(kind, |out| {
        out.put_slice(&MAGIC);
        out.put_u64_le(2);
        out.put_u64_le(1);
        out.put_slice(rest);
    })
}

/// The first frame of the first release.
fn hello() -> Vec<u8> {
    let mut rest = Vec::new();
    put_blob(&mut rest, TOKEN.as_bytes());
    greeting().put(&mut rest);
    first(kind::HELLO, &rest)
}

fn proof(transcript: &Transcript, token: &str, role: Role) -> Vec<u8> {
    let mut message = Vec::new();
    put_reserved(&mut message);
    greeting().put(&mut message);
    frame(kind::PROOF, |out| {
        transcript.sign(&Tokens::new(token, "").current(), role, &message, out);
    })
}

#[tokio::test(start_paused = true)]
async fn only_a_fresh_proof_of_the_token_is_accepted_and_returned() {
    let rig = Rig::start().await;
    let (mut link, transcript) = rig.open().await;
    let valid = proof(&transcript, TOKEN, Role::Dialer);
    let (found, signed) = exchange(&mut link, &valid).await;
    assert_eq!(found, kind::ANSWER);
    let token = Tokens::new(TOKEN, "").current();
    assert!(transcript.verify(&token, Role::Listener, &signed).is_some());

    let refused = (kind::REFUSED, Bytes::from("node 2 has a different QUEEN_RAFT_TOKEN"));
    assert_eq!(exchange(&mut rig.open().await.0, &valid).await, refused, "a replay");
    for (token, role) in [("another", Role::Dialer), ("", Role::Dialer), (TOKEN, Role::Listener)] {
        let (mut link, transcript) = rig.open().await;
        let invalid = proof(&transcript, token, role);
        assert_eq!(exchange(&mut link, &invalid).await, refused, "{token:?} {role:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_listener_that_returns_the_dialers_proof_gets_no_request() {
    let mut rig = Rig::start().await;
    let mut link = rig.dialed.recv().await.unwrap();
    assert_eq!(read_frame(&mut link, HELLO_BYTES_MAX).await.unwrap().0, kind::OPEN);
    let (found, signed) =
        exchange(&mut link, &frame(kind::CHALLENGE, |out| out.extend(nonce()))).await;
    assert_eq!(found, kind::PROOF);
    let reflected = frame(kind::ANSWER, |out| {
        out.put_slice(&signed[..=32]);
        Welcome::Known {
            disk: DiskId(8),
            now: greeting().now,
            catalogue: queen_model::KINDS_VERSION,
        }
        .put(out);
    });
    link.write_all(&reflected).await.unwrap();
    assert_eq!(link.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_token_is_neither_sent_nor_accepted_in_clear() {
    let mut rig = Rig::start().await;
    let (_, (found, reason)) = rig.connect(&hello()).await;
    assert_eq!(found, kind::REFUSED);
    assert!(reason.ends_with(b"upgrade node 2"), "{reason:?}");
    assert!(!rig.leaks_token().await);
}

#[tokio::test(start_paused = true)]
async fn a_member_below_the_floor_gets_no_request_and_is_refused() {
    let mut rig = Rig::start().await;
    let mut link = rig.dialed.recv().await.unwrap();
    let (_, open) = read_frame(&mut link, HELLO_BYTES_MAX).await.unwrap();
    let challenge = nonce();
    exchange(&mut link, &frame(kind::CHALLENGE, |out| out.extend(challenge))).await;
    let nonce = open[open.len() - 32..].try_into().unwrap();
    let transcript = Transcript { dialer: 1, listener: 2, nonce, is_tls: false, challenge };
    let mut message = Vec::new();
    put_reserved(&mut message);
    let catalogue = queen_model::FLOOR_VERSION - 1;
    Welcome::Known { disk: DiskId(8), now: greeting().now, catalogue }.put(&mut message);
    let token = Tokens::new(TOKEN, "").current();
    let answer = frame(kind::ANSWER, |out| transcript.sign(&token, Role::Listener, &message, out));
    link.write_all(&answer).await.unwrap();
    assert_eq!(link.read(&mut [0]).await.unwrap(), 0);

    let (mut link, transcript) = rig.open().await;
    let (found, reason) = exchange(&mut link, &proof(&transcript, TOKEN, Role::Dialer)).await;
    assert_eq!(found, kind::REFUSED);
    assert!(reason.ends_with(b"upgrade node 2"), "{reason:?}");
}

/// Whether the other side keeps a link that it said nothing over.
async fn is_open(link: &mut DuplexStream) -> bool {
    // A task that reads much without a pause is told to wait.
    tokio::task::yield_now().await;
    link.read(&mut [0]).now_or_never().is_none()
}

#[tokio::test(start_paused = true)]
async fn the_oldest_stranger_makes_way_for_whoever_comes() {
    let (links, port) = unbounded_channel::<Box<dyn Link>>();
    let tasks = Tasks::new(1);
    let network = OnePort(Mutex::new(Some(port)), unbounded_channel().0);
    let running = tasks.spawn(member(network, BTreeMap::new())).await.unwrap();
    let dial = || {
        let (near, far) = duplex(4096);
        assert!(links.send(Box::new(far)).is_ok());
        near
    };
    let began = Instant::now();
    let mut strangers: Vec<DuplexStream> = (0..STRANGERS_MAX).map(|_| dial()).collect();
    let mut caller = dial();
    let (_, challenge) = exchange(&mut caller, &first(kind::OPEN, &[7; 32])).await;
    let challenge = (*challenge).try_into().unwrap();
    let transcript =
        Transcript { dialer: 2, listener: 1, nonce: [7; 32], is_tls: false, challenge };
    let (kind, welcome) = exchange(&mut caller, &proof(&transcript, TOKEN, Role::Dialer)).await;
    assert_eq!(kind, kind::ANSWER, "{welcome:?}");
    assert_eq!(strangers.remove(0).read(&mut [0]).await.unwrap(), 0);

    // Whoever has greeted is no stranger: there is room for one more.
    strangers.push(dial());
    for (at, stranger) in strangers.iter_mut().enumerate() {
        assert!(is_open(stranger).await, "stranger {at} is sent away");
    }
    strangers.push(dial());
    assert_eq!(strangers.remove(0).read(&mut [0]).await.unwrap(), 0);
    assert!(is_open(&mut strangers[0]).await && is_open(&mut caller).await);
    assert!(began.elapsed() < HELLO_TIME_MAX, "they went because their time was over");
    tasks.end();
    drop(running);
}
