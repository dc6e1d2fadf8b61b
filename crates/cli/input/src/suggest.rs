//! Suggestions for misspelled names.

/// Suggests the closest other name, if it differs in case or by about one edit in four characters.
pub fn did_you_mean<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let lowercase = name.to_lowercase();
    let edits_max = ((name.chars().count() + 1) / 4).min(3);
    known
        .into_iter()
        .filter(|other| *other != name)
        .map(|other| (strsim::osa_distance(&lowercase, &other.to_lowercase()), other))
        .filter(|(edits, _)| *edits <= edits_max)
        .min()
        .map(|(_, other)| format!("did you mean {other}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_close_name_is_suggested() {
        let suggest = |name| did_you_mean(name, ["orders", "order-events", "q"]);
        for typo in ["ordres", "order", "ORDERS", "orders "] {
            assert_eq!(suggest(typo).unwrap(), "did you mean orders?");
        }
        for other in ["orders", "payments", "r", ""] {
            assert_eq!(suggest(other), None, "{other}");
        }
    }
}
