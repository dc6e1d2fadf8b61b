//! The first lines of the log. A log file gets every setting. A person at a terminal gets the changed ones, and a link.

use std::io::IsTerminal;
use std::net::SocketAddr;

use queen_config::{Environment, Settings, show};
use tracing::{info, warn};

/// Log filters select these lines by this name.
const TARGET: &str = "queen::start";

fn is_interactive(settings: &Settings) -> bool {
    std::io::stderr().is_terminal() && !settings.log_json
}

pub(crate) fn settings(settings: &Settings, environment: &Environment) {
    info!(target: TARGET, version = env!("CARGO_PKG_VERSION"), server = %settings.server_id, "starting queen");
    if is_interactive(settings) {
        let changed = show::changed(settings, environment).join(" ");
        let changed = if changed.is_empty() { "none" } else { &changed };
        info!(target: TARGET, "changed settings: {changed} (`queen config` lists all)");
    } else {
        for (area, line) in show::log_lines(settings) {
            info!(target: TARGET, "{area}: {line}");
        }
    }
    if queen_config::access::is_closed(settings, environment) {
        info!(target: TARGET, "serving only this machine. To serve others, {}", queen_config::access::REMEDY);
    }
    let ineffective = crate::warnings::ineffective(settings, environment);
    for warning in environment.warnings().into_iter().chain(ineffective) {
        warn!(target: TARGET, "{warning}");
    }
}

pub(crate) fn dashboard(
    settings: &Settings,
    environment: &Environment,
    address: SocketAddr,
    is_https: bool,
) {
    if environment.is_development() {
        let greeting = crate::dev::greeting(settings, &url(address, is_https));
        if let Err(error) = crate::cli::print(&greeting) {
            warn!(target: TARGET, %error, "cannot write to standard output");
        }
    } else if is_interactive(settings) {
        info!(target: TARGET, "the dashboard is at {}", url(address, is_https));
    }
}

fn url(address: SocketAddr, is_https: bool) -> String {
    let scheme = if is_https { "https" } else { "http" };
    if address.ip().is_unspecified() {
        return format!("{scheme}://localhost:{}/", address.port());
    }
    format!("{scheme}://{address}/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_browser_can_open_the_url() {
        assert_eq!(url("0.0.0.0:80".parse().unwrap(), false), "http://localhost:80/");
        assert_eq!(url("[::1]:6632".parse().unwrap(), true), "https://[::1]:6632/");
    }
}
