//! Scripts for the kit's relay between a command and its node.

use queen_testkit::relay::{Action, Gate, Relay, Seen};
use serde_json::json;

use crate::program::Program;

/// What becomes of one request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fate {
    /// The node's answer.
    Pass,
    /// The node carries it out; the answer is lost with the connection.
    Lost,
    /// The node carries it out; the answer is this status, to be tried again at once.
    Busy(u16),
    /// The node does not get it; the answer is this status, in the format of a node.
    Refused(u16),
    /// Not for a node: the answer is a page.
    Page(u16),
    /// The node carries it out; the answer does not come.
    Held,
}

/// The next request whose response is decided, other than the check of the node's release.
pub(super) fn next_call(relay: &Relay) -> Seen {
    let mut requests = std::iter::repeat_with(|| relay.next_answered().unwrap());
    requests.find(|seen| seen.path != "/health").unwrap()
}

impl Program {
    /// A relay in which the requests of a route meet these fates in order, and then pass.
    pub(super) fn relay(&self, route: &'static str, fates: &[Fate]) -> Relay {
        let relay = Relay::start(self.address().parse().unwrap()).unwrap();
        let busy = |code| Action::Respond(code, json!({"error": "timeout: busy", "code": "retry"}));
        let page = |code| Action::Respond(code, json!("<html>\u{1b}[2J</html>"));
        for (n, &fate) in (1..).zip(fates) {
            match fate {
                Fate::Pass => {}
                Fate::Lost => relay.on(route, n..=n, Action::Drop),
                Fate::Busy(status) => relay.after(route, n..=n, busy(status)),
                Fate::Refused(status) => relay.on(route, n..=n, busy(status)),
                Fate::Page(status) => relay.on(route, n..=n, page(status)),
                Fate::Held => relay.after(route, n..=n, Action::Hold(Gate::default())),
            }
        }
        relay.with_headers("retry-after: 0\r\nconnection: close\r\n")
    }

    /// A relay that holds the route's first response until the gate is open.
    pub(super) fn holding_relay(&self, route: &'static str) -> (Relay, Gate) {
        let (relay, gate) = (self.relay(route, &[]), Gate::default());
        relay.after(route, 1..=1, Action::Hold(gate.clone()));
        (relay, gate)
    }
}
