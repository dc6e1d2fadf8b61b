//! What has to rise with time: of two calls the one that began after the other's answer has the higher value.

/// A call and the value that it was answered with.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    /// When it began, µs.
    pub began_us: u64,
    /// When it was answered, µs.
    pub ended_us: u64,
    /// The value.
    pub value: u64,
}

/// Values that are not above one that was answered before their calls began: that one, and they.
pub(crate) fn falls(spans: impl Iterator<Item = Span>) -> impl Iterator<Item = (u64, u64)> {
    let mut begun: Vec<Span> = spans.collect();
    let mut ended = begun.clone();
    begun.sort_by_key(|span| span.began_us);
    ended.sort_by_key(|span| span.ended_us);
    let (mut ended, mut highest) = (ended.into_iter().peekable(), None);
    begun.into_iter().filter_map(move |span| {
        while let Some(before) = ended.next_if(|before| before.ended_us < span.began_us) {
            highest = highest.max(Some(before.value));
        }
        highest.filter(|highest| *highest >= span.value).map(|highest| (highest, span.value))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_came_after_has_to_be_higher() {
        let span = |began_us, ended_us, value| Span { began_us, ended_us, value };
        let together = [span(1, 5, 20), span(2, 6, 10), span(7, 8, 30)];
        assert_eq!(falls(together.into_iter()).next(), None);
        let apart = [span(1, 5, 20), span(6, 7, 10), span(8, 9, 20)];
        assert_eq!(falls(apart.into_iter()).collect::<Vec<_>>(), [(20, 10), (20, 20)]);
    }
}
