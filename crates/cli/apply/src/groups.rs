//! The existence and the filters of consumer groups.

use std::collections::BTreeMap;

use queen_filter::{Filter, Limits};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::{Change, Get, Request, limits};

const QUEUE_MODE: &str = "__QUEUE_MODE__";
const NAMES_SHOWN: usize = 5;

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Group {
    /// `all`, `new` or a time. Like `conflation`, it does not change an existing subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) start: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) conflation: Option<bool>,
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    pub(crate) filter: Option<String>,
    /// Whether its first limits start as a copy of the queue's. Default: true.
    #[serde(rename = "inheritLimits", skip_serializing_if = "Option::is_none")]
    pub(crate) inherits: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limits: Option<limits::Limits>,
}

/// A group as the broker lists it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Stored {
    name: String,
    queue_name: String,
    #[serde(rename = "where")]
    filter: Option<Box<RawValue>>,
    kind: Option<String>,
    state: Option<String>,
    subscription_mode: Option<String>,
    subscription_timestamp: Option<String>,
    subscription_created_at: Option<String>,
    #[serde(default)]
    conflation: bool,
}

/// Every group, by queue and name.
#[derive(Default)]
pub(crate) struct Listing(BTreeMap<String, BTreeMap<String, Stored>>);

impl Listing {
    pub(crate) fn fetch(get: Get<'_>) -> Result<Self, String> {
        let mut all = Self::default();
        for row in Request::get(&["consumer-groups"]).read::<Vec<Stored>>(get)? {
            all.0.entry(row.queue_name.clone()).or_default().insert(row.name.clone(), row);
        }
        Ok(all)
    }

    pub(crate) fn get(&self, queue: &str, group: &str) -> Option<&Stored> {
        self.0.get(queue)?.get(group)
    }

    /// The groups of a queue that a file can create.
    pub(crate) fn to_file(&self, queue: &str) -> Result<BTreeMap<String, Group>, String> {
        let mut groups = BTreeMap::new();
        for (name, stored) in self.0.get(queue).into_iter().flatten() {
            let filter = stored.filter()?;
            let conflation = stored.conflation.then_some(true);
            // A Kafka consumer chooses its start itself.
            let is_kafka = stored.kind.as_deref() == Some("kafka") && !stored.conflation;
            if filter.is_none() && (is_kafka || stored.start().is_none()) {
                continue;
            }
            let is_implied = |start| start == "new" && filter.is_some() && !stored.conflation;
            let start = stored.start().filter(|start| !is_implied(*start)).map(str::to_owned);
            groups.insert(name.clone(), Group { start, conflation, filter, ..Group::default() });
        }
        Ok(groups)
    }

    /// The changes of a queue's groups.
    pub(crate) fn plan(
        &self,
        queue: &str,
        groups: &BTreeMap<String, Group>,
    ) -> Result<Vec<Change>, String> {
        let rename = self.rename_risk(queue, groups);
        let mut groups = Vec::from_iter(groups);
        // Retention may remove the messages before a new group's start, so early starts go first.
        groups.sort_by_key(|(_, group)| {
            let start = group.start.as_deref().unwrap_or("new");
            (start == "new", queen_time::parse(start))
        });
        let mut changes = Vec::new();
        for (name, group) in groups {
            let stored = self.get(queue, name);
            let Some(mut change) = group.plan(queue, name, stored)? else { continue };
            if stored.is_none() && group.start.as_deref().is_some_and(|start| start != "new") {
                change.risks.extend(rename.clone());
            }
            changes.push(change);
        }
        Ok(changes)
    }

    /// A new group may be another name for one that has been at work, and that the file lacks.
    fn rename_risk(&self, queue: &str, groups: &BTreeMap<String, Group>) -> Option<String> {
        let is_replaced = |stored: &&Stored| {
            let is_unused = stored.state.as_deref() == Some("Dead");
            !groups.contains_key(&stored.name) && stored.start().is_some() && !is_unused
        };
        let replaced = self.0.get(queue)?.values().filter(is_replaced);
        let names = replaced.take(NAMES_SHOWN).map(|stored| match &*stored.name {
            QUEUE_MODE => "__QUEUE_MODE__ (the consumers without a group)",
            name => name,
        });
        let names: Vec<_> = names.collect();
        (!names.is_empty()).then(|| {
            format!(
                "if it replaces {}, which the file lacks, the retained jobs from its start on run \
                 again, and the old group holds back retention until it is deleted",
                names.join(" or ")
            )
        })
    }
}

impl Stored {
    /// `None` for a group that only pops partitions by name.
    fn start(&self) -> Option<&str> {
        if self.name == QUEUE_MODE {
            Some("all")
        } else if self.subscription_timestamp == self.subscription_created_at {
            self.subscription_mode.as_deref()
        } else {
            self.subscription_timestamp.as_deref().or(self.subscription_mode.as_deref())
        }
    }

    fn filter(&self) -> Result<Option<String>, String> {
        let filter = self.filter.as_ref().map(|json| normalized(json.get())).transpose();
        filter.map_err(|error| format!("{}: {error}", subject(&self.queue_name, &self.name)))
    }
}

impl Group {
    /// Whether the file creates it if it is missing.
    pub(crate) fn is_declared(&self) -> bool {
        self.start.is_some() || self.filter.is_some()
    }

    fn check(&self, name: &str) -> Result<(), &'static str> {
        match self.start.as_deref() {
            _ if name == QUEUE_MODE && self.filter.is_some() => {
                Err("consumers without a group cannot have a filter")
            }
            None if self.conflation.is_some() => Err("conflation needs a start"),
            Some(start)
                if name == QUEUE_MODE && (start != "all" || self.conflation == Some(true)) =>
            {
                Err("consumers without a group always start at all, and have no conflation")
            }
            None | Some("all" | "new") => Ok(()),
            Some(time) => queen_time::parse(time)
                .map(drop)
                .ok_or(r#"start must be "all", "new" or a time such as "2026-01-31T10:00:00Z""#),
        }
    }

    fn plan(
        &self,
        queue: &str,
        name: &str,
        stored: Option<&Stored>,
    ) -> Result<Option<Change>, String> {
        let subject = subject(queue, name);
        self.check(name).map_err(|error| format!("{subject}: {error}"))?;
        let filter = self.filter.as_deref().map(normalized).transpose();
        let filter = filter.map_err(|error| format!("{subject}: {error}"))?;
        if stored.is_none() && self.is_declared() {
            let fields = [
                ("start", json!(self.start)),
                ("conflation", json!(self.conflation)),
                ("where", json!(self.filter)),
            ];
            let given = fields.into_iter().filter(|(_, value)| !value.is_null());
            let body: Value =
                given.map(|(name, value)| (name.to_owned(), value)).collect::<Map<_, _>>().into();
            // A group with only a filter starts now.
            let mut sent = body.clone();
            if let Some(fields) = sent.as_object_mut() {
                fields.entry("start").or_insert_with(|| "new".into());
            }
            let request =
                Request::new("PUT", &["consumer-groups", name, "queues", queue], Some(sent));
            return Ok(Change::between(&subject, (None, &body), request));
        }
        let pops_by_name = stored.is_some_and(|stored| stored.start().is_none());
        if pops_by_name && self.start.is_some() && filter.is_none() {
            let body = json!({"start": self.start});
            let route = ["consumer-groups", name, "queues", queue];
            let request = Request::new("PUT", &route, Some(body.clone()));
            let caution = "so far it exists only in the partitions that it has used: it begins at \
                           this start in all others, and holds back their retention";
            let change = Change::between(&subject, (Some(&json!({"start": null})), &body), request);
            return Ok(change.map(|change| Change { cautions: vec![caution.to_owned()], ..change }));
        }
        let Some(filter) = filter else { return Ok(None) };
        let Some(before) = stored.map(Stored::filter).transpose()?.flatten() else {
            return Err(format!(
                "{subject} has no filter, and its consumers expect every message: give the filter to a new group"
            ));
        };
        let body = json!({"queue": queue, "where": self.filter});
        let request = Request::new("POST", &["consumer-groups", name, "subscription"], Some(body));
        let risks = vec!["the group skips later messages that only the old filter matches".into()];
        let (before, after) = (json!({"where": before}), json!({"where": filter}));
        let change = Change::between(&subject, (Some(&before), &after), request);
        Ok(change.map(|change| Change { risks, ..change }))
    }

    /// Says that the file does not create a group that it names.
    pub(crate) fn warning(
        &self,
        queue: &str,
        name: &str,
        stored: Option<&Stored>,
    ) -> Option<String> {
        (stored.is_none() && !self.is_declared()).then(|| format!(
            "{} does not exist until its first pop, so it can miss messages, and retention does \
             not wait for it: to create it now, add start = \"all\" or start = \"new\"", subject(queue, name)))
    }

    /// Describes a difference that only a new group could remove.
    pub(crate) fn conflict(
        &self,
        queue: &str,
        name: &str,
        stored: Option<&Stored>,
    ) -> Option<String> {
        let found = stored.filter(|it| it.start().is_some())?.conflation;
        (self.conflation? != found).then(|| {
            format!(
                "{} has conflation = {found}, and keeps it: correct the file, or declare a group \
             with another name",
                subject(queue, name)
            )
        })
    }
}

fn subject(queue: &str, group: &str) -> String {
    format!("group {group} of queue {queue}")
}

fn normalized(filter: &str) -> Result<String, String> {
    Filter::parse(filter, Limits::NONE).map(|it| source(&it)).map_err(|error| error.to_string())
}

/// The text form, or JSON for a filter that text cannot express.
fn source(filter: &Filter) -> String {
    let text = filter.to_string();
    if Filter::parse(&text, Limits::NONE).as_ref() == Ok(filter) { text } else { filter.to_json() }
}
