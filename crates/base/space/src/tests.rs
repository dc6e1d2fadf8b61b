//! The account over a simulated volume of 1,000 MiB.

use std::sync::Arc;

use queen_io::{SimDisk, Space};

use crate::{Account, Marks, Purpose};

const MIB: u64 = 1 << 20;

struct Volume {
    disk: SimDisk,
    account: Account,
}

impl Volume {
    fn at(used_mib: u64) -> Self {
        let disk = SimDisk::new();
        let account = Account::new(Arc::new(disk.clone()), "/".into(), Marks::default());
        let volume = Self { disk, account };
        volume.set(used_mib);
        volume
    }

    fn set(&self, used_mib: u64) {
        let available = (1000 - used_mib) * MIB;
        self.disk.set_space(Space { used: used_mib * MIB, available, files_percent: 0 });
        self.account.measure().unwrap();
    }
}

#[test]
fn the_gate_closes_high_and_opens_low() {
    let volume = Volume::at(0);
    for (used, is_full) in
        [(840, false), (841, true), (840, true), (791, true), (790, false), (840, false)]
    {
        volume.set(used);
        assert_eq!(volume.account.is_full(), is_full, "{used}");
        assert_eq!(volume.account.admit(0), !is_full);
    }
    volume.disk.set_space(Space { used: MIB, available: 99 * MIB, files_percent: 85 });
    volume.account.measure().unwrap();
    assert!(volume.account.is_full(), "inodes count too");
}

#[test]
fn the_pending_rows_of_all_groups_count_as_used() {
    let volume = Volume::at(600);
    let groups = [(); 2].map(|()| volume.account.reserve_for_checkpoints());
    for (each_mib, is_full) in [(120, false), (125, true), (100, true), (99, false), (9999, true)] {
        for group in &groups {
            group.set(each_mib * MIB, 0);
        }
        volume.set(600);
        assert_eq!(volume.account.is_full(), is_full, "{each_mib}");
    }
    drop(groups);
    volume.set(600);
    assert!(!volume.account.is_full());
}

#[test]
fn pushes_leave_the_reserve_and_what_is_claimed() {
    let volume = Volume::at(600);
    let account = &volume.account;
    let claim = account.claim(Purpose::Rewrite, 200 * MIB).unwrap();
    assert!(account.admit(180 * MIB) && !account.admit(5 * MIB) && account.admit(4 * MIB));
    // What the copy has written is not subtracted twice.
    claim.wrote(60 * MIB);
    volume.set(660);
    assert!(!account.admit(185 * MIB) && account.admit(184 * MIB));
}

#[test]
fn a_copy_above_the_limit_does_not_close_the_gate() {
    let volume = Volume::at(820);
    let claim = volume.account.claim(Purpose::Rewrite, 100 * MIB).unwrap();
    claim.wrote(100 * MIB);
    volume.set(920);
    assert!(volume.account.admit(MIB));
    volume.set(945);
    assert!(volume.account.is_full(), "other data does");
}

#[test]
fn copies_take_turns_unless_there_is_ample_room() {
    for (used, at_once) in [(500, 7), (700, 2), (790, 1), (900, 1)] {
        let volume = Volume::at(used);
        let claim = || volume.account.claim(Purpose::Rewrite, 20 * MIB);
        let claims: Vec<_> = std::iter::from_fn(|| claim().ok()).collect();
        assert_eq!(claims.len(), at_once, "{used}");
        assert!(claim().is_err_and(crate::NoRoom::is_busy));
        drop(claims);
        assert!(claim().is_ok());
    }
}

#[test]
fn small_copies_share_a_turn_unless_they_would_cross_the_limit() {
    for (used, at_once) in [(820, 15), (836, 4), (900, 15)] {
        let volume = Volume::at(used);
        let claims = std::iter::from_fn(|| volume.account.claim(Purpose::Rewrite, MIB).ok());
        assert_eq!(claims.collect::<Vec<_>>().len(), at_once, "{used}");
    }
}

#[test]
fn a_refusal_never_shows_as_much_left_as_is_needed() {
    let no_room = Volume::at(900).account.check(Purpose::Checkpoint, 100 * MIB + 1).unwrap_err();
    let text = "100.1 MiB are needed on the data directory's volume, 100.0 MiB are left";
    assert_eq!(no_room.to_string(), text);
}

#[test]
fn only_a_checkpoint_may_use_the_reserves() {
    let volume = Volume::at(980);
    let reserve = volume.account.reserve_for_checkpoints();
    reserve.set(2 * MIB, 2 * MIB);
    for purpose in [Purpose::StoreMerge, Purpose::Lasting, Purpose::Required, Purpose::Rewrite] {
        assert!(volume.account.check(purpose, MIB).is_err(), "{purpose:?}");
    }
    assert!(volume.account.check(Purpose::Checkpoint, 20 * MIB).is_ok());
    assert!(volume.account.check(Purpose::Checkpoint, 21 * MIB).is_err());
}

#[test]
fn a_job_runs_once_the_space_that_its_refusal_names_is_freed() {
    let purposes = [Purpose::Lasting, Purpose::Backup, Purpose::Rewrite, Purpose::Merge];
    let mut refused = 0;
    for (purpose, used) in purposes.into_iter().flat_map(|it| [(it, 700), (it, 830)]) {
        let volume = Volume::at(used);
        let Err(no_room) = volume.account.check(purpose, 200 * MIB) else { continue };
        assert!(!no_room.is_busy());
        let missing_mib = (no_room.wanted - no_room.left).div_ceil(MIB);
        volume.set(used - missing_mib + 1);
        assert!(volume.account.check(purpose, 200 * MIB).is_err(), "{purpose:?} {used}");
        volume.set(used - missing_mib);
        assert_eq!(volume.account.check(purpose, 200 * MIB), Ok(()), "{purpose:?} {used}");
        refused += 1;
    }
    assert_eq!(refused, 7);
}

#[test]
fn a_claim_grows_only_into_spare_space() {
    let volume = Volume::at(900);
    let claim = volume.account.claim(Purpose::Rewrite, 10 * MIB).unwrap();
    claim.cover(50 * MIB).unwrap();
    assert_eq!(claim.bytes(), 50 * MIB);
    assert!(claim.cover(90 * MIB).is_err_and(|no_room| !no_room.is_busy()));
    claim.wrote(MIB);
    claim.finish();
    assert_eq!(claim.bytes(), MIB);
}

#[test]
fn a_snapshot_is_sent_above_the_limit_and_leaves_the_reserve_for_acks() {
    let volume = Volume::at(860);
    let account = &volume.account;
    assert!(account.check(Purpose::Backup, MIB).is_err());
    let room = account.snapshot_room();
    assert!(account.check(Purpose::Snapshot, room + 1).is_err());
    let claim = account.claim(Purpose::Snapshot, room).unwrap();
    claim.wrote(room);
    volume.set(860 + room.div_ceil(MIB));
    assert!(!account.is_reserve_threatened());
    volume.set(980);
    assert!(account.is_reserve_threatened() && account.spare() > 0);
}

#[test]
fn pushes_and_rewrites_leave_room_for_the_acks_during_a_transfer() {
    let volume = Volume::at(700);
    let claim = volume.account.claim(Purpose::Snapshot, 200 * MIB).unwrap();
    claim.wrote(200 * MIB);
    volume.set(950);
    assert!(!volume.account.admit(1) && !volume.account.is_reserve_threatened());

    let volume = Volume::at(860);
    let claim = volume.account.claim(Purpose::Snapshot, MIB).unwrap();
    assert!(volume.account.check(Purpose::Rewrite, MIB).unwrap_err().is_busy());
    drop(claim);
    volume.account.check(Purpose::Rewrite, MIB).unwrap();
}

#[test]
fn only_one_push_of_a_burst_crosses_the_limit() {
    let volume = Volume::at(835);
    assert_eq!([(); 3].map(|()| volume.account.admit(10 * MIB)), [true, true, false]);
}

#[test]
fn a_large_push_leaves_half_of_the_allowance() {
    let volume = Volume::at(840);
    assert_eq!(volume.account.measure().unwrap().unwrap().push_bytes / MIB, 28);
    assert!(!volume.account.admit(29 * MIB) && volume.account.admit(28 * MIB));
}

fn allowance_mib(volume: &Volume) -> [u64; 2] {
    let usage = volume.account.measure().unwrap().unwrap();
    [usage.letter_bytes / MIB, usage.commit_bytes / MIB]
}

#[test]
fn consumers_may_use_a_quarter_of_the_space_above_the_limit() {
    for (used, expected) in [(500, [378, 387]), (850, [28, 37]), (880, [0, 7]), (888, [0, 0])] {
        assert_eq!(allowance_mib(&Volume::at(used)), expected, "{used}");
    }
    let volume = Volume::at(850);
    let _groups = [(); 2].map(|()| volume.account.reserve_for_checkpoints());
    assert_eq!(allowance_mib(&volume), [14, 18]);
    volume.disk.set_space(Space { used: MIB, available: 999 * MIB, files_percent: 89 });
    assert_eq!(allowance_mib(&volume), [0, 0], "inodes count too");
}

#[test]
fn the_allowance_leaves_the_reserves_and_room_to_copy_a_log_file() {
    let volume = Volume::at(850);
    let reserve = volume.account.reserve_for_checkpoints();
    reserve.set(0, 90 * MIB);
    assert_eq!(allowance_mib(&volume), [9, 9]);
    volume.set(859);
    assert!(volume.account.claim(Purpose::Rewrite, 1000 * MIB / 32).is_ok());
}
