//! The latest report of each worker that reports its running jobs. A client chooses the names in
//! it, so the record has a limit in bytes.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use queen_api::{JobReport, StartedJob};
use queen_record::ids::Tenant;
use quick_cache::Weighter;
use quick_cache::sync::{Cache, DefaultLifecycle};

use super::without_port;
use crate::workers::JOBS_MAX;

/// Enough for about 20,000 workers with 8 jobs each. An evicted one returns with its next report.
const BYTES_MAX: u64 = 16 << 20;
const REPORT_BYTES: usize = 256;

/// The valid reports of each tenant, queue and group.
pub(crate) type ReportsByGroup = HashMap<(Tenant, Arc<str>, Arc<str>), Vec<Arc<Report>>>;

pub(crate) struct Report {
    group: (Tenant, Arc<str>, Arc<str>),
    /// The holder of the worker's leases, without the port.
    pub(crate) origin: String,
    name_bytes: usize,
    /// When it arrived, on the monotonic clock.
    pub(crate) at_us: i64,
    pub(crate) running: u64,
    /// The running jobs that were acknowledged before their start.
    pub(crate) acknowledged: u64,
    /// The oldest running jobs.
    pub(crate) jobs: Box<[StartedJob]>,
}

impl Report {
    pub(crate) fn name(&self) -> &str {
        self.origin.get(..self.name_bytes).filter(|name| !name.is_empty()).unwrap_or(&self.origin)
    }
}

#[derive(Clone)]
struct Bytes;

impl Weighter<u64, Arc<Report>> for Bytes {
    fn weight(&self, _: &u64, report: &Arc<Report>) -> u64 {
        let names = report.group.1.len() + report.group.2.len() + report.origin.len();
        let jobs = report.jobs.iter().map(|job| size_of::<StartedJob>() + job.partition.len());
        (REPORT_BYTES + names + jobs.sum::<usize>()) as u64
    }
}

pub(super) struct Reports {
    hasher: RandomState,
    latest: Cache<u64, Arc<Report>, Bytes, RandomState>,
}

impl Reports {
    pub(super) fn new() -> Self {
        let lifecycle = DefaultLifecycle::default();
        let latest = Cache::with(1 << 12, BYTES_MAX, Bytes, RandomState::new(), lifecycle);
        Self { hasher: RandomState::new(), latest }
    }

    /// Replaces the worker's previous report.
    pub(super) fn add(&self, report: JobReport, now_us: i64) {
        let mut jobs = report.running;
        let running = jobs.len() as u64;
        let acknowledged = jobs.iter().filter(|job| job.is_acknowledged).count() as u64;
        jobs.sort_by_key(|job| std::cmp::Reverse(job.elapsed_us));
        jobs.truncate(JOBS_MAX);
        let kept = Report {
            group: (report.tenant, report.queue.into(), report.group.into()),
            origin: without_port(&report.holder).to_owned(),
            name_bytes: report.holder_name_bytes,
            at_us: now_us,
            running,
            acknowledged,
            jobs: jobs.into(),
        };
        self.latest.insert(self.hasher.hash_one((&kept.group, &kept.origin)), Arc::new(kept));
    }

    /// Also removes the expired ones.
    pub(super) fn valid(&self, now_us: i64) -> ReportsByGroup {
        self.latest.retain(|_, report| now_us - report.at_us < JobReport::VALID_US);
        let mut groups = ReportsByGroup::new();
        for (_, report) in self.latest.iter() {
            groups.entry(report.group.clone()).or_default().push(report);
        }
        groups
    }

    pub(super) fn clear(&self) {
        self.latest.clear();
    }
}

/// The jobs of a group that run without a lease.
pub(crate) fn acknowledged_jobs(all: &ReportsByGroup, group: &(Tenant, Arc<str>, Arc<str>)) -> u64 {
    all.get(group).into_iter().flatten().map(|report| report.acknowledged).sum()
}

#[cfg(test)]
mod tests {
    use queen_record::ids::Offset;

    use super::*;

    fn report(holder: &str, jobs: u32, name_bytes: usize) -> JobReport {
        let job = |number: u32| StartedJob {
            partition: "p".repeat(name_bytes),
            offset: Offset(number.into()),
            elapsed_us: number.into(),
            is_acknowledged: true,
        };
        JobReport {
            tenant: Tenant::default(),
            queue: "q".into(),
            group: "g".into(),
            holder: holder.into(),
            holder_name_bytes: 0,
            running: (0..jobs).map(job).collect(),
            ended: Vec::new(),
        }
    }

    #[test]
    fn a_report_replaces_that_of_its_worker_and_expires() {
        let reports = Reports::new();
        let group = (Tenant::default(), "q".into(), "g".into());
        reports.add(report("10.0.0.5:1", 7, 1), 0);
        reports.add(report("10.0.0.5:2", 300, 1), 0);
        reports.add(report("10.0.0.6:1", 1, 1), 1);
        let jobs = |now_us| acknowledged_jobs(&reports.valid(now_us), &group);
        assert_eq!([1, JobReport::VALID_US, JobReport::VALID_US + 1].map(jobs), [301, 1, 0]);
    }

    #[test]
    fn reports_have_a_limit_in_bytes() {
        let reports = Reports::new();
        for worker in 0..1000 {
            reports.add(report(&format!("worker-{worker}"), 200, 400), 0);
        }
        let kept: Vec<_> = reports.valid(0).into_values().flatten().collect();
        let bytes: usize = kept.iter().flat_map(|it| &it.jobs).map(|it| it.partition.len()).sum();
        assert!((1..BYTES_MAX).contains(&(bytes as u64)), "{bytes}");
        assert_eq!((kept[0].jobs.len(), kept[0].jobs[0].offset), (JOBS_MAX, Offset(199)));
    }
}
