//! The simulated network between nodes.

use std::time::Duration;

use queen_testkit::proxy::Proxy;

use crate::measure::Line;

/// The properties of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Link {
    pub(crate) round_trip: Duration,
    /// In each direction; `None` is unlimited.
    pub(crate) mbit_s: Option<f64>,
    /// Time before a new connection carries data; `None` is one round trip, like a TCP handshake.
    pub(crate) connect: Option<Duration>,
}

impl Link {
    pub(crate) fn with_round_trip_ms(millis: u64) -> Self {
        Self { round_trip: Duration::from_millis(millis), ..Self::default() }
    }

    pub(crate) fn round_trip_ms(&self) -> f64 {
        self.round_trip.as_micros() as f64 / 1e3
    }

    /// Adds the properties to a line of results.
    pub(crate) fn report(&self, line: &mut Line) {
        line.number("rtt_ms", self.round_trip_ms());
        line.number("connect_ms", self.connect_delay().as_secs_f64() * 1e3);
        line.add("bandwidth_mbit", self.mbit_s);
    }

    pub(crate) fn proxy(self) -> Proxy {
        Proxy::slow(self.round_trip, self.connect_delay(), self.mbit_s)
    }

    fn connect_delay(&self) -> Duration {
        self.connect.unwrap_or(self.round_trip)
    }
}
