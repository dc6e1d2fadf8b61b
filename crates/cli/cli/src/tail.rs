//! `queen tail`: messages as they are pushed. No cursor moves, no group notices.
//!
//! ```text
//!   start: every partition and where to begin -> loop: which got messages since -> fetch those -> wait in a fetch
//! ```
//!
//! `partitions/changed` tells which partitions have messages behind the place that was read, new ones among them;
//! `fetch` reads them, and its long poll is the wait. With one partition the long poll alone does it.

mod follow;
mod kafka;
mod read;
mod wire;

use super::failure::Failure;
use super::node::{Connection, Node};
use super::output::end_without_reader;
use super::time::Time;
use follow::Follow;

/// The arguments of `queen tail`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen tail orders
  queen tail orders --partition customer-42 --from start --count 10
  queen tail orders --from 2026-10-02T09:14:00Z --json

Prints one tab-separated line per message: partition, offset, transactionId, payload. Each message is printed once, in
partition order. With --json, each line is the API's message object plus its partition. The command runs until --count
messages are printed or you press Ctrl-C, and resumes after a node restart. It does not affect consumer groups.

A Kafka record is decoded into its key, value, headers and time. On a terminal these replace the payload; otherwise they
are a fifth field. With --json, they are in the field kafka.")]
pub struct Args {
    /// Queue name; the queue must exist.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    queue: String,
    /// Follow only this partition; it does not have to exist yet.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    partition: Option<String>,
    /// Start position: start (the oldest retained message), end, a time (UTC unless it has an offset), or an age such as 10m.
    #[arg(long, value_name = "start|end|TIME", default_value = "end")]
    from: From,
    /// Exit after this many messages.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Print the headers as a JSON object before the payload; --json always includes them.
    #[arg(long)]
    headers: bool,
    /// Print one JSON object per message.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Where to begin.
#[derive(Clone, Debug, PartialEq, Eq)]
enum From {
    Start,
    End,
    /// A time in the API's form; the node reads it.
    Time(String),
}

impl std::str::FromStr for From {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(time) = text.parse::<Time>() {
            return Ok(Self::Time(time.to_string()));
        }
        match text {
            "start" | "earliest" => Ok(Self::Start),
            "end" | "latest" => Ok(Self::End),
            // An invalid date: the node reports it.
            _ if text.split('-').count() >= 3 && text.starts_with(|c: char| c.is_ascii_digit()) => {
                Ok(Self::Time(text.to_owned()))
            }
            _ => Err(
                "expected start, end, a time such as 2026-10-02T09:14:03Z, or an age such as 10m",
            ),
        }
    }
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    end_without_reader();
    let mut follow = Follow::new(&node, args);
    follow.start()?;
    while !follow.is_done() {
        follow.step()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_begins_at_an_end_or_a_time() {
        assert_eq!("start".parse(), Ok(From::Start));
        assert_eq!("end".parse(), Ok(From::End));
        for time in [
            "2026-10-02",
            "2026-10-02T09:14:03.5+02:00",
            "Wed Jan  1 13:00:00 UTC 2020",
            "1577883600",
        ] {
            assert_eq!(time.parse(), Ok(From::Time(time.to_owned())));
        }
        assert!(matches!("10m".parse(), Ok(From::Time(_))));
        for text in ["", "now", "-5", "10", "1-2"] {
            assert!(text.parse::<From>().is_err(), "{text}");
        }
    }
}
