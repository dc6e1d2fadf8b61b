//! The mapping from tenants to groups: a pin if there is one, otherwise a hash.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use queen_record::ids::Tenant;
use xxhash_rust::xxh3::xxh3_64;

/// The largest number of groups.
pub const GROUPS_MAX: usize = 64;

/// The reserved tenant under which each group stores the placement that it enforces.
pub const RECORD_TENANT: Tenant = queen_api::INTERNAL_TENANT;

/// Why a group count or a list of pins is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPlacement(String);

/// The tenant that a UUID, or a name from a token's tenant claim, stands for. `None` for an empty name.
pub fn tenant_named(name: &str) -> Option<Tenant> {
    queen_access::tenant_of(&name.into())
}

/// The number of groups and the pins. Two values are equal exactly if they place every tenant alike.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    count: usize,
    /// Only pins that differ from the hash.
    pins: BTreeMap<Tenant, usize>,
}

impl Default for Placement {
    fn default() -> Self {
        Self { count: 1, pins: BTreeMap::new() }
    }
}

impl Placement {
    /// Parses comma-separated `tenant=group` pairs.
    ///
    /// # Errors
    /// The count or a group is out of range, a pair is malformed, or a tenant has two different pins.
    pub fn new(count: usize, pins: &str) -> Result<Self, InvalidPlacement> {
        if !(1..=GROUPS_MAX).contains(&count) {
            return Err(InvalidPlacement(format!("{count} groups: use 1 to {GROUPS_MAX}")));
        }
        let mut parsed = BTreeMap::new();
        for pair in pins.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
            let invalid = |what: &str| InvalidPlacement(format!("contains {pair:?}, {what}"));
            let pin = pair.rsplit_once('=').and_then(|(name, group)| {
                Some((tenant_named(name.trim())?, group.trim().parse::<usize>().ok()?))
            });
            let (tenant, group) = pin.ok_or_else(|| invalid("which is not tenant=group"))?;
            if group >= count {
                let last = count - 1;
                return Err(invalid(&format!(
                    "but the last group is {last} (QUEEN_RAFT_GROUPS={count})"
                )));
            }
            if parsed.insert(tenant, group).is_some_and(|earlier| earlier != group) {
                return Err(invalid("but that tenant is already pinned to another group"));
            }
        }
        parsed.retain(|tenant, group| *group != hashed(*tenant, count));
        Ok(Self { count, pins: parsed })
    }

    /// The number of groups.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The group that holds a tenant.
    pub fn group_of(&self, tenant: Tenant) -> usize {
        if self.count == 1 {
            return 0;
        }
        self.pins.get(&tenant).copied().unwrap_or_else(|| hashed(tenant, self.count))
    }

    /// A short value by which nodes compare their placements without revealing the tenants.
    pub fn digest(&self) -> String {
        format!("{:016x}", xxh3_64(self.to_string().as_bytes()))
    }

    /// The line that one group of a standby and of its source must agree on.
    pub fn text_of(&self, group: usize) -> String {
        format!("group {group} of {self}")
    }

    /// Checks that every tenant with data, given with the group that holds it, is placed in that group.
    ///
    /// # Errors
    /// The text names the pins that keep the data visible.
    pub fn check_holders(
        &self,
        holders: impl IntoIterator<Item = (Tenant, usize)>,
    ) -> Result<(), InvalidPlacement> {
        let pins: BTreeSet<String> = holders
            .into_iter()
            .filter(|(tenant, group)| *tenant != RECORD_TENANT && self.group_of(*tenant) != *group)
            .map(|(tenant, group)| format!("{tenant}={group}"))
            .collect();
        if pins.is_empty() {
            return Ok(());
        }
        Err(InvalidPlacement(format!(
            "QUEEN_RAFT_GROUPS and QUEEN_TENANT_GROUPS would hide existing data, because a tenant with data \
             (or, in a cluster, a quota) cannot \
             move to another group. On every node, put these pins in QUEEN_TENANT_GROUPS, in place of any other \
             pins for the same tenants: {}",
            Vec::from_iter(pins).join(",")
        )))
    }
}

fn hashed(tenant: Tenant, count: usize) -> usize {
    usize::try_from(xxh3_64(&tenant.0.text()) % count as u64).unwrap_or(0)
}

/// The canonical form: the count, then a space and the pins if there are any.
impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.count)?;
        for (at, (tenant, group)) in self.pins.iter().enumerate() {
            write!(f, "{}{tenant}={group}", if at == 0 { ' ' } else { ',' })?;
        }
        Ok(())
    }
}

impl FromStr for Placement {
    type Err = InvalidPlacement;

    fn from_str(text: &str) -> Result<Self, InvalidPlacement> {
        let (count, pins) = text.split_once(' ').unwrap_or((text, ""));
        let count = count.parse().map_err(|_| InvalidPlacement(format!("{count:?} groups")))?;
        Self::new(count, pins)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: &str = "00000000-0000-0000-0000-000000000001";

    #[test]
    fn the_default_tenant_hashes_to_group_1() {
        assert_eq!(xxh3_64(&Tenant::DEFAULT.0.text()), 0x4985_2461_ba23_5525);
        for count in 2..=4 {
            assert_eq!(Placement::new(count, "").unwrap().group_of(Tenant::DEFAULT), 1);
        }
    }

    #[test]
    fn pins_take_names_and_have_one_canonical_form() {
        let acme = tenant_named("acme").unwrap();
        for group in 0..4 {
            let by_name = Placement::new(4, &format!(" acme = {group}, {DEFAULT}=1,")).unwrap();
            assert_eq!(by_name.group_of(acme), group);
            assert_eq!(by_name, Placement::new(4, &format!("{acme}={group}")).unwrap());
            assert_eq!(by_name.to_string().parse::<Placement>().unwrap(), by_name);
        }
    }

    #[test]
    fn invalid_pins_are_quoted() {
        for pins in ["acme", "=1", "acme=", "acme=-1", "acme=2", "acme=0,acme=1"] {
            let error = Placement::new(2, pins).unwrap_err().to_string();
            assert!(error.contains(pins.rsplit(',').next().unwrap()), "{error}");
        }
    }

    #[test]
    fn hidden_data_names_its_pins() {
        let placement = Placement::new(2, "").unwrap();
        placement
            .check_holders([(Tenant::DEFAULT, 1), (RECORD_TENANT, 0), (RECORD_TENANT, 1)])
            .unwrap();
        let error = placement.check_holders([(Tenant::DEFAULT, 0)]).unwrap_err().to_string();
        assert!(error.ends_with(&format!(": {DEFAULT}=0")), "{error}");
    }
}
