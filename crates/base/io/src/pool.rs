//! A few threads that sync files side by side: the file system makes one commit for those that come together.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use crossbeam_channel::{Sender, bounded};

use crate::disk::DiskFile;

/// Calls that wait for the disk.
pub type SyncJob = Box<dyn FnOnce() -> io::Result<()> + Send>;

struct Job {
    slot: usize,
    run: SyncJob,
    done: Sender<(usize, io::Result<()>)>,
}

/// Threads that end with the pool; by default none, and everything runs on the caller.
#[derive(Default)]
pub struct SyncPool {
    jobs: Option<Sender<Job>>,
    threads: Vec<JoinHandle<()>>,
}

impl SyncPool {
    /// A pool of `count` threads; 0 runs everything on the caller.
    ///
    /// # Errors
    /// No thread could be started.
    pub fn new(count: usize) -> io::Result<Self> {
        if count == 0 {
            return Ok(Self::default());
        }
        let (jobs, queue) = bounded::<Job>(count * 4);
        let mut threads = Vec::with_capacity(count);
        for number in 0..count {
            let queue = queue.clone();
            let body = move || {
                for job in queue {
                    let result = (job.run)();
                    // A caller that has gone needs no answer.
                    drop(job.done.send((job.slot, result)));
                }
            };
            threads.push(std::thread::Builder::new().name(format!("fsync-{number}")).spawn(body)?);
        }
        Ok(Self { jobs: Some(jobs), threads })
    }

    /// Syncs every file, the first one on the calling thread; results in the order of `files`.
    pub fn sync(&self, files: &[Arc<dyn DiskFile>]) -> Vec<io::Result<()>> {
        let job = |file: Arc<dyn DiskFile>| -> SyncJob { Box::new(move || file.sync_data()) };
        self.run(files.iter().cloned().map(job).collect())
    }

    /// Runs every job, the first one on the calling thread, and returns the results in their order.
    pub fn run(&self, work: Vec<SyncJob>) -> Vec<io::Result<()>> {
        let Some(jobs) = self.jobs.as_ref().filter(|_| work.len() > 1) else {
            return work.into_iter().map(|job| job()).collect();
        };
        let mut results: Vec<io::Result<()>> = work.iter().map(|_| Err(lost())).collect();
        let (done, answers) = bounded(work.len());
        let mut work = work.into_iter().enumerate();
        let first = work.next();
        for (slot, run) in work {
            if jobs.send(Job { slot, run, done: done.clone() }).is_err() {
                return results;
            }
        }
        drop(done);
        for (slot, answer) in first.map(|(slot, run)| (slot, run())).into_iter().chain(answers) {
            if let Some(result) = results.get_mut(slot) {
                *result = answer;
            }
        }
        results
    }
}

fn lost() -> io::Error {
    io::Error::other("the sync thread has stopped")
}

impl Drop for SyncPool {
    fn drop(&mut self) {
        self.jobs = None;
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}
