//! The findings, as text and as JSON.

use serde::Serialize;

/// The commands of one finding in the text. More would hide the worse findings above them.
const COMMANDS_SHOWN: usize = 20;

/// Worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    Critical,
    Warning,
    /// A check that could not be made.
    Unchecked,
    /// Advice that depends on the installation. It does not fail the check.
    Note,
}

#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    severity: Severity,
    /// A stable name for scripts.
    check: &'static str,
    problem: String,
    fix: String,
    commands: Vec<String>,
}

impl Finding {
    pub(crate) fn fix(&mut self, text: impl Into<String>) -> &mut Self {
        self.fix = text.into();
        self
    }

    /// The fix is to change settings.
    pub(crate) fn set(&mut self, settings: &str) -> &mut Self {
        self.fix(format!("set {settings}, and restart one node at a time"))
    }

    pub(crate) fn run(&mut self, command: impl Into<String>) -> &mut Self {
        self.commands.push(command.into());
        self
    }
}

/// The result of the checklist.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    findings: Vec<Finding>,
}

impl Report {
    pub(crate) fn add(
        &mut self,
        severity: Severity,
        check: &'static str,
        problem: impl Into<String>,
    ) -> &mut Finding {
        let problem = problem.into();
        let finding = Finding { severity, check, problem, fix: String::new(), commands: vec![] };
        self.findings.push_mut(finding)
    }

    pub(crate) fn sort(&mut self) {
        self.findings.sort_by_key(|finding| finding.severity);
    }

    /// Turns the findings of these checks into notes.
    pub fn ignore(&mut self, checks: &[String]) {
        for finding in &mut self.findings {
            if checks.iter().any(|check| check == finding.check) {
                finding.severity = Severity::Note;
            }
        }
        self.sort();
    }

    /// 3 if something is wrong, or else 4 if a check could not be made, or else 0.
    pub fn exit_code(&self) -> u8 {
        match self.findings.iter().map(|finding| finding.severity).min() {
            Some(Severity::Critical | Severity::Warning) => 3,
            Some(Severity::Unchecked) => 4,
            Some(Severity::Note) | None => 0,
        }
    }

    /// The text for a person. The caller escapes control characters.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for Finding { severity, problem, fix, commands, .. } in &self.findings {
            let label = match severity {
                Severity::Critical => "critical",
                Severity::Warning => "warning",
                Severity::Unchecked => "not checked",
                Severity::Note => "note",
            };
            lines.extend([format!("{label}: {problem}"), format!("  {fix}")]);
            lines.extend(commands.iter().take(COMMANDS_SHOWN).map(|it| format!("    {it}")));
            if commands.len() > COMMANDS_SHOWN {
                lines.push(format!("  --json has all {} commands", commands.len()));
            }
            lines.push(String::new());
        }
        let count = |severity| self.findings.iter().filter(|it| it.severity == severity).count();
        lines.push(if self.exit_code() == 0 {
            "passed".to_owned()
        } else {
            format!(
                "not passed: critical {}, warnings {}, not checked {}",
                count(Severity::Critical),
                count(Severity::Warning),
                count(Severity::Unchecked)
            )
        });
        lines
    }
}
