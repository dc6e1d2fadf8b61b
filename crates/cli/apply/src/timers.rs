//! Recurring timers.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use queen_time::Schedule;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::{Change, Get, Request};

/// A queue can have millions of timers that fire once, and they are listed with the others.
const SEARCHED_PAGES_MAX: usize = 100;

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Timer {
    cron: Option<String>,
    timezone: Option<String>,
    /// JSON text.
    pub(crate) payload: Option<String>,
    partition: Option<String>,
    txn: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, String>,
}

/// A timer as the broker shows it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Stored {
    found: bool,
    timer_key: String,
    cron: Option<String>,
    timezone: Option<String>,
    /// Base64.
    payload: Option<String>,
    partition: Option<String>,
    txn: Option<String>,
    headers: BTreeMap<String, String>,
}

impl Stored {
    fn fetch(get: Get<'_>, queue: &str, key: &str) -> Result<Option<Self>, String> {
        Ok(Some(Request::get(&["timers", queue, key]).read::<Self>(get)?).filter(|it| it.found))
    }

    fn to_file(&self) -> Timer {
        let bytes = self.payload.as_ref().and_then(|payload| STANDARD.decode(payload).ok());
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        Timer {
            cron: self.cron.clone(),
            timezone: self.timezone.clone(),
            payload: text.filter(|text| serde_json::from_str::<&RawValue>(text).is_ok()),
            partition: self.partition.clone(),
            // The broker shows the ID of the next occurrence, which ends with its time.
            txn: self.txn.as_ref().and_then(|id| Some(id.rsplit_once('@')?.0.to_owned())),
            headers: self.headers.clone(),
        }
    }
}

pub(crate) fn subject(queue: &str, key: &str) -> String {
    format!("timer {key} of queue {queue}")
}

pub(crate) fn fetch_recurring(
    get: Get<'_>,
    queue: &str,
) -> Result<BTreeMap<String, Timer>, String> {
    let mut keys = Vec::new();
    list_recurring(get, queue, usize::MAX, &mut keys)?;
    let mut timers = BTreeMap::new();
    for key in keys {
        let stored = Stored::fetch(get, queue, &key)?.filter(|it| it.cron.is_some());
        timers.extend(stored.map(|stored| (key, stored.to_file())));
    }
    Ok(timers)
}

/// Names the recurring timers of a queue that the file lacks.
pub(crate) fn warnings(get: Get<'_>, queue: &str, named: &BTreeMap<String, Timer>) -> Vec<String> {
    let mut keys = Vec::new();
    let failure = list_recurring(get, queue, SEARCHED_PAGES_MAX, &mut keys).err().map(|error| {
        format!("queue {queue} may have recurring timers that are not in the file: {error}")
    });
    keys.retain(|key| !named.contains_key(key));
    let others = (!keys.is_empty()).then(|| {
        format!(
            "queue {queue} has recurring timers that are not in the file, and they keep firing: {}. \
             If one was renamed, end the old one with `queen timer cancel`",
            keys.join(", ")
        )
    });
    others.into_iter().chain(failure).collect()
}

/// Adds to `keys`, which keeps those that were found before an error.
fn list_recurring(
    get: Get<'_>,
    queue: &str,
    pages_max: usize,
    keys: &mut Vec<String>,
) -> Result<(), String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Page {
        rows: Vec<Stored>,
        next_after: Option<String>,
    }
    let mut after = None;
    for _ in 0..pages_max {
        let request = Request::get(&["timers", queue]).with("limit", Some("1000"));
        let Page { rows, next_after } = request.with("after", after.as_deref()).read(get)?;
        keys.extend(rows.into_iter().filter(|row| row.cron.is_some()).map(|row| row.timer_key));
        if next_after.is_none() {
            return Ok(());
        }
        after = next_after;
    }
    Err("it has too many timers to search them all".to_owned())
}

impl Timer {
    pub(crate) fn plan(
        &self,
        get: Get<'_>,
        queue: &str,
        key: &str,
    ) -> Result<Option<Change>, String> {
        let (subject, stored) = (subject(queue, key), Stored::fetch(get, queue, key)?);
        let replaces_single = stored.as_ref().is_some_and(|it| it.cron.is_none());
        let stored = stored.filter(|it| it.cron.is_some());
        let before = stored.as_ref().map(Stored::to_file);
        let after = self.over(before.clone().unwrap_or_default(), key);
        let after = after.map_err(|error| format!("{subject}: {error}"))?;
        let payload = self.payload.as_ref().map(|text| STANDARD.encode(text));
        let payload = payload.or_else(|| stored?.payload);
        let payload = payload.ok_or_else(|| format!("{subject}: a new timer needs a payload"))?;
        let mut operation = json!({
            "op": "schedule", "queue": queue, "timerKey": key, "cron": after.cron, "timezone": after.timezone,
            "payload": payload, "partition": after.partition, "txn": after.txn,
        });
        if let Some(fields) = operation.as_object_mut().filter(|_| !after.headers.is_empty()) {
            fields.insert("headers".to_owned(), json!(after.headers));
        }
        let request = Request::new("POST", &["timers"], Some(Value::Array(vec![operation])));
        let before = before.map(|before| json!(before));
        let risk =
            replaces_single.then(|| "the pending timer with this key never fires".to_owned());
        let change = Change::between(&subject, (before.as_ref(), &json!(after)), request);
        Ok(change.map(|change| Change { risks: risk.into_iter().collect(), ..change }))
    }

    /// `stored`, with the fields that this names, and the broker's defaults for the rest.
    fn over(&self, stored: Self, key: &str) -> Result<Self, String> {
        let field = |wanted: &Option<String>, stored: Option<String>, default: &str| match wanted
            .clone()
            .or(stored)
        {
            Some(text) if text.is_empty() => Err("timezone, partition and txn must not be empty"),
            text => Ok(text.unwrap_or_else(|| default.to_owned())),
        };
        let cron = self.cron.as_ref().or(stored.cron.as_ref()).ok_or("a new timer needs a cron")?;
        let timezone = field(&self.timezone, stored.timezone.clone(), "UTC")?;
        let wanted = Schedule::new(cron, &timezone).map_err(|error| error.to_string())?;
        // Another spelling of the same schedule is not a change.
        let spelled = stored.cron.as_ref().zip(stored.timezone.as_ref());
        let current = spelled.and_then(|(cron, zone)| Schedule::new(cron, zone).ok());
        let schedule = current.clone().filter(|it| it.is_same(&wanted)).unwrap_or(wanted);
        schedule.check_days(current.as_ref()).map_err(|error| error.to_string())?;
        if let Some(Err(error)) = self.payload.as_deref().map(serde_json::from_str::<&RawValue>) {
            return Err(format!("the payload is not JSON: {error}"));
        }
        Ok(Self {
            cron: Some(schedule.cron().to_owned()),
            timezone: Some(schedule.timezone().to_owned()),
            payload: self.payload.clone().or(stored.payload),
            partition: Some(field(&self.partition, stored.partition, "Default")?),
            txn: Some(field(&self.txn, stored.txn, key)?),
            headers: stored.headers.into_iter().chain(self.headers.clone()).collect(),
        })
    }
}
