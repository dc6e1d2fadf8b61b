//! Series of single queues, for those that have something to say.
//!
//! They are written here and not by the recorder, which never forgets a label: queues come and go.

use std::fmt::{Display, Write};
use std::time::Duration;

use queen_record::ids::Tenant;

/// Series of one family at most; how many more there are is a series of its own.
pub(super) const SERIES_MAX: usize = 1000;

const LEFT_OUT: &str = "queen_queue_series_left_out";

/// A series: whose queue, its labels and its value.
pub(super) type One<V> = (Tenant, Vec<(&'static str, String)>, V);

/// Durations.
pub(super) struct Histogram {
    /// Each upper bound in microseconds, with the values that exceed only the earlier bounds.
    pub(super) buckets: Vec<(u64, u64)>,
    pub(super) count: u64,
    pub(super) sum_us: u64,
}

/// Series as text.
#[derive(Debug, Default)]
pub(super) struct Series {
    /// The name and the lines of each family. Every Raft group adds to the same families.
    families: Vec<(String, String)>,
    /// The family that lines are added to.
    current: usize,
    group: Option<usize>,
    left_out: usize,
}

impl Series {
    /// Sets the Raft group that labels the following series.
    pub(super) fn set_group(&mut self, group: Option<usize>) {
        self.group = group;
    }

    /// Adds a family; without a series it is left out.
    pub(super) fn gauge<V: Display>(&mut self, name: &str, series: Vec<One<V>>) {
        self.family(name, "gauge", series);
    }

    /// Adds a family of counters.
    pub(super) fn counter(&mut self, name: &str, series: Vec<One<u64>>) {
        self.family(name, "counter", used_first(series, |count| *count > 0));
    }

    /// Adds a gauge without labels.
    pub(super) fn single(&mut self, name: &str, value: impl Display) {
        self.head(name, "gauge");
        match self.group {
            Some(group) => self.line(format_args!("{name}{{group=\"{group}\"}} {value}\n")),
            None => self.line(format_args!("{name} {value}\n")),
        }
    }

    /// Adds a family of histograms in seconds.
    pub(super) fn histogram(&mut self, name: &str, series: Vec<One<Histogram>>) {
        let seconds = |us| Duration::from_micros(us).as_secs_f64();
        let series = used_first(series, |histogram| histogram.count > 0);
        for (labels, histogram) in self.begin(name, "histogram", series) {
            let Histogram { buckets, count, sum_us } = histogram;
            let mut below = 0;
            for (bound_us, values) in buckets {
                below += values;
                let bound = seconds(bound_us);
                self.line(format_args!("{name}_bucket{{{labels},le=\"{bound}\"}} {below}\n"));
            }
            self.line(format_args!("{name}_bucket{{{labels},le=\"+Inf\"}} {count}\n"));
            self.line(format_args!("{name}_sum{{{labels}}} {}\n", seconds(sum_us)));
            self.line(format_args!("{name}_count{{{labels}}} {count}\n"));
        }
    }

    fn family<V: Display>(&mut self, name: &str, kind: &str, series: Vec<One<V>>) {
        for (labels, value) in self.begin(name, kind, series) {
            self.line(format_args!("{name}{{{labels}}} {value}\n"));
        }
    }

    /// Starts a family, and returns the series that it has room for, with their labels as text.
    fn begin<V>(&mut self, name: &str, kind: &str, series: Vec<One<V>>) -> Vec<(String, V)> {
        if !series.is_empty() {
            self.left_out += series.len().saturating_sub(SERIES_MAX);
            self.head(name, kind);
        }
        let labelled = series.into_iter().take(SERIES_MAX).map(|(tenant, labels, value)| {
            let tenant = (tenant != Tenant::DEFAULT).then(|| ("tenant", tenant.to_string()));
            // A consumer group keeps its label. The tenant already tells such series apart.
            let group = self.group.filter(|_| labels.iter().all(|(name, _)| *name != "group"));
            let group = group.map(|group| ("group", group.to_string()));
            let labels = group.into_iter().chain(tenant).chain(labels);
            let labels = labels.map(|(name, value)| format!("{name}=\"{}\"", escaped(&value)));
            (labels.collect::<Vec<_>>().join(","), value)
        });
        labelled.collect()
    }

    /// All of it.
    pub(super) fn into_text(mut self) -> String {
        self.single(LEFT_OUT, self.left_out);
        self.families.into_iter().map(|(_, lines)| lines).collect()
    }

    fn head(&mut self, name: &str, kind: &str) {
        let known = self.families.iter().position(|(known, _)| known == name);
        self.current = known.unwrap_or(self.families.len());
        if known.is_none() {
            let head = format!("# TYPE {name} {kind}\n");
            self.families.push((name.to_owned(), head));
        }
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        if let Some((_, lines)) = self.families.get_mut(self.current) {
            // Writing to a string cannot fail.
            lines.write_fmt(line).unwrap_or_default();
        }
    }
}

/// Prometheus sees a counter's first increase only if it has seen the counter at 0. Such series
/// fill the room that the others leave, and those without room do not count as left out.
fn used_first<V>(series: Vec<One<V>>, is_used: impl Fn(&V) -> bool) -> Vec<One<V>> {
    let (mut used, unused): (Vec<_>, Vec<_>) =
        series.into_iter().partition(|(.., value)| is_used(value));
    let room = SERIES_MAX.saturating_sub(used.len());
    used.extend(unused.into_iter().take(room));
    used
}

fn escaped(label: &str) -> String {
    label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use queen_record::ids::Uuid;

    use super::*;

    #[test]
    fn counters_at_zero_displace_no_other() {
        let mut series = Series::default();
        let row = |n: u64| (Tenant::DEFAULT, vec![("queue", format!("q{n}"))], n / 1500);
        series.counter("c", (0..=1500).map(row).collect());
        let text = series.into_text();
        assert!(text.contains("\nc{queue=\"q1500\"} 1\nc{queue=\"q0\"} 0\n"), "{text}");
        assert_eq!(text.matches("\nc{").count(), SERIES_MAX);
        assert!(text.ends_with("\nqueen_queue_series_left_out 0\n"), "{text}");
    }

    #[test]
    fn labels_are_escaped_and_counted() {
        let mut series = Series::default();
        series.gauge("x", Vec::<One<u64>>::new());
        let other = Tenant(Uuid([0; 16]));
        let first = (Tenant::DEFAULT, vec![("queue", "a\"b\n".to_owned())], 5);
        let labels = vec![("queue", "c\\".to_owned()), ("stat", "avg".to_owned())];
        series.gauge("depth", vec![first, (other, labels, 5)]);
        let many = (0..1001).map(|n| (Tenant::DEFAULT, vec![("queue", format!("q{n}"))], n));
        series.gauge("many", many.collect());
        let text = series.into_text();
        let expected = "# TYPE depth gauge\n\
                        depth{queue=\"a\\\"b\\n\"} 5\n\
                        depth{tenant=\"00000000-0000-0000-0000-000000000000\",queue=\"c\\\\\",stat=\"avg\"} 5\n\
                        # TYPE many";
        assert!(text.starts_with(expected), "{text}");
        assert!(text.ends_with("\nqueen_queue_series_left_out 1\n"), "{text}");
        assert_eq!(text.matches("\nmany{").count(), 1000);
    }
}
