//! Series about the link between a standby and its source. A cluster without a link has none.

use queen_api::{
    Api, ClusterRole, FollowerState, FollowerStatus, LinkStatus, OtherCluster, ReaderStatus,
};
use queen_record::ids::Tenant;

use super::queues::{One, Series};

pub(super) fn add(series: &mut Series, api: &Api) {
    add_status(series, &api.standby.link_status());
}

fn add_status(series: &mut Series, status: &LinkStatus) {
    if !status.is_linked() {
        return;
    }
    let roles =
        ClusterRole::ALL.map(|role| labelled("role", role.name(), u8::from(role == status.role)));
    series.gauge("queen_link_role", roles.into());
    series.single("queen_link_fenced", u8::from(status.fence.is_some()));
    let others = OtherCluster::ALL
        .map(|other| labelled("state", other.name(), u8::from(Some(other) == status.other)));
    series.gauge("queen_link_other_cluster", others.into());
    if let Some(link) = &status.link {
        series.single("queen_link_position_index", link.index);
    }
    if let Some(follower) = &status.follower {
        add_follower(series, follower);
    }
    series.single("queen_link_readers", status.readers.len());
    if !status.readers.is_empty() {
        add_readers(series, &status.readers);
        series.single("queen_link_holding", u8::from(status.is_holding));
    }
}

fn add_follower(series: &mut Series, follower: &FollowerStatus) {
    let states = FollowerState::ALL
        .map(|state| labelled("state", state.name(), u8::from(state == follower.state)));
    series.gauge("queen_link_follower_state", states.into());
    series
        .counter("queen_link_entries_total", vec![(Tenant::DEFAULT, Vec::new(), follower.entries)]);
    series.single("queen_link_missing_entries", follower.missing.unwrap_or(0));
    // Only the leader knows the rest, and a lag of 0 would look healthy.
    if follower.state == FollowerState::Idle {
        return;
    }
    if let Some(age_ms) = follower.last_answer_ms {
        series.single("queen_link_lag_entries", follower.lag_entries);
        series.single("queen_link_lag_seconds", seconds(follower.lag_ms));
        series.single("queen_link_last_answer_seconds", seconds(age_ms));
    }
    if let Some((_, is_equal)) = follower.digest {
        series.single("queen_link_digest_equal", u8::from(is_equal));
    }
}

fn add_readers(series: &mut Series, readers: &[ReaderStatus]) {
    series.gauge(
        "queen_link_reader_behind_entries",
        readers.iter().map(|reader| labelled("reader", &reader.name, reader.behind)).collect(),
    );
    let broken = |it: &ReaderStatus| labelled("reader", &it.name, u8::from(it.missing.is_some()));
    series.gauge("queen_link_reader_broken", readers.iter().map(broken).collect());
    let missing = |it: &ReaderStatus| labelled("reader", &it.name, it.missing.unwrap_or(0));
    series.gauge("queen_link_reader_missing_entries", readers.iter().map(missing).collect());
    let idle = |reader: &ReaderStatus| labelled("reader", &reader.name, seconds(reader.idle_ms));
    series.gauge("queen_link_reader_idle_seconds", readers.iter().map(idle).collect());
}

fn labelled<V>(label: &'static str, text: &str, value: V) -> One<V> {
    (Tenant::DEFAULT, vec![(label, text.to_owned())], value)
}

fn seconds(millis: u64) -> f64 {
    std::time::Duration::from_millis(millis).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(status: &LinkStatus) -> String {
        let mut series = Series::default();
        add_status(&mut series, status);
        series.into_text()
    }

    #[test]
    fn only_a_leader_that_heard_from_the_source_reports_a_lag() {
        let mut status = LinkStatus::default();
        assert!(!text(&status).contains("_link_"));
        status.role = ClusterRole::Standby;
        let mut follower = FollowerStatus { lag_ms: 1500, ..FollowerStatus::default() };
        for (state, last_answer_ms, has_lag) in [
            (FollowerState::Idle, Some(1), false),
            (FollowerState::Waiting, None, false),
            (FollowerState::Following, Some(1), true),
        ] {
            (follower.state, follower.last_answer_ms) = (state, last_answer_ms);
            status.follower = Some(follower.clone());
            let text = text(&status);
            assert!(text.contains("queen_link_role{role=\"standby\"} 1\n"), "{text}");
            assert_eq!(text.contains("queen_link_lag_seconds 1.5\n"), has_lag, "{text}");
        }
    }
}
