//! The space that side files take from the volume's account.
//!
//! For small messages they are almost as large as their log file. A sealed file for whose side
//! files there is no room keeps its index in memory, like an active one. Reclaim may delete
//! or rewrite the oldest such file of a log.

use queen_record::ids::LogId;
use queen_space::{Account, Claim, NoRoom, Purpose};

use crate::file::{FileIndex, LogFile};
use crate::log::{Fate, Log};
use crate::reclaim::ColdFile;
use crate::shared::{Qlog, Shared};

/// What three new files take beyond their contents: headers, and the rest of their last blocks.
const FILE_OVERHEAD_BYTES: u64 = 16 << 10;
/// Rounds of background work between two attempts: about a second.
const RETRY_ROUNDS: u32 = 50;

/// The space for the next side files of one log.
#[derive(Default)]
pub(crate) struct SideRoom {
    /// What an early seal has claimed, and the number of the file.
    pub(crate) claim: Option<(u64, Claim)>,
    /// Why the oldest file without side files has none yet.
    pub(crate) refused: Option<NoRoom>,
    /// Rounds until the next attempt.
    wait: u32,
}

impl SideRoom {
    pub(crate) fn back_off(&mut self) {
        self.wait = RETRY_ROUNDS;
    }
}

impl Qlog {
    /// The account that copies and side files take their space from.
    pub fn account(&self) -> Account {
        self.shared.account.read().clone()
    }

    /// Replaces the logs' own account, which has the default disk limit, by one that others share.
    pub fn use_account(&self, account: Account) {
        *self.shared.account.write() = account;
    }

    /// The space that sealing a log's active file takes.
    pub fn seal_bytes(&self, log: LogId) -> u64 {
        self.shared.log(log).and_then(|log| log.active()).map_or(0, |file| side_bytes(&file))
    }

    /// The oldest sealed file of a log that has no room for its side files.
    pub fn unindexed_file(&self, log: LogId) -> Option<(ColdFile, NoRoom)> {
        let log = self.shared.log(log)?;
        let tail = log.tail.lock();
        let no_room = tail.side_room.refused?;
        let file = tail.oldest_bare().filter(|file| file.fate == Fate::Stays)?;
        Some((ColdFile { number: file.number, len: file.len }, no_room))
    }
}

impl Shared {
    pub(crate) fn claim_sides(&self, file: &LogFile, purpose: Purpose) -> Result<Claim, NoRoom> {
        let account = self.account.read().clone();
        account.claim(purpose, side_bytes(file))
    }

    /// The space for the side files of a log's oldest file without them; `None` if they must wait.
    pub(crate) fn room_for_sides(&self, log: &Log, file: &LogFile) -> Option<Claim> {
        let claimed = {
            let room = &mut log.tail.lock().side_room;
            if room.wait > 0 {
                room.wait -= 1;
                return None;
            }
            room.claim.take_if(|(number, _)| *number == file.number)
        };
        let claim = claimed.map_or_else(|| self.claim_sides(file, Purpose::Lasting), |it| Ok(it.1));
        let mut tail = log.tail.lock();
        let refused = claim.as_ref().err().copied();
        // Reclaim may plan the file's removal only while this is set.
        let was_refused = std::mem::replace(&mut tail.side_room.refused, refused).is_some();
        let stays = tail.sealed(file.number).is_some_and(|it| it.bare && it.fate == Fate::Stays);
        if refused.is_some() {
            tail.side_room.back_off();
        }
        drop(tail);
        if let Some(no_room) = refused.filter(|_| !was_refused) {
            let file = file.path.display();
            tracing::warn!(%file, "the index of a log file stays in memory for now: {no_room}");
        }
        claim.ok().filter(|_| stays)
    }
}

fn side_bytes(file: &LogFile) -> u64 {
    match &file.index {
        FileIndex::Ram(index) => index.read().side_bytes + FILE_OVERHEAD_BYTES,
        FileIndex::Side(_) => FILE_OVERHEAD_BYTES,
    }
}
