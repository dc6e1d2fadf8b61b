//! Requests about the whole cluster: each runs in every group, on that group's leader.
//!
//! Changes run in the order of the groups and stop at the first failure. They are idempotent, so the caller repeats them.

use std::pin::pin;

use futures_util::future::join_all;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::header::{HeaderValue, RETRY_AFTER};
use queen_groups::{Placement, tenant_named};
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::query::Query;
use queen_http_core::route::rules::{FanOut, Locality};
use queen_http_core::tenancy::GROUP_HEADER;
use queen_http_core::wire;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::app::{Admitted, App, Carried};

/// One group's response.
#[derive(Serialize)]
struct Part {
    group: usize,
    status: u16,
    body: Map<String, Value>,
    #[serde(skip)]
    retry_after: Option<HeaderValue>,
}

impl Part {
    fn is_ok(&self) -> bool {
        self.status == StatusCode::OK
    }
}

impl App {
    /// Runs a request in every group and combines the responses.
    pub(crate) async fn fan_out(
        &self,
        (placement, kind): (&Placement, FanOut),
        request: Carried<'_>,
    ) -> Handled {
        let groups = 0..placement.count();
        let mut parts = Vec::new();
        if request.matched.route.rules.is_change() {
            for group in groups {
                let mut part = self.part(&request, group).await?;
                if kind == FanOut::LeaderTransfer && part.is_ok() {
                    // The repetition reaches the new leader, and tells it that an operator chose it.
                    part = self.part(&request, group).await?;
                }
                let is_ok = part.is_ok();
                parts.push(part);
                if !is_ok {
                    break;
                }
            }
        } else {
            let all = join_all(groups.map(|group| self.part(&request, group))).await;
            parts = all.into_iter().collect::<Result<_, _>>()?;
        }
        let failed = parts.iter().find(|part| !part.is_ok()).filter(|_| kind != FanOut::MemberList);
        let mut body = if kind == FanOut::Switches {
            failed.map_or_else(|| switches(&parts), failure)
        } else {
            membership(kind, &parts, failed)
        };
        if kind == FanOut::MemberList
            && let Some(name) = Query::new(request.parts.uri.query()).filled("tenant")?
            && let Some(tenant) = tenant_named(&name)
        {
            let found = json!({"id": tenant.to_string(), "group": placement.group_of(tenant)});
            body.insert("tenant".to_owned(), found);
        }
        let status = failed.and_then(|part| StatusCode::from_u16(part.status).ok());
        let mut answer = wire::with_status(status.unwrap_or(StatusCode::OK), &body)?;
        if let Some(seconds) = failed.and_then(|part| part.retry_after.clone()) {
            answer.headers_mut().insert(RETRY_AFTER, seconds);
        }
        Ok(answer)
    }

    async fn part(&self, request: &Carried<'_>, group: usize) -> Result<Part, ApiError> {
        let answer = self.run_in(request, group).await.unwrap_or_else(ApiError::into_answer);
        let (head, body) = answer.into_parts();
        let body = body.collect().await;
        let body = body.map_err(|error| ApiError::unavailable("retry", error.to_string()))?;
        Ok(Part {
            group,
            status: head.status.as_u16(),
            body: serde_json::from_slice(&body.to_bytes()).map_err(|error| {
                let text = format!("unexpected response from the leader of group {group}: {error}");
                ApiError::unavailable("retry", text)
            })?,
            retry_after: head.headers.get(RETRY_AFTER).cloned(),
        })
    }

    async fn run_in(&self, request: &Carried<'_>, group: usize) -> Handled {
        let mut parts = request.parts.clone();
        parts.headers.insert(GROUP_HEADER, group.into());
        let route = request.matched.route;
        let wait = Self::leader_wait(&parts, route);
        let leader = if route.rules.locality == Locality::LeaderIfAny {
            if let Some(answer) = self.look(&parts, route, group).await {
                return Ok(answer);
            }
            None
        } else {
            self.leader(&parts, (route, group), wait).await?
        };
        let carried = Carried { parts: &parts, group, body: request.body.clone(), ..*request };
        let never = pin!(std::future::pending());
        self.carry_out(carried, (leader, wait), Admitted::default(), never).await
    }
}

/// The error of a failed group, with the group named in its text.
fn failure(part: &Part) -> Map<String, Value> {
    let mut body = part.body.clone();
    if let Some(Value::String(text)) = body.get_mut("error") {
        *text = format!("group {}: {text}", part.group);
    }
    body
}

/// Group 0's fields, the error if there is one, and every group's response.
fn membership(kind: FanOut, parts: &[Part], failed: Option<&Part>) -> Map<String, Value> {
    let first = parts.first().filter(|part| part.is_ok());
    let mut body = first.map(|part| part.body.clone()).unwrap_or_default();
    body.extend(failed.map(failure).unwrap_or_default());
    body.insert("engine".to_owned(), json!("raft"));
    if kind != FanOut::MemberList {
        let is_ok = parts.iter().all(|part| part.body.get("ok") == Some(&json!(true)));
        body.insert("ok".to_owned(), json!(is_ok));
    }
    body.insert("groups".to_owned(), json!(parts));
    body
}

/// A switch is shown as on only if it is on in every group.
fn switches(parts: &[Part]) -> Map<String, Value> {
    let mut body = Map::new();
    for (name, value) in parts.iter().flat_map(|part| &part.body) {
        if !body.contains_key(name) || *value == json!(false) {
            body.insert(name.clone(), value.clone());
        }
    }
    body
}
