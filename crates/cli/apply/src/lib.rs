//! The file of `queen apply`, and the requests that bring a broker to the state in it.
//!
//! This crate does no I/O. It reads the broker's state through a function, and returns requests for the caller to send.
//! `options`, `topics`, `limits`, `groups` and `timers` each compare one part of a queue. A whole file is checked before the first request
//! is returned.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "an error is a message for the user")]

mod change;
mod groups;
mod limits;
mod options;
mod risks;
mod timers;
mod topics;

use std::collections::BTreeMap;

use queen_model::DeliveryLimits;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub use change::{Change, Get, Request};
use groups::Group;
pub use risks::{new_deletions, other_risks};

/// The contents of a file.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Document {
    /// Required, so that a template that produced nothing is an error.
    queues: BTreeMap<String, Queue>,
    /// What [`Document::fetch`] has found, and a file cannot have.
    #[serde(skip)]
    omissions: Vec<String>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
struct Queue {
    options: Map<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kafka: Option<topics::Topic>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<limits::Limits>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    groups: BTreeMap<String, Group>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    timers: BTreeMap<String, timers::Timer>,
}

impl Document {
    /// Reads TOML.
    pub fn parse(text: &str) -> Result<Self, String> {
        let document: Self = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.map(|it| format!("line {}: ", it.matches('\n').count() + 1));
            let rest = before.map_or("", |before| &text[before.len()..]);
            let reason = match (rest.chars().next(), error.message().trim()) {
                (Some('\u{a0}'), _) => "this is a no-break space: use a plain one".to_owned(),
                (Some('\u{201c}' | '\u{2018}'), _) => {
                    "this is a typographic quote: use a plain one".to_owned()
                }
                (Some('`'), _) if rest.starts_with("```") => "remove the Markdown fence".to_owned(),
                (Some('\r'), _) if !rest.starts_with("\r\n") => {
                    "TOML does not allow a CR without an LF".to_owned()
                }
                (_, "") => {
                    "TOML does not allow this character, such as a CR without an LF".to_owned()
                }
                (_, message) => message.replace('\n', ": "),
            };
            format!("{}{reason}", line.unwrap_or_default())
        })?;
        for (name, queue) in &document.queues {
            if name.is_empty() || queue.groups.contains_key("") || queue.timers.contains_key("") {
                return Err("the name of a queue, group or timer is empty".to_owned());
            }
        }
        Ok(document)
    }

    /// Writes TOML.
    pub fn to_toml(&self) -> Result<String, String> {
        toml::to_string(self)
            .map_err(|error| format!("the state cannot be written as TOML: {error}"))
    }

    /// The state of every queue that the caller may list.
    pub fn fetch(get: Get<'_>) -> Result<Self, String> {
        let groups = groups::Listing::fetch(get)?;
        let mut queues = BTreeMap::new();
        let mut omissions = Vec::new();
        for name in options::queue_names(get)? {
            // It may have been deleted since it was listed.
            let Some(stored) = options::fetch(get, &name)? else { continue };
            let mut queue = Queue {
                options: options::to_file(&stored.options),
                kafka: stored.topic.as_ref().map(topics::Stored::to_file),
                groups: groups.to_file(&name)?,
                ..Queue::default()
            };
            omissions.extend(stored.topic.and_then(|topic| topic.omission(&name)));
            let stored = limits::fetch(get, &name)?;
            let inherited = limits::Limits::inherited(None, &stored);
            for (group, stored) in stored {
                let limits = limits::Limits::of(&stored);
                if let Some(group) = group {
                    let group = queue.groups.entry(group).or_default();
                    group.inherits = limits.is_changed_by(&inherited).then_some(false);
                    group.limits = Some(limits);
                } else {
                    queue.limits = Some(limits);
                }
            }
            queue.timers = timers::fetch_recurring(get, &name)?;
            queues.insert(name, queue);
        }
        Ok(Self { queues, omissions })
    }

    /// Describes the parts of the fetched state that the file lacks.
    pub fn omissions(&self) -> &[String] {
        &self.omissions
    }

    /// Describes how the broker will still differ from what the file suggests. A read that fails
    /// is a warning too, because applying the file does not depend on it.
    pub fn warnings(&self, get: Get<'_>) -> Vec<String> {
        let mut warnings = Vec::new();
        let has_groups = self.queues.values().any(|queue| !queue.groups.is_empty());
        let listing = has_groups.then(|| groups::Listing::fetch(get));
        if let Some(Err(error)) = &listing {
            warnings.push(format!("cannot check whether the file's groups exist: {error}"));
        }
        for (name, queue) in &self.queues {
            if let Some(Ok(listing)) = &listing {
                for (group, wanted) in &queue.groups {
                    warnings.extend(wanted.warning(name, group, listing.get(name, group)));
                }
            }
            warnings.extend(queue.preset_warning(get, name));
            warnings.extend(timers::warnings(get, name, &queue.timers));
        }
        warnings
    }

    /// Describes the differences that applying the file does not remove.
    ///
    /// # Errors
    /// The groups cannot be read.
    pub fn conflicts(&self, get: Get<'_>) -> Result<Vec<String>, String> {
        let groups = self
            .queues
            .iter()
            .flat_map(|(queue, it)| it.groups.iter().map(move |group| (queue, group)));
        let groups: Vec<_> =
            groups.filter(|(_, (_, wanted))| wanted.conflation.is_some()).collect();
        if groups.is_empty() {
            return Ok(Vec::new());
        }
        let listing = groups::Listing::fetch(get)?;
        Ok(groups
            .into_iter()
            .filter_map(|(queue, (name, wanted))| {
                wanted.conflict(queue, name, listing.get(queue, name))
            })
            .collect())
    }

    /// Names the timers that leave their payload as it is.
    pub fn timers_without_payload(&self) -> impl Iterator<Item = String> {
        self.queues.iter().flat_map(|(name, queue)| {
            let bare = queue.timers.iter().filter(|(_, timer)| timer.payload.is_none());
            bare.map(move |(key, _)| timers::subject(name, key))
        })
    }

    /// The changes that the broker needs, in the order in which to send them.
    pub fn plan(&self, get: Get<'_>) -> Result<Vec<Change>, String> {
        let mut groups = self.queues.values().flat_map(|queue| queue.groups.values());
        let listing = groups.any(Group::is_declared).then(|| groups::Listing::fetch(get));
        let listing = listing.transpose()?.unwrap_or_default();
        let mut changes = Vec::new();
        for (name, queue) in &self.queues {
            let mut stored = options::fetch(get, name)?;
            // It is first, so that Kafka clients never see a new queue with the default number.
            if let Some(topic) = &queue.kafka {
                changes.extend(topic.plan(name, stored.as_mut())?);
            }
            let preset = options::preset_limits(&queue.options);
            let needs_limits = preset.is_some() || queue.names_limits();
            let limits = needs_limits.then(|| limits::fetch(get, name));
            let limits = limits.transpose()?.unwrap_or_default();
            let new_limits = preset.filter(|_| !limits.contains_key(&None));
            let stored = stored.as_ref().map(|it| &it.options);
            let options = options::plan(name, &queue.options, stored, new_limits.as_ref())?;
            let groups = listing.plan(name, &queue.groups)?;
            // A group needs its queue, but must exist before a stricter retention applies.
            if options.as_ref().is_some_and(|change| !change.risks.is_empty()) {
                changes.extend(groups.into_iter().chain(options));
            } else {
                changes.extend(options.into_iter().chain(groups));
            }
            changes.extend(queue.plan_limits(name, limits, new_limits)?);
            for (key, timer) in &queue.timers {
                changes.extend(timer.plan(get, name, key)?);
            }
        }
        Ok(changes)
    }
}

impl Queue {
    fn names_limits(&self) -> bool {
        self.limits.is_some() || self.groups.values().any(|group| group.limits.is_some())
    }

    /// Says if the queue keeps limits that differ from those of its preset.
    fn preset_warning(&self, get: Get<'_>, name: &str) -> Option<String> {
        let preset = options::preset_limits(&self.options)?;
        let existing = match limits::fetch(get, name) {
            Ok(mut stored) => stored.remove(&None)?,
            Err(error) => return Some(format!("cannot check the limits of queue {name}: {error}")),
        };
        let missing =
            limits::Limits::missing_from_preset(self.limits.as_ref(), &existing, &preset)?;
        Some(format!(
            "the preset jobs keeps the existing limits of queue {name}, which lack {missing}: \
             set limits.perKey in the file"
        ))
    }

    /// `from_preset` are the limits that the change of the options has stored by then.
    fn plan_limits(
        &self,
        name: &str,
        mut stored: limits::Stored,
        from_preset: Option<DeliveryLimits>,
    ) -> Result<Vec<Change>, String> {
        let mut changes = Vec::new();
        let had_limits = stored.contains_key(&None);
        stored.extend(from_preset.map(|limits| (None, limits)));
        if let Some(wanted) = &self.limits
            && let Some(mut change) = wanted.plan((name, None), &stored, None)?
        {
            // Nothing relies on the keys of a separator that the same run has stored.
            if !had_limits {
                change.cautions.clear();
            }
            changes.push(change);
        }
        let inherited = limits::Limits::inherited(self.limits.as_ref(), &stored);
        for (group, Group { limits, inherits, .. }) in &self.groups {
            let Some(wanted) = limits else { continue };
            let start = inherits.unwrap_or(true).then_some(&inherited);
            changes.extend(wanted.plan((name, Some(group)), &stored, start)?);
        }
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plans against a broker without queues.
    fn plan(text: &str) -> Result<Vec<Change>, String> {
        let empty = |request: &Request| {
            let body = match &*request.path[2] {
                "consumer-groups" => "[]",
                "limits" => r#"{"limits":[],"truncated":false}"#,
                "timers" => r#"{"found":false}"#,
                _ => return Ok(None),
            };
            Ok(Some(body.into()))
        };
        Document::parse(text)?.plan(&empty)
    }

    #[test]
    fn a_mistake_is_named_before_anything_is_sent() {
        assert!(plan("").unwrap_err().contains("missing field `queues`"));
        assert!(plan("# a\r[queues.q]\r").unwrap_err().contains("CR without an LF"));
        assert!(plan("[queues.q]\r[queues.r]\r").unwrap_err().contains("CR without an LF"));
        for (line, error) in [
            ("options.leaseTime =\u{a0}1", "line 2: this is a no-break space"),
            ("options.preset = \u{201c}jobs\u{201d}", "line 2: this is a typographic quote"),
            ("```", "line 2: remove the Markdown fence"),
            ("option.leaseTime = 1", "line 2: unknown field `option`"),
            ("options.leaseTim = 1", "did you mean leaseTime?"),
            ("options.leaseTime = '30s'", "leaseTime must be a number"),
            ("options.leaseTime = 0", "leaseTime must be at least 1"),
            ("timers.k = { cron = '0 0 */2 * 4', payload = '1' }", "0 0 */2 * +4"),
            ("options.dedupWindowSeconds = -1", "dedupWindowSeconds must be at least 0"),
            ("options.retryJitter = nan", "retryJitter"),
            ("limits.ratePerSecond = nan", "ratePerSecond must be from"),
            ("limits.burst = 5", "burst needs a ratePerSecond"),
            ("limits.separator = '/'", "unknown field `separator`"),
            ("groups.g.limits.maxBacklog = 5", "only the queue's limits"),
            ("groups.g.where = 'data.a >'", "group g of queue q"),
            ("groups.__QUEUE_MODE__.where = 'data.a > 1'", "cannot have a filter"),
            ("groups.g.start = 'al'", "start must be"),
            ("groups.g.conflation = true", "needs a start"),
            ("groups.__QUEUE_MODE__.start = 'new'", "always start at all"),
            ("kafka.partitions = 0", "from 1 to 10000"),
            ("groups.''.where = 'data.a > 1'", "is empty"),
            ("timers.t = { cron = '61 * * * *', payload = '1' }", "timer t of queue q"),
            ("timers.t = { cron = '@daily', payload = 'text' }", "payload is not JSON"),
            ("timers.t = { cron = '@daily' }", "needs a payload"),
            ("timers.t = { payload = '1' }", "needs a cron"),
        ] {
            let found = plan(&format!("[queues.q]\n{line}")).unwrap_err();
            assert!(found.contains(error), "{line}: {found}");
        }
    }

    #[test]
    fn a_new_queue_has_nothing_to_lose() {
        let changes = plan("[queues.q]\noptions.maxWaitTimeSeconds = 5").unwrap();
        assert_eq!(changes[0].differences, ["maxWaitTimeSeconds: 5"]);
        assert_eq!((changes.len(), changes[0].risks.len()), (1, 0));
    }
}
