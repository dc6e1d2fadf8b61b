//! The files that hold a token. A new token has the claims of the one that it replaces.

use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::installation::Installation;
use crate::plan::Plan;
use crate::token::{self, Claims};

const PROMETHEUS: &str = "prometheus/token";

/// A program that connects with the variables of an environment file.
pub(crate) struct Caller {
    subject: &'static str,
    role: &'static str,
    /// The first line. A shell would run it after a byte-order mark, so it has only plain words.
    comment: &'static str,
}

pub(crate) const OPERATOR: Caller =
    Caller { subject: "operator", role: "admin", comment: "For operators. It has full access." };
pub(crate) const APPLICATION: Caller = Caller {
    subject: "app",
    role: "read-write",
    comment: "For applications. On another machine, set QUEEN_CA_FILE to a copy of ca.crt.",
};
pub(crate) const BACKUP: Caller =
    Caller { subject: "backup", role: "admin", comment: "For the scheduled backup of this node." };

impl Installation {
    /// In an existing file, replaces only the token, and the other values unless they were edited.
    pub(crate) fn put_environment(
        &mut self,
        name: &str,
        caller: &Caller,
        urls: &str,
        ca: &str,
    ) -> Result<()> {
        let mut before = self.directory.read_or_empty(name)?;
        if before.trim().is_empty() {
            let comment = caller.comment;
            before = format!("# {comment}\nQUEEN_URL={urls}\nQUEEN_CA_FILE={ca}\nQUEEN_TOKEN=");
        }
        let Plan { written_urls, written_ca_file, .. } = &self.plan;
        // A backup has the URL of one host.
        let is_ours = |old: &str| {
            old == written_urls
                || !urls.contains(',') && written_urls.split(',').any(|it| it == old)
        };
        let mut lines: Vec<_> = before
            .lines()
            .map(|line| match assignment(line) {
                Some((_, "")) => line.to_owned(),
                Some(("QUEEN_URL", old)) if is_ours(old) => line.replacen(old, urls, 1),
                Some(("QUEEN_CA_FILE", old)) if old == written_ca_file => line.replacen(old, ca, 1),
                _ => line.to_owned(),
            })
            .collect();
        // As in a shell, the last assignment counts.
        let last = lines.iter_mut().rev().find_map(|line| {
            let value = assignment(line).filter(|(key, _)| *key == "QUEEN_TOKEN")?.1.to_owned();
            Some((line, value))
        });
        match last {
            None => self.notes.push(format!(
                "Kept {name} without a token. For a new one, add the line QUEEN_TOKEN= and renew."
            )),
            Some((line, value)) if value.trim_matches(['"', '\'']).is_empty() => {
                let own = [("sub", json!(caller.subject)), ("roles", json!([caller.role]))];
                let claims = own.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
                let start = line.split('=').next().unwrap_or_default();
                *line = format!("{start}={}", self.issue(name, claims)?);
            }
            Some((line, value)) => {
                let old = token::find(&value).next().unwrap_or_default();
                if let Some(claims) = self.claims_to_renew(name, old)? {
                    *line = line.replacen(old, &self.issue(name, claims)?, 1);
                }
            }
        }
        self.directory.put(name, lines.join("\n") + "\n");
        Ok(())
    }

    pub(crate) fn put_prometheus_token(&mut self) -> Result<()> {
        let old = self.directory.read_or_empty(PROMETHEUS)?;
        let claims = match old.trim() {
            "" => Some(Claims::from_iter([("sub".to_owned(), json!("prometheus"))])),
            old => self.claims_to_renew(PROMETHEUS, old)?,
        };
        if let Some(mut claims) = claims {
            self.authority.edits.allow_metrics(&mut claims, old.trim().is_empty());
            let token = self.issue(PROMETHEUS, claims)?;
            self.directory.put(PROMETHEUS, token + "\n");
        }
        Ok(())
    }

    /// `None` if the token stays.
    fn claims_to_renew(&mut self, name: &str, old: &str) -> Result<Option<Claims>> {
        let secrets = &self.authority.secrets;
        let is_revoked = secrets.is_revoked(old);
        if !self.authority.has_signed(old) {
            let state = if is_revoked { "is revoked, and is" } else { "is" };
            self.notes.push(format!(
                "Kept the token in {name}, which {state} not of this directory's secret. Replace \
                 it yourself, or erase its value and renew to get one with the default rights."
            ));
            return Ok(None);
        }
        let is_due = self.is_renewal || is_revoked || !token::is_signed(old, &secrets.current);
        is_due.then(|| token::claims(old).context(format!("{name}: invalid claims"))).transpose()
    }

    fn issue(&mut self, name: &str, claims: Claims) -> Result<String> {
        let expires_s = self.plan.expires_s;
        ensure!(expires_s > self.authority.now_s, "the tokens have expired: use --renew first");
        self.issued.push(name.to_owned());
        self.authority.token(claims, expires_s)
    }
}

/// The name and value of a line, without `export` and a comment.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let value = value.split_once(" #").map_or(value, |(value, _)| value);
    Some((name.trim().trim_start_matches("export").trim_start(), value.trim()))
}
