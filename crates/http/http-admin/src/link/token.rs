//! The body of a promotion. A request that was meant to carry a token must never be read as one without: that would lose data.

use hyper::StatusCode;
use queen_api::DemotionToken;
use queen_http_core::error::ApiError;
use queen_http_core::read::{self, Fields, Object};
use queen_http_core::warning;
use serde::de::{Error, MapAccess};
use utoipa::ToSchema;

/// Between the tokens of several Raft groups.
pub(super) const SEPARATOR: &str = ",";

#[derive(Debug, Default, ToSchema)]
pub(crate) struct PromoteClusterRequest {
    /// From the response of the source's demotion.
    #[schema(nullable = false)]
    token: Option<String>,
}

impl<'de> Fields<'de> for PromoteClusterRequest {
    const NAME: &'static str = "an object with a token";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        if name != "token" {
            let name = warning::quoted(name);
            return Err(A::Error::custom(format!("unknown field {name}: expected \"token\"")));
        }
        // `null` is rejected: scripts produce it when the demotion failed.
        self.token = Some(map.next_value()?);
        Ok(())
    }
}

/// The token of each Raft group.
pub(super) fn read(body: &[u8], groups: usize) -> Result<Vec<Option<DemotionToken>>, ApiError> {
    let request = if read::is_empty(body) {
        PromoteClusterRequest::default()
    } else {
        read::body::<Object<_>>(body).map_err(ApiError::into_not_ok)?.0
    };
    let Some(text) = request.token else { return Ok(vec![None; groups]) };
    let bad = |text| ApiError::not_ok(StatusCode::BAD_REQUEST, "bad_token", text);
    let parts = text.split(SEPARATOR).count();
    if parts != groups {
        return Err(bad(format!(
            "the token is for {parts} Raft groups and this cluster has {groups}: copy the top-level token of the demotion's response"
        )));
    }
    let parse = |part: &str| part.parse::<DemotionToken>().map_err(|error| bad(error.text));
    text.split(SEPARATOR).map(|part| parse(part).map(Some)).collect()
}

#[cfg(test)]
mod tests {
    use queen_model::LogPosition;
    use queen_record::ids::Micros;

    use super::*;

    fn token(id: u32) -> DemotionToken {
        DemotionToken { id, position: LogPosition { index: 9, term: 2, now: Micros(5) } }
    }

    #[test]
    fn each_group_gets_its_part_of_the_token() {
        let body = format!(r#"{{"token":"{},{}"}}"#, token(1), token(2));
        assert_eq!(read(body.as_bytes(), 2).unwrap(), [Some(token(1)), Some(token(2))]);
        for groups in [1, 3] {
            assert_eq!(read(body.as_bytes(), groups).unwrap_err().status(), 400);
        }
    }

    #[test]
    fn only_an_empty_request_has_no_token() {
        for body in ["", " ", "{}"] {
            assert_eq!(read(body.as_bytes(), 2).unwrap(), [None, None]);
        }
        let token = token(1);
        for body in [
            r#"{"token":""}"#,
            r#"{"token":null}"#,
            r#"{"token":"null"}"#,
            r#"{"token":7}"#,
            "null",
            "[]",
            &format!(r#"{{"Token":"{token}"}}"#),
            &format!(r#"{{"token":"{token}0"}}"#),
            &format!(r#""{token}""#),
            &format!("token={token}"),
        ] {
            assert_eq!(read(body.as_bytes(), 1).unwrap_err().status(), 400, "{body}");
        }
    }
}
