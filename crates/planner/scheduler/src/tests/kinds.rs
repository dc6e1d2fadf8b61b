//! The turns of one customer's kinds, and of the lines without a customer.

use queen_model::{Line, PartitionTraits, Priority};

use super::*;

/// A scheduler whose partitions always have more jobs, and can run several at once.
struct Jobs {
    scheduler: Scheduler,
    offers: Vec<Offer>,
    claims: u64,
}

const NOW: Micros = Micros(SECOND);

fn line(line: Line, priority: Priority) -> PartitionTraits {
    PartitionTraits { line: Some(line), priority, ..PartitionTraits::default() }
}

impl Jobs {
    fn new(separator: Option<&str>, per_key: Limit) -> Self {
        let mut limits = limits(Limit::default(), per_key, &[]);
        limits.separator = separator.map(str::to_owned);
        let mut scheduler = Scheduler::default();
        scheduler.set_limits(limits, NOW);
        Self { scheduler, offers: Vec::new(), claims: 0 }
    }

    /// Partitions are numbered from 1.
    fn add(&mut self, name: &str, traits: PartitionTraits) {
        let id = PartitionId(self.offers.len() as u64 + 1);
        let offer = self.scheduler.offer_of(id, name, traits);
        self.offers.push(offer);
        self.scheduler.offer(Lane::Any, offer, NOW);
    }

    fn add_line(&mut self, name: &str) {
        self.add(name, line(Line::OfCustomer, Priority::Normal));
    }

    fn start(&mut self) -> Option<(PartitionId, Offset)> {
        let id = self.scheduler.take(Lane::Any, NOW)?;
        let offer = self.offers[usize::try_from(id.0).unwrap() - 1];
        self.claims += 1;
        self.scheduler.charge((offer, Offset(self.claims)), 1, NOW);
        self.scheduler.offer(Lane::Any, offer, NOW);
        Some((id, Offset(self.claims)))
    }

    fn end(&mut self, job: (PartitionId, Offset)) {
        assert!(self.scheduler.release(job, Ended::Unmeasured, NOW));
        self.scheduler.check().unwrap();
    }

    /// The partitions of so many jobs that run one after the other.
    fn run(&mut self, count: usize) -> Vec<u64> {
        let one = |_| {
            let job = self.start().unwrap();
            self.end(job);
            job.0.0
        };
        (0..count).map(one).collect()
    }
}

#[test]
fn the_kind_with_the_fewest_running_jobs_goes_first_and_equal_ones_take_turns() {
    let mut jobs = Jobs::new(Some("/"), Limit::default());
    jobs.add_line("acme/slow");
    let slow = [(); 3].map(|()| jobs.start().unwrap());
    jobs.add_line("acme/mail");
    jobs.add_line("acme/bill");
    assert_eq!(jobs.run(4), [2, 3, 2, 3]);
    // The count falls while the line is queued.
    for job in slow {
        jobs.end(job);
    }
    assert_eq!(jobs.run(4), [1, 2, 3, 1]);
}

#[test]
fn all_other_partitions_of_a_level_are_one_kind() {
    let mut jobs = Jobs::new(Some("/"), Limit::default());
    (0..1000).for_each(|n| jobs.add(&format!("acme/{n}"), PartitionTraits::default()));
    let ordered = [(); 2].map(|()| jobs.start().unwrap());
    jobs.add_line("acme/mail");
    assert_eq!(jobs.run(2), [1001, 1001], "jobs from before the first line count");
    for job in ordered {
        jobs.end(job);
    }
    assert_eq!(jobs.run(6), [3, 1001, 4, 1001, 5, 1001]);
    let started: Vec<_> = (0..16).map(|_| jobs.start().unwrap()).collect();
    assert_eq!(started.iter().filter(|job| job.0.0 == 1001).count(), 8);
}

#[test]
fn the_customer_and_the_level_are_chosen_before_the_kind() {
    let mut jobs = Jobs::new(Some("/"), Limit::default());
    jobs.add("acme/urgent", line(Line::OfCustomer, Priority::High));
    jobs.add_line("acme/mail");
    jobs.add("acme/report", line(Line::OfCustomer, Priority::Low));
    jobs.add_line("zeta/mail");
    let served = jobs.run(42);
    assert_eq!(
        [1, 2, 3, 4].map(|id| served.iter().filter(|it| **it == id).count()),
        [16, 4, 1, 21]
    );
}

#[test]
fn a_partition_that_is_put_back_is_taken_next() {
    let mut jobs = Jobs::new(Some("/"), Limit::default());
    jobs.add_line("acme/mail");
    jobs.add_line("acme/bill");
    jobs.add("acme/1", PartitionTraits::default());
    for _ in 0..3 {
        let id = jobs.scheduler.take(Lane::Any, NOW).unwrap();
        jobs.scheduler.put_back(jobs.offers[usize::try_from(id.0).unwrap() - 1], NOW);
        assert_eq!(jobs.run(1), [id.0]);
    }
}

#[test]
fn limits_per_key_spare_the_lines_that_have_no_customer() {
    for (separator, name, kind, started) in [
        (Some("/"), "acme/mail", Line::OfCustomer, 2),
        (Some("/"), "normal-mail", Line::Keyless, 10),
        (Some("-"), "normal-mail", Line::Keyless, 10),
        (Some(":"), "acme/mail", Line::OfCustomer, 10),
        (None, "acme/mail", Line::OfCustomer, 10),
    ] {
        for limit in [rate(2.0), Limit::new(None, None, Some(2))] {
            let mut jobs = Jobs::new(separator, limit);
            jobs.add(name, line(kind, Priority::Normal));
            let count = std::iter::from_fn(|| jobs.start()).take(10).count();
            assert_eq!(count, started, "{name} with {separator:?}");
            jobs.scheduler.check().unwrap();
        }
    }
}

#[test]
fn each_keyless_line_takes_its_turns_as_one_key() {
    let mut jobs = Jobs::new(Some("-"), Limit::default());
    jobs.add("normal-mail", line(Line::Keyless, Priority::Normal));
    jobs.add("normal-bill", line(Line::Keyless, Priority::Normal));
    jobs.add_line("acme-mail");
    assert_eq!(jobs.run(6), [1, 2, 3, 1, 2, 3]);
}

#[test]
fn another_separator_returns_the_queued_lines() {
    let mut jobs = Jobs::new(Some("/"), Limit::default());
    jobs.add_line("acme/mail");
    jobs.add("mail", line(Line::Keyless, Priority::Normal));
    jobs.start().unwrap();
    let returned = jobs.scheduler.set_limits(DeliveryLimits::default(), NOW);
    assert_eq!(returned, Some(vec![PartitionId(1), PartitionId(2)]));
    jobs.scheduler.check().unwrap();
    assert_eq!(jobs.start(), None);
}

#[test]
fn a_line_takes_memory_only_while_it_waits() {
    const KEYS: usize = 10_000;
    let mut jobs = Jobs::new(Some("/"), Limit::default());
    for key in 0..KEYS {
        jobs.add_line(&format!("{key}/mail"));
        jobs.add_line(&format!("{key}/bill"));
    }
    assert!(jobs.scheduler.bytes() / KEYS <= 500, "{} bytes", jobs.scheduler.bytes());
    while jobs.scheduler.take(Lane::Any, NOW).is_some() {}
    while let Some(due) = jobs.scheduler.next_due(NOW) {
        jobs.scheduler.fire(due);
    }
    assert!(jobs.scheduler.bytes() < 32_768, "{} bytes are left", jobs.scheduler.bytes());
}
