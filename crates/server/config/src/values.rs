//! How each kind of value is read from an operator's text, and how it is shown.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::net::Ipv6Addr;
use std::num::IntErrorKind;

use queen_auth::{Accepted, UnknownAlgorithm};
use queen_cluster_types::Skip;
use queen_qlog::walk::{log_of_name, number_of_name};
use tracing_subscriber::EnvFilter;

/// A value of a setting.
pub(crate) trait Parse: Sized + fmt::Display {
    /// What it takes, for the reference page; empty for a number, whose range says it.
    const ACCEPTS: &'static str;
    /// Whether an empty text is a value; otherwise it is the default.
    const TAKES_EMPTY: bool = false;
    /// Whether it may be read from a file.
    const IS_SECRET: bool = false;
    /// Whether it has several items, separated by commas.
    const IS_LIST: bool = false;

    /// Reads the text; the error says what is wrong with it, without the variable's name.
    fn parse(text: &str, range: (u64, u64)) -> Result<Self, String>;
}

impl Parse for u64 {
    const ACCEPTS: &'static str = "";

    fn parse(text: &str, (min, max): (u64, u64)) -> Result<Self, String> {
        let value = match text.trim().parse::<Self>() {
            Ok(value) => value,
            Err(error) if *error.kind() == IntErrorKind::PosOverflow => Self::MAX,
            Err(_) => return Err("is not a whole number".to_owned()),
        };
        // A percentage beyond its range is a mistake, not a wish for the nearest one.
        if (min, max) == (1, 100) && !(min..=max).contains(&value) {
            return Err("is not a percentage from 1 to 100".to_owned());
        }
        Ok(value.clamp(min, max))
    }
}

impl Parse for bool {
    const ACCEPTS: &'static str = "`true` `false`, `1` `0`, `yes` `no`, `on` `off`";

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "true" | "1" | "yes" | "on" => Ok(true),
            "false" | "0" | "no" | "off" => Ok(false),
            _ => Err("is not a boolean: use true, 1, yes or on, or false, 0, no or off".to_owned()),
        }
    }
}

impl Parse for String {
    const ACCEPTS: &'static str = "text";
    const TAKES_EMPTY: bool = true;

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        Ok(text.to_owned())
    }
}

macro_rules! shown {
    ($($name:ident),*) => { $(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    )* };
}

shown!(List, Host, ServerId, Threads, Shards, Filter);

/// Items of text, separated by commas. It is shown as it was written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List(String);

impl List {
    /// The items that are not empty, without the spaces around them.
    pub fn items(&self) -> impl Iterator<Item = &str> {
        self.0.split(',').map(str::trim).filter(|item| !item.is_empty())
    }
}

impl From<String> for List {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<List> for String {
    fn from(list: List) -> Self {
        list.0
    }
}

impl Parse for List {
    const ACCEPTS: &'static str = "text";
    const TAKES_EMPTY: bool = true;
    const IS_LIST: bool = true;

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        Ok(Self(text.to_owned()))
    }
}

/// The name of a queue preset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PresetName(pub queen_model::Preset);

impl Parse for PresetName {
    const ACCEPTS: &'static str = "`none`, `recommended`";

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        let name = text.trim().to_ascii_lowercase();
        if name == "jobs" {
            let problem = "cannot be a default, because it changes the order of delivery: use \
                           recommended here, and `queen queue create QUEUE --preset jobs`";
            return Err(problem.to_owned());
        }
        let preset = queen_model::Preset::named(&name);
        preset.map(Self).ok_or_else(|| "is not a preset: use none or recommended".to_owned())
    }
}

impl fmt::Display for PresetName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.name())
    }
}

/// A host name or address without a port; an IPv6 address without its brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host(pub String);

impl Parse for Host {
    const ACCEPTS: &'static str = "host";
    const TAKES_EMPTY: bool = true;

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        let text = text.trim();
        let bracketed = text.strip_prefix('[').and_then(|text| text.strip_suffix(']'));
        match bracketed {
            Some(address) if address.parse::<Ipv6Addr>().is_ok() => Ok(Self(address.to_owned())),
            Some(_) => Err("is not an IPv6 address".to_owned()),
            None if text.is_empty() => Err("is empty: set a host name or address".to_owned()),
            None if text.contains(':') => {
                Err("must be a host without a port; an IPv6 address needs brackets".to_owned())
            }
            None => Ok(Self(text.to_owned())),
        }
    }
}

/// A name for this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerId(pub String);

impl Parse for ServerId {
    const ACCEPTS: &'static str = "text";

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        if text == "random" {
            // The standard library seeds each process's hash maps at random.
            return Ok(Self(format!("queen-{:016x}", RandomState::new().hash_one(0))));
        }
        Ok(Self(text.to_owned()))
    }
}

/// A number that overrides another setting when it is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Override(pub Option<u64>);

impl fmt::Display for Override {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |value| fmt::Display::fmt(&value, f))
    }
}

impl Parse for Override {
    const ACCEPTS: &'static str = "";
    const TAKES_EMPTY: bool = true;

    fn parse(text: &str, range: (u64, u64)) -> Result<Self, String> {
        (!text.trim().is_empty()).then(|| u64::parse(text, range)).transpose().map(Self)
    }
}

/// A share in percent, or the node's own choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Percent(pub Option<u32>);

impl fmt::Display for Percent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => f.write_str("auto"),
            Some(percent) => fmt::Display::fmt(&percent, f),
        }
    }
}

impl Parse for Percent {
    const ACCEPTS: &'static str = "`auto` or a percentage from 0 to 100";

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        let text = text.trim();
        if text.eq_ignore_ascii_case("auto") {
            return Ok(Self(None));
        }
        match text.parse::<u32>() {
            Ok(percent) if percent <= 100 => Ok(Self(Some(percent))),
            _ => Err("is neither auto nor a percentage from 0 to 100".to_owned()),
        }
    }
}

/// A number of bytes; `all` is `u64::MAX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteBudget(pub u64);

impl fmt::Display for ByteBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == u64::MAX { f.write_str("all") } else { fmt::Display::fmt(&self.0, f) }
    }
}

impl Parse for ByteBudget {
    const ACCEPTS: &'static str = "`all` or a number";

    fn parse(text: &str, range: (u64, u64)) -> Result<Self, String> {
        if text.trim().eq_ignore_ascii_case("all") {
            return Ok(Self(u64::MAX));
        }
        u64::parse(text, range)
            .map(Self)
            .map_err(|reason| format!("{reason}: use a number of bytes, or all"))
    }
}

/// A number of threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Threads(pub u64);

impl Parse for Threads {
    const ACCEPTS: &'static str = "`auto` or a number";

    fn parse(text: &str, range: (u64, u64)) -> Result<Self, String> {
        if text.trim().eq_ignore_ascii_case("auto") {
            let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
            return Ok(Self(u64::try_from(cores / 2).unwrap_or(1).max(1)));
        }
        u64::parse(text, range).map(Self)
    }
}

/// A number of shared logs; 0 is one log per queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shards(pub u64);

/// Few enough that a group of entries syncs few files, enough that they sync at the same time.
const SHARDS_AUTO: u64 = 4;

impl Parse for Shards {
    const ACCEPTS: &'static str = "`auto` or a number up to 4096";

    fn parse(text: &str, range: (u64, u64)) -> Result<Self, String> {
        if text.trim().eq_ignore_ascii_case("auto") {
            return Ok(Self(SHARDS_AUTO));
        }
        u64::parse(text, range).map(Self)
    }
}

/// A filter of log events, known to be valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter(pub String);

impl Parse for Filter {
    const ACCEPTS: &'static str = "`error` `warn` `info` `debug` `trace`, or `target=level`";
    const IS_LIST: bool = true;

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        // A bare word that is no level would be taken for a target, and silence everything else.
        let is_level = |word: &str| word.parse::<tracing::level_filters::LevelFilter>().is_ok();
        let mut words = text.split(',').map(str::trim).filter(|word| !word.is_empty());
        if let Some(word) = words.find(|word| !word.contains(['=', '[', ':']) && !is_level(word)) {
            return Err(format!("is not a log filter: unknown level {word:?}"));
        }
        match EnvFilter::try_new(text) {
            Ok(_) => Ok(Self(text.to_owned())),
            Err(error) => Err(format!("is not a log filter: {error}")),
        }
    }
}

impl Parse for Accepted {
    const ACCEPTS: &'static str = "`HS256` `HS384` `HS512` `RS256` `RS384` `RS512` `PS256` `PS384` `PS512` `ES256` `ES384` `EdDSA` `auto`";

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        text.parse().map_err(|error: UnknownAlgorithm| error.to_string())
    }
}

/// How entries are made durable and agreed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replicator {
    /// One node alone.
    Local,
    /// A member of a cluster.
    Openraft,
}

impl Parse for Replicator {
    const ACCEPTS: &'static str = "`local` `openraft` (also `raft`)";

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        match text.trim() {
            "local" => Ok(Self::Local),
            "openraft" | "raft" => Ok(Self::Openraft),
            _ => Err("is not a known replicator: use local or openraft".to_owned()),
        }
    }
}

impl fmt::Display for Replicator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Local => "local",
            Self::Openraft => "openraft",
        })
    }
}

/// A node's number; `ordinal` is the number at the end of `HOSTNAME`, plus one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeId {
    /// Given directly.
    Number(u64),
    /// Taken from the host name.
    Ordinal,
}

impl NodeId {
    /// The number on a host of this name.
    pub(crate) fn on(self, host: Option<&str>) -> Result<u64, String> {
        if let Self::Number(number) = self {
            return Ok(number);
        }
        let host = host.unwrap_or_default();
        let digits = host.rsplit(|letter: char| !letter.is_ascii_digit()).next();
        let number = digits.and_then(|digits| digits.parse::<u64>().ok());
        number.and_then(|number| number.checked_add(1)).ok_or_else(|| {
            format!(
                "is ordinal, but HOSTNAME={host:?} does not end in a number (for example queen-0)"
            )
        })
    }
}

impl Parse for NodeId {
    const ACCEPTS: &'static str = "a number from 1, or `ordinal`";

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        match text.trim() {
            "ordinal" => Ok(Self::Ordinal),
            text => match text.parse() {
                Ok(number) if number > 0 => Ok(Self::Number(number)),
                _ => Err("is not a valid node ID: use a number from 1, or ordinal".to_owned()),
            },
        }
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Ordinal => f.write_str("ordinal"),
        }
    }
}

/// This node's number, said once more on purpose; or nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnNumber(pub Option<u64>);

impl Parse for OwnNumber {
    const ACCEPTS: &'static str = "this node's ID, or empty";

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        match (text.trim(), text.trim().parse()) {
            ("", _) => Ok(Self(None)),
            (_, Ok(number)) if number > 0 => Ok(Self(Some(number))),
            _ => Err("is not a valid node ID".to_owned()),
        }
    }
}

impl fmt::Display for OwnNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |number| number.fmt(f))
    }
}

/// Entries to be left out in Raft group 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SkipList(pub Vec<Skip>);

impl Parse for SkipList {
    const ACCEPTS: &'static str = "`[gN/]index:digest`";
    const IS_LIST: bool = true;

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        crate::groups::parse_skips(text, 0).map(Self)
    }
}

impl fmt::Display for SkipList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(Skip::to_string).collect::<Vec<_>>().join(","))
    }
}

/// Log files, each as `/health` and the doctor name it below `qlog`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogFiles(pub Vec<String>);

impl Parse for LogFiles {
    const ACCEPTS: &'static str = "`q7/r00000003.qlog`";
    const IS_LIST: bool = true;

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let file = |part: &str| match queen_groups::split_group(part).1.split_once('/') {
            Some((log, name)) if log_of_name(log).is_some() && number_of_name(name).is_some() => {
                Ok(part.to_owned())
            }
            _ => Err(format!(
                "contains {part:?}, which is not a log file name such as q7/r00000003.qlog"
            )),
        };
        parts.map(file).collect::<Result<_, String>>().map(Self)
    }
}

impl fmt::Display for LogFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// The addresses of a member, each as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// For replication.
    pub raft: String,
    /// For the API.
    pub http: String,
}

/// The voters of a new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peers(pub BTreeMap<u64, Peer>);

impl Parse for Peers {
    const ACCEPTS: &'static str = "`id=raft-address/http-address`";
    const IS_LIST: bool = true;

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        let mut peers = BTreeMap::new();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let form = || format!("contains {part:?}, which is not id=host:port/host:port");
            let (id, addresses) = part.split_once('=').ok_or_else(form)?;
            let (raft, http) = addresses.split_once('/').ok_or_else(form)?;
            let id = id.trim().parse::<u64>().ok().filter(|id| *id > 0).ok_or_else(form)?;
            let member = Peer { raft: raft.trim().to_owned(), http: http.trim().to_owned() };
            if !is_address(&member.raft) || !is_address(&member.http) {
                return Err(form());
            }
            if peers.insert(id, member).is_some() {
                return Err(format!("lists node {id} twice"));
            }
        }
        Ok(Self(peers))
    }
}

impl fmt::Display for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts = self.0.iter().map(|(id, Peer { raft, http })| format!("{id}={raft}/{http}"));
        f.write_str(&texts.collect::<Vec<_>>().join(","))
    }
}

/// Whether a text is `host:port`.
pub fn is_address(text: &str) -> bool {
    text.rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

/// A text that is never shown.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String, pub(crate) Option<crate::secret_file::SecretFile>);

impl Secret {
    /// How an empty one is shown.
    pub(crate) const UNSET: &str = "<unset>";

    /// The text, for the one who needs it; `None` when it is unset or empty.
    pub fn text(&self) -> Option<&str> {
        (!self.0.is_empty()).then_some(&*self.0)
    }

    /// Whether [`Secret::reload`] reads a file. Only Raft tokens and JWT secrets remember theirs.
    pub fn is_reloadable(&self) -> bool {
        self.1.is_some()
    }

    /// The present content of the secret's file, or else the configured text. Empty means unset.
    ///
    /// # Errors
    /// The file cannot be read, or is empty although the secret is required.
    pub fn reload(&self) -> anyhow::Result<String> {
        self.1.as_ref().map_or_else(|| Ok(self.0.clone()), |file| file.read(&mut Vec::new()))
    }
}

impl Parse for Secret {
    const ACCEPTS: &'static str = "text, or a file with `_FILE`";
    const IS_SECRET: bool = true;
    // Empty is unset; blanks alone are a mistake that must not pass for that.
    const TAKES_EMPTY: bool = true;

    fn parse(text: &str, _: (u64, u64)) -> Result<Self, String> {
        Ok(Self(text.to_owned(), None))
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.chars().count() {
            0 => f.write_str(Self::UNSET),
            count => write!(f, "<set:{count} chars>"),
        }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
