//! Maps an identity provider's names to grants and tenants.

use std::collections::BTreeMap;
use std::fmt;

use queen_record::ids::{Tenant, Uuid};
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde_json::Value;

use crate::{GrantSpec, Grants, InvalidGrant};

/// The tenant claim of an operator. A missing claim must not mean this, because a provider can drop a claim by mistake.
pub const ALL_TENANTS: &str = "*";

/// Grants by role name, for providers that put only roles in a token.
#[derive(Clone, Debug, Default)]
pub struct RoleGrants(BTreeMap<String, Vec<GrantSpec>>);

impl RoleGrants {
    /// Reads a JSON object that maps each role name to its grants.
    ///
    /// # Errors
    /// The text is not such an object, a role is repeated, or a grant is invalid.
    pub fn parse(text: &str) -> Result<Self, InvalidGrant> {
        let mut json = serde_json::Deserializer::from_str(text.trim_start_matches('\u{feff}'));
        let roles = json.deserialize_map(Self::default());
        let roles = roles.and_then(|roles| json.end().map(|()| roles));
        roles.map_err(|error| InvalidGrant(error.to_string()))
    }

    /// Whether `role` has an entry.
    pub fn has(&self, role: &str) -> bool {
        self.0.contains_key(role)
    }

    /// The grants of all of these roles; `None` if none of them has an entry.
    ///
    /// # Errors
    /// A grant uses `{sub}`, and there is no subject.
    pub fn of(
        &self,
        roles: &[String],
        subject: Option<&str>,
    ) -> Result<Option<Grants>, InvalidGrant> {
        let mut lists = roles.iter().filter_map(|role| self.0.get(role)).peekable();
        lists.peek().is_some().then(|| Grants::new(lists.flatten(), subject)).transpose()
    }
}

impl<'de> Visitor<'de> for RoleGrants {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object that maps role names to arrays of grants")
    }

    fn visit_map<M: MapAccess<'de>>(mut self, mut map: M) -> Result<Self, M::Error> {
        while let Some((role, value)) = map.next_entry::<String, Value>()? {
            let invalid = |error: InvalidGrant| M::Error::custom(format!("role {role:?}: {error}"));
            let specs = GrantSpec::list(&value).map_err(invalid)?;
            Grants::new(&specs, Some("subject")).map_err(invalid)?;
            if self.0.insert(role.clone(), specs).is_some() {
                return Err(M::Error::custom(format!("role {role:?} is listed twice")));
            }
        }
        Ok(self)
    }
}

/// The tenant that a claim names: a UUID as it is, and any other string or integer as its version 5 UUID in the URL
/// namespace. `None` for an empty string or another type.
pub fn tenant_of(claim: &Value) -> Option<Tenant> {
    let name = match claim {
        Value::String(name) if !name.is_empty() => name.clone(),
        Value::Number(number) if !number.is_f64() => number.to_string(),
        _ => return None,
    };
    let derived = || uuid::Uuid::new_v5(&uuid::Uuid::NAMESPACE_URL, name.as_bytes()).into_bytes();
    Some(Tenant(Uuid::parse(&name).unwrap_or_else(|| Uuid(derived()))))
}

#[cfg(test)]
mod tests {
    use queen_api::PartitionFilter;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_caller_has_the_grants_of_all_its_roles() {
        let text = "\u{feff}{\"a\": [\"consume queue=a\"],\r\n \"b\": \"consume queue={sub}\"}";
        let roles = RoleGrants::parse(text).unwrap();
        let names = ["x", "a", "b"].map(str::to_owned);
        let grants = roles.of(&names, Some("s")).unwrap().unwrap();
        assert!(grants.may_consume("a", None, "g") && grants.may_consume("s", None, "g"));
        assert!(roles.of(&names[..1], None).unwrap().is_none());
        assert!(roles.of(&names, None).is_err());
    }

    #[test]
    fn a_wrong_file_names_the_role_or_the_line() {
        for (text, part) in [
            (r#"{"a": ["read queue={user}"]}"#, "role \"a\""),
            (r#"{"a": [], "a": []}"#, "twice"),
            ("[]", "maps role names"),
            ("{}\n{}", "line 2"),
        ] {
            let error = RoleGrants::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn a_tenant_name_maps_to_a_fixed_uuid() {
        let tenant = |claim: Value| tenant_of(&claim).map(|tenant| tenant.to_string());
        let uuid = "7f1c0f6e-2d1b-4c7e-9a53-0b6f3e5d8c21";
        assert_eq!(tenant(json!(uuid.to_uppercase())).unwrap(), uuid);
        assert_eq!(tenant(json!("acme")).unwrap(), "7efecc64-b5ed-5dbf-b379-90a0ffcfe6df");
        assert_eq!(tenant(json!(7)), tenant(json!("7")));
        for claim in [json!(""), json!(["a"]), json!(1.5), json!(true)] {
            assert_eq!(tenant(claim), None);
        }
    }
}
