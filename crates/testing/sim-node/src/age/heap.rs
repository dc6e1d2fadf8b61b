//! Tests that old messages take almost no heap, whichever way they arrived.
//!
//! The allocator counts for the whole process, so the measurements run in a process of their own.

use std::process::Command;

use queen_model::OptionChanges;
use queen_record::layout::Shards;

use super::model::Model;
use super::node::{Aging, EPOCH, Item};
use super::traffic::Life;
use super::{STEP_US, scratch};

#[global_allocator]
static ALLOCATOR: queen_memory::Allocator = queen_memory::Allocator;

/// Set in the process that measures.
const IS_ALONE: &str = "HEAP_TEST_IS_ALONE";
const SEGMENT_BYTES: u64 = 64 << 20;
const MONTH: Life = Life::Age(30 * 86_400);
/// An index in memory takes about 75 bytes for each message, and a small duplicate filter over 10.
const BYTES_PER_MESSAGE_MAX: f64 = 8.0;

/// How the messages arrive.
#[derive(Clone, Copy, Debug)]
struct Shape {
    queues: usize,
    partitions: usize,
    /// A push has one message for each partition of a queue.
    pushes: usize,
    /// The number of hours over which the pushes are spread.
    hours: usize,
    life: Life,
    shards: Shards,
    /// Whether the node restarts after the last push.
    restarts: bool,
}

const BURST: Shape = Shape {
    queues: 2,
    partitions: 500,
    pushes: 40,
    hours: 1,
    life: MONTH,
    shards: Shards::None,
    restarts: false,
};

/// A node and the queues of a shape.
struct Run {
    node: Aging,
    shape: Shape,
    queues: Vec<&'static str>,
    pushed: u32,
}

impl Run {
    fn new(mut node: Aging, shape: Shape) -> Self {
        let queues: Vec<_> =
            (0..shape.queues).map(|number| &*format!("q{number}").leak()).collect();
        let options = match shape.life {
            Life::Age(seconds) => {
                OptionChanges::default().retention_enabled(true).retention_seconds(seconds)
            }
            _ => OptionChanges::default(),
        };
        for queue in &queues {
            node.configure(queue, options.clone()).unwrap();
        }
        Self { node, shape, queues, pushed: 0 }
    }

    fn push_to_each_queue(&mut self) {
        for &queue in &self.queues {
            let item = |partition| {
                self.pushed += 1;
                Item {
                    queue,
                    life: self.shape.life,
                    partition: format!("p{partition}"),
                    transaction_id: format!("t{}", self.pushed),
                    payload: b"{}".to_vec(),
                }
            };
            let items: Vec<Item> = (0..self.shape.partitions).map(item).collect();
            self.node.push(&items, &mut Model::default()).unwrap();
        }
    }

    /// No request arrives meanwhile.
    fn wait(&mut self, hours: usize) {
        for _ in 0..hours {
            self.node.pass_time(STEP_US);
            self.node.look_after_itself().unwrap();
        }
    }

    fn heap_after_two_days(&mut self) -> u64 {
        self.wait(48);
        // A pass of reclaim keeps the partitions that it has looked up until the next one, a second
        // later.
        self.node.look_after_itself().unwrap();
        queen_memory::in_use_bytes()
    }
}

/// The heap that each message has added two days after the last push, and the log files then.
fn measure(shape: Shape) -> (f64, u64) {
    let dir = scratch().unwrap();
    let open = |now| Aging::open(dir.path(), shape.shards, SEGMENT_BYTES, now).unwrap();
    let mut run = Run::new(open(EPOCH), shape);
    // The queues and partitions take memory with or without old messages.
    run.push_to_each_queue();
    let before = run.heap_after_two_days();
    let pushed_before = run.pushed;
    for _ in 0..shape.hours {
        run.wait(1);
        for _ in 0..shape.pushes / shape.hours {
            run.push_to_each_queue();
        }
    }
    if shape.restarts {
        let now = run.node.now();
        drop(run.node);
        run.node = open(now);
    }
    let grown = run.heap_after_two_days().saturating_sub(before);
    let messages = run.pushed - pushed_before;
    (f64::from(u32::try_from(grown).unwrap()) / f64::from(messages), run.node.log_stats().files)
}

#[test]
fn old_messages_take_almost_no_heap() {
    if std::env::var_os(IS_ALONE).is_none() {
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "age::heap::old_messages_take_almost_no_heap"])
            .env(IS_ALONE, "1")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && text.contains(" 1 passed"), "{text}");
        return;
    }
    let shapes = [
        BURST,
        Shape { life: Life::Kept, shards: Shards::Count(2), restarts: true, ..BURST },
        Shape { partitions: 50, pushes: 240, hours: 240, ..BURST },
        Shape { queues: 70, partitions: 20, pushes: 25, ..BURST },
    ];
    for shape in shapes {
        let (bytes, files) = measure(shape);
        assert!(bytes <= BYTES_PER_MESSAGE_MAX, "{bytes:.1} bytes for each message of {shape:?}");
        assert!(files <= 12 * shape.queues as u64, "{files} files of {shape:?}");
    }
}
