//! `queen check`: reads a broker's settings and queues for the checklist in `queen-check`.

use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use queen_check::{Observed, Response};

use crate::failure::Failure;
use crate::node::{Call, CallError, Connection, Node, Reply};
use crate::output::Output;
use crate::{ended, escape};

/// The arguments of `queen check`.
#[derive(Debug, clap::Args)]
#[command(after_help = "It changes nothing, and needs an admin's token.

Exit codes:
  0  passed
  1  no node could be reached, or the token was rejected
  3  something is wrong
  4  nothing wrong was found, but a check could not be made")]
pub struct Check {
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Report these checks only as notes. --json has their names, such as queue-retention.
    #[arg(long, value_name = "CHECK,...", value_delimiter = ',')]
    ignore: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

impl Check {
    /// Runs the command.
    pub fn run(&self) -> ExitCode {
        ended(observe(&self.connection).and_then(|observed| {
            let mut report = observed.check();
            report.ignore(&self.ignore);
            let mut output = Output::new();
            let printed = if self.json {
                output.json_of(&report)
            } else {
                report.lines().iter().try_for_each(|line| output.line(&escape::text(line)))
            };
            match printed.and_then(|()| output.flush()) {
                // A closed pipe must not turn findings into a pass.
                Ok(()) | Err(Failure::ReaderGone) => Ok(report.exit_code().into()),
                Err(failure) => Err(failure),
            }
        }))
    }
}

fn observe(connection: &Connection) -> Result<Observed, Failure> {
    let node = Node::new(connection)?;
    let listing = Call::get(&["api", "v1", "resources", "queues"]);
    let queues = match node.call(&listing) {
        Err(error)
            if error.status == Some(401) || error.needs_upgrade() || node.health().is_err() =>
        {
            return Err(error.into());
        }
        queues => queues,
    };
    let call = Call::get(&["api", "v1", "system", "settings"]).within(Duration::from_secs(20));
    let settings = |url: &str| node.only(url).map(|node| response(node.call(&call)));
    let now = UNIX_EPOCH.elapsed().map_err(|_| Failure::said("the clock is before 1970"))?;
    let mut observed = Observed::new(settings(node.url())?, response(queues), now.as_secs_f64());
    for url in node.urls().skip(1) {
        observed.other_urls.push((url.to_owned(), settings(url)?));
    }
    observed.serves_without_token =
        node.anonymous()?.call(&listing.query("stats", "lanes")).is_ok();
    observed.is_https = node.is_https();
    observed.groups = response(node.call(&Call::get(&["api", "v1", "consumer-groups"])));
    observed.limits = response(node.call(&Call::get(&["api", "v1", "limits"])));
    let keys = Call::get(&["api", "v1", "resources", "keys"]).query("limit", 1);
    observed.keys = response(node.call(&keys));
    observed.flags = connection.flags();
    Ok(observed)
}

fn response(result: Result<Reply, CallError>) -> Response {
    result.map(Reply::into_body).map_err(|error| error.text)
}
