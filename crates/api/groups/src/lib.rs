//! Raft groups: which group holds a tenant, and where a group's files and port are.
//!
//! Each group is a complete broker. A tenant belongs to exactly one, so no protocol spans groups.
#![forbid(unsafe_code)]

mod gate;
pub mod layout;
mod placement;
mod state;

pub use gate::Gate;
pub use placement::{GROUPS_MAX, InvalidPlacement, Placement, RECORD_TENANT, tenant_named};
pub use state::{GroupState, Record};

/// The Raft address of a group, given that of group 0. `None` if the text has no port, or the sum is above 65535.
pub fn raft_address(base: &str, group: usize) -> Option<String> {
    let (host, port) = base.rsplit_once(':')?;
    let port = port.parse::<u16>().ok()?.checked_add(u16::try_from(group).ok()?)?;
    Some(if group == 0 { base.to_owned() } else { format!("{host}:{port}") })
}

/// Splits `[gN/]rest` into the group and the rest. Without a prefix the group is 0.
pub fn split_group(text: &str) -> (usize, &str) {
    let prefixed = text.strip_prefix('g').and_then(|text| text.split_once('/'));
    prefixed.and_then(|(group, rest)| Some((group.parse().ok()?, rest))).unwrap_or((0, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_adds_its_number_to_the_port() {
        assert_eq!(raft_address("[::1]:7400", 3).unwrap(), "[::1]:7403");
        assert_eq!(raft_address("a:65535", 0).unwrap(), "a:65535");
        assert_eq!(raft_address("a:65535", 1), None);
        assert_eq!(raft_address("a", 0), None);
    }

    #[test]
    fn a_prefix_names_the_group() {
        assert_eq!(split_group("g12/7:ab"), (12, "7:ab"));
        assert_eq!(split_group("q7/r00000003.qlog"), (0, "q7/r00000003.qlog"));
        assert_eq!(split_group("gx/7"), (0, "gx/7"));
    }
}
