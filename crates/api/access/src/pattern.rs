//! Name patterns: `*` matches any text, `{sub}` is the caller's subject, and `\` makes the next character literal.

use crate::InvalidGrant;

/// The literal parts of a pattern, with a wildcard between each two.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Pattern {
    first: String,
    /// The parts that follow a wildcard.
    rest: Vec<String>,
}

impl Pattern {
    /// Matches every name.
    pub(crate) fn any() -> Self {
        Self { first: String::new(), rest: vec![String::new()] }
    }

    pub(crate) fn parse(text: &str, subject: Option<&str>) -> Result<Self, InvalidGrant> {
        let invalid = |problem: &str| InvalidGrant(format!("the pattern {text:?} {problem}"));
        if text.is_empty() {
            return Err(invalid("is empty: use * to match every name"));
        }
        let mut pattern = Self { first: String::new(), rest: Vec::new() };
        let mut chars = text.chars();
        while let Some(next) = chars.next() {
            let part = pattern.rest.last_mut().unwrap_or(&mut pattern.first);
            match next {
                '*' => pattern.rest.push(String::new()),
                '\\' => part.push(chars.next().ok_or_else(|| invalid("ends with a backslash"))?),
                '$' if chars.as_str().starts_with('{') => {
                    return Err(invalid("has a $ before a variable: write {sub}"));
                }
                '{' => {
                    let unknown = || invalid("has a variable other than {sub}");
                    chars = chars.as_str().strip_prefix("sub}").ok_or_else(unknown)?.chars();
                    let missing = || invalid("needs a subject, and the token has no sub");
                    part.push_str(subject.ok_or_else(missing)?);
                }
                other => part.push(other),
            }
        }
        Ok(pattern)
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        let Some((last, middle)) = self.rest.split_last() else { return name == self.first };
        let inner = name.strip_prefix(&self.first).and_then(|name| name.strip_suffix(last));
        let after = |left: &str, part: &String| left.find(part).map(|at| at + part.len());
        inner.is_some_and(|inner| {
            middle.iter().try_fold(inner, |left, part| left.get(after(left, part)?..)).is_some()
        })
    }

    /// Whether every name that it matches starts with `prefix`.
    pub(crate) fn is_confined_to(&self, prefix: &str) -> bool {
        self.first.starts_with(prefix)
    }

    /// Whether it matches every name that starts with `prefix`.
    pub(crate) fn matches_all_from(&self, prefix: &str) -> bool {
        self.rest.last().is_some_and(String::is_empty) && self.matches(prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(text: &str) -> Pattern {
        Pattern::parse(text, Some("d*7")).unwrap()
    }

    #[test]
    fn wildcards_match_any_text() {
        for (text, yes, no) in [
            ("orders", &["orders"][..], &["order", "orders2", "Orders", ""][..]),
            ("*", &["", "a", "*"], &[]),
            ("eu.*", &["eu.", "eu.a.b"], &["eu", "xeu.a"]),
            ("*.dlq", &[".dlq", "a.dlq.dlq"], &["a.dlq2"]),
            ("a*a", &["aa", "aéa"], &["a"]),
            ("a*b*b*c", &["abbc", "a-b-b-b-c"], &["abc", "acbb"]),
            (r"a\*\{\\", &[r"a*{\"], &[r"ab{\"]),
        ] {
            assert!(yes.iter().all(|name| pattern(text).matches(name)), "{text}");
            assert!(!no.iter().any(|name| pattern(text).matches(name)), "{text}");
        }
    }

    #[test]
    fn a_wildcard_in_the_subject_is_literal() {
        assert!(pattern("dev/{sub}").matches("dev/d*7"));
        assert!(!pattern("dev/{sub}").matches("dev/d17"));
        assert!(!Pattern::parse("{sub}", Some("*")).unwrap().matches_all_from(""));
    }

    #[test]
    fn a_prefix_is_covered_only_by_a_trailing_wildcard() {
        assert!(pattern("a/*").matches_all_from("a/") && pattern("a/*").matches_all_from("a/b"));
        assert!(!pattern("a/*").matches_all_from("a") && !pattern("a").matches_all_from("a"));
        assert!(!pattern("*b").matches_all_from("b") && Pattern::any().matches_all_from(""));
    }

    #[test]
    fn mistakes_are_errors() {
        for text in ["", "a\\", "{subject}", "{sub", "${sub}"] {
            assert!(Pattern::parse(text, Some("s")).is_err(), "{text}");
        }
        assert!(Pattern::parse("{sub}", None).is_err());
    }
}
