//! Rebalances, with time as an argument.

use super::*;

struct Rig {
    groups: Groups<()>,
    now: Instant,
}

fn identity(id: &str, instance: Option<&str>) -> Identity {
    Identity { member_id: id.into(), instance_id: instance.map(Into::into) }
}

fn member(id: &str, generation: i32) -> Member {
    Member { group: "g".into(), generation, identity: identity(id, None) }
}

/// A subscription to one topic with a one-letter name.
fn request(identity: Identity, topic: u8) -> Join {
    Join {
        group: "g".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        identity,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), vec![0, 0, 0, 0, 0, 1, 0, 1, topic].into())],
        retries_with_id: false,
    }
}

fn ready<T>(mut reply: Reply<T>) -> T {
    reply.try_recv().unwrap().unwrap()
}

impl Rig {
    fn new(limits: GroupLimits) -> Self {
        Self { groups: Groups::new(limits), now: Instant::now() }
    }

    /// A stable group in generation 1, led by `b`.
    fn stable(instances: [Option<&str>; 2]) -> Self {
        let mut rig = Self::new(GroupLimits::default());
        let mut a = rig.join(&request(identity("", instances[0]), b't'), "a").unwrap();
        let b = rig.join(&request(identity("", instances[1]), b't'), "b").unwrap();
        assert!(a.try_recv().is_err());
        rig.wait(3);
        assert_eq!((ready(a).members.len(), ready(b).members.len()), (0, 2));
        assert_eq!(rig.heartbeat("a", 1), Ok(()));
        assert_eq!(ready(rig.sync("b", 1).unwrap()), "B");
        rig
    }

    fn join(&mut self, join: &Join, new_id: &str) -> Result<Reply<Joined>, Code> {
        self.groups.join(&(), (join, Client::default(), new_id.into()), self.now)
    }

    fn rejoin(&mut self, id: &str) -> Reply<Joined> {
        self.join(&request(identity(id, None), b't'), "").unwrap()
    }

    fn sync(&mut self, id: &str, generation: i32) -> Result<Reply<Bytes>, Code> {
        let assignments = vec![("a".into(), "A".into()), ("b".into(), "B".into())];
        self.groups.sync(&(), Sync { member: member(id, generation), assignments }, self.now)
    }

    fn heartbeat(&mut self, id: &str, generation: i32) -> Result<(), Code> {
        self.groups.heartbeat(&(), &member(id, generation), self.now)
    }

    fn commit(&mut self, id: &str, generation: i32) -> Result<(), Code> {
        self.groups.check_commit(&(), &member(id, generation), false, self.now)
    }

    fn wait(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.groups.tick(self.now);
    }
}

#[test]
fn a_late_member_gets_its_assignment_during_the_next_rebalance() {
    let mut rig = Rig::stable([None; 2]);
    let leader = rig.rejoin("b");
    assert_eq!(ready(rig.sync("a", 1).unwrap()), "A");
    assert_eq!(
        (rig.heartbeat("a", 1), rig.commit("a", 1)),
        (Err(Code::RebalanceInProgress), Ok(()))
    );
    assert_eq!((ready(rig.rejoin("a")).generation, ready(leader).generation), (2, 2));
    assert_eq!(rig.commit("a", 1), Err(Code::IllegalGeneration));
    assert_eq!(rig.commit("a", 2), Err(Code::RebalanceInProgress));
    assert_eq!(rig.commit("", -1), Err(Code::UnknownMemberId));
}

#[test]
fn silent_members_expire_and_the_empty_group_is_forgotten() {
    let mut rig = Rig::stable([None; 2]);
    rig.wait(9);
    assert_eq!(rig.heartbeat("a", 1), Ok(()));
    rig.wait(1);
    assert_eq!(rig.heartbeat("b", 1), Err(Code::UnknownMemberId));
    assert_eq!(ready(rig.rejoin("a")).leader, "a");
    assert_eq!(rig.groups.remove(&()), Err(Code::NonEmptyGroup));
    rig.wait(10);
    assert_eq!((rig.groups.get(&()).unwrap().state(), rig.commit("", -1)), ("Empty", Ok(())));
    rig.wait(600);
    assert!(rig.groups.get(&()).is_none() && rig.groups.bytes == 0);
}

#[test]
fn heartbeats_alone_do_not_delay_a_rebalance_beyond_its_timeout() {
    let mut rig = Rig::stable([None; 2]);
    let leader = rig.rejoin("b");
    for _ in 0..12 {
        assert_eq!(rig.heartbeat("a", 1), Err(Code::RebalanceInProgress));
        rig.wait(5);
    }
    assert_eq!(ready(leader).members.len(), 1);
    // The leader never sends its assignments.
    for _ in 0..12 {
        assert_eq!(rig.heartbeat("b", 2), Ok(()));
        rig.wait(5);
    }
    assert_eq!(rig.heartbeat("b", 2), Err(Code::UnknownMemberId));
}

#[test]
fn a_static_member_restarts_without_a_rebalance_and_fences_its_predecessor() {
    let mut rig = Rig::stable([Some("one"), Some("two")]);
    let joined = ready(rig.join(&request(identity("", Some("two")), b't'), "c").unwrap());
    assert_eq!((joined.generation, &*joined.leader, joined.members.len()), (1, "b", 0));
    assert_eq!((ready(rig.sync("c", 1).unwrap()), rig.heartbeat("a", 1)), ("B".into(), Ok(())));
    let old = Member { identity: identity("b", Some("two")), ..member("b", 1) };
    assert_eq!(rig.groups.heartbeat(&(), &old, rig.now), Err(Code::FencedInstanceId));
    let _waiting = rig.join(&request(identity("", Some("two")), b'u'), "d").unwrap();
    assert_eq!(rig.heartbeat("a", 1), Err(Code::RebalanceInProgress));
}

#[test]
fn joins_are_checked_against_the_group_and_the_limits() {
    let limits =
        GroupLimits { members: 2, member_bytes: 1000, bytes: 1000, ..GroupLimits::default() };
    let (mut rig, new) = (Rig::new(limits), request(Identity::default(), b't'));
    let issued = ready(rig.join(&Join { retries_with_id: true, ..new.clone() }, "a").unwrap());
    assert_eq!((issued.generation, &*issued.member_id), (-1, "a"));
    let _waiting = rig.rejoin("a");
    let with = |name: &str, size| Join {
        protocols: vec![(name.into(), vec![0; size].into())],
        ..new.clone()
    };
    for (join, code) in [
        (Join { session_timeout_ms: 5999, ..new.clone() }, Code::InvalidSessionTimeout),
        (Join { protocol_type: "connect".into(), ..new.clone() }, Code::InconsistentGroupProtocol),
        (with("sticky", 0), Code::InconsistentGroupProtocol),
        (with("range", 1000), Code::InvalidRequest),
        (with("range", 400), Code::CoordinatorNotAvailable),
        (request(identity("unknown", None), b't'), Code::UnknownMemberId),
    ] {
        assert_eq!(rig.join(&join, "b").err(), Some(code));
    }
    let _waiting = rig.join(&new, "b").unwrap();
    assert_eq!(rig.join(&new, "c").err(), Some(Code::GroupMaxSizeReached));
}
