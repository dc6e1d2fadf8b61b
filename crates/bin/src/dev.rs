//! `queen dev`: a node without authentication, which only this machine can reach.

use anyhow::ensure;
use queen_config::access::is_loopback;
use queen_config::{Replicator, Settings};

const DEFAULT_URL: &str = "http://127.0.0.1:6632";

/// Refuses settings that would expose the node, such as those left in a shell for another one.
pub(crate) fn check(settings: &Settings) -> anyhow::Result<()> {
    let kafka = settings.kafka_addr.rsplit_once(':').filter(|_| settings.kafka_embedded);
    let is_local_name = |name: &str| name.ends_with(".localhost") || is_loopback(name);
    let mut allowed = settings.allowed_hosts.items().peekable();
    for (name, is_local) in [
        ("QUEEN_BIND_ADDR", is_loopback(&settings.bind_addr.0)),
        ("QUEEN_KAFKA_ADDR", kafka.is_none_or(|(host, _)| is_loopback(host))),
        ("QUEEN_ALLOWED_HOSTS", allowed.peek().is_some() && allowed.all(is_local_name)),
        ("QUEEN_RAFT_REPLICATOR", settings.replicator == Replicator::Local),
    ] {
        ensure!(
            is_local,
            "`queen dev` serves only this machine: unset {name}, or use `queen init` for a node \
             that others can reach"
        );
    }
    Ok(())
}

/// What the node prints once it serves.
pub(crate) fn greeting(settings: &Settings, dashboard: &str) -> String {
    let url = dashboard.trim_end_matches('/');
    // With another broker's URL in the environment, the commands below would write to that one.
    let used = std::env::var_os("QUEEN_URL").unwrap_or_else(|| DEFAULT_URL.into());
    let export = if used == url && url == DEFAULT_URL {
        String::new()
    } else {
        format!("  export QUEEN_URL={url}\n")
    };
    let dir = settings.dir.escape_debug();
    format!(
        "\
Queen is running for this machine only, with its data in {dir}. Ctrl-C stops it.
The dashboard is at {dashboard}
Try it in another terminal:
{export}  queen push orders '{{\"orderId\":1}}'
  queen pop orders
For production, use `queen init`.
"
    )
}
