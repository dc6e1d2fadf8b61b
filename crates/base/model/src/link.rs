//! The link between a standby cluster and its source: its replicated state, and the effects that change it.
//!
//! | kind | body |
//! | --- | --- |
//! | 0x8040 | id u32, source, since i64, position |
//! | 0x8041 | index u64, term u64 |
//! | 0x8042 | id u32 |
//! | 0x8043 | opt u64 id of the former source |
//! | 0x8044 | count u64 |
//!
//! A position is index u64, term u64, time i64.

use queen_record::ids::Micros;

use crate::codec::{DecodeError, Put, Take};

/// The cluster version from which entries may hold a [`LinkEffect`].
pub const LINK_VERSION: u32 = 7;

pub(crate) const FOLLOW: u16 = 0x8040;
const MIRRORED: u16 = 0x8041;
const DEMOTE: u16 = 0x8042;
const PROMOTE: u16 = 0x8043;
pub(crate) const SKIP_KEY_VERSIONS: u16 = 0x8044;

/// An entry of one cluster's log. The time tells apart histories that have the same index and term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// The entry; 0 before the first.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The time of the last entry up to here that has one.
    pub now: Micros,
}

/// The role of a cluster that has, or had, a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkRole {
    /// It copies the entries of its source, and refuses writes.
    Standby,
    /// It refuses writes, and becomes a standby once its own standby is promoted.
    Demoted,
    /// It was a standby or demoted, and accepts writes.
    Promoted,
}

/// The link as the state holds it. A cluster that never had one is a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The role.
    pub role: LinkRole,
    /// Identifies this cluster to its source. It is drawn once.
    pub id: u32,
    /// The source's address when this cluster began to follow it.
    pub source: String,
    /// When it took this role.
    pub since: Micros,
    /// The last entry that was copied, in the source's log.
    pub position: LogPosition,
    /// The same entry in this cluster's log. A former source resumes from here.
    pub copy: LogPosition,
    /// This cluster's last entry before it refused writes, while it is demoted.
    pub demotion: LogPosition,
    /// The ID of the source that handed over to this cluster without loss.
    pub former_source: Option<u32>,
}

impl Link {
    /// Whether only the link may change the state.
    pub fn refuses_writes(&self) -> bool {
        self.role != LinkRole::Promoted
    }
}

/// A change of the link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkEffect {
    /// The cluster becomes a standby. Its entry keeps the time of the previous one, because the source's next entry may be
    /// only a microsecond later.
    Follow {
        /// See [`Link::id`].
        id: u32,
        /// See [`Link::source`].
        source: String,
        /// The wall-clock time.
        since: Micros,
        /// The source's entry that the state already covers.
        position: LogPosition,
    },
    /// The other effects of this entry are those of an entry of the source.
    Mirrored {
        /// That entry's index.
        index: u64,
        /// Its term.
        term: u64,
    },
    /// The cluster refuses writes from here on.
    Demote {
        /// See [`Link::id`].
        id: u32,
    },
    /// The cluster accepts writes from here on.
    Promote {
        /// See [`Link::former_source`].
        former_source: Option<u32>,
    },
    /// Leaves out key versions that a lost source may have issued, because clients use them as fencing tokens. Unlike the
    /// other effects, a standby copies this one.
    SkipKeyVersions {
        /// How many.
        count: u64,
    },
}

impl LinkEffect {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Follow { .. } => "link follow",
            Self::Mirrored { .. } => "link position",
            Self::Demote { .. } => "link demote",
            Self::Promote { .. } => "link promote",
            Self::SkipKeyVersions { .. } => "skip key versions",
        }
    }

    pub(crate) fn kind(&self) -> u16 {
        match self {
            Self::Follow { .. } => FOLLOW,
            Self::Mirrored { .. } => MIRRORED,
            Self::Demote { .. } => DEMOTE,
            Self::Promote { .. } => PROMOTE,
            Self::SkipKeyVersions { .. } => SKIP_KEY_VERSIONS,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Follow { id, source, since, position } => {
                out.put_u32(*id);
                out.put_text(source);
                out.put_i64(since.0);
                out.put_u64(position.index);
                out.put_u64(position.term);
                out.put_i64(position.now.0);
            }
            Self::Mirrored { index, term } => {
                out.put_u64(*index);
                out.put_u64(*term);
            }
            Self::Demote { id } => out.put_u32(*id),
            Self::Promote { former_source } => out.put_opt_u64(former_source.map(u64::from)),
            Self::SkipKeyVersions { count } => out.put_u64(*count),
        }
    }

    pub(crate) fn decode(kind: u16, body: &mut Take<'_>) -> Result<Self, DecodeError> {
        Ok(match kind {
            FOLLOW => Self::Follow {
                id: body.u32("link id")?,
                source: body.text("source")?.to_owned(),
                since: Micros(body.i64("since")?),
                position: LogPosition {
                    index: body.u64("index")?,
                    term: body.u64("term")?,
                    now: Micros(body.i64("time")?),
                },
            },
            MIRRORED => Self::Mirrored { index: body.u64("index")?, term: body.u64("term")? },
            DEMOTE => Self::Demote { id: body.u32("link id")? },
            PROMOTE => Self::Promote {
                former_source: body.option("former source", |body| {
                    let found = body.u64("link id")?;
                    u32::try_from(found)
                        .map_err(|_| DecodeError::Unknown { what: "link id", found })
                })?,
            },
            _ => Self::SkipKeyVersions { count: body.u64("count")? },
        })
    }
}
