//! Chooses the clock by which a certificate is dated, and finds the servers whose own clock would
//! reject it.

use std::cmp::Reverse;
use std::collections::HashMap;

use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::request::format_time;
use time::{Duration, OffsetDateTime};

use super::hints::REPLACE_KIT;
use super::route::{Acceptance, Obstacle, ProbedRoute};

/// The shortest certificate is valid from five minutes before its request until five minutes after
/// it. This leaves a minute to spare.
const MAX_SKEW: Duration = Duration::minutes(4);

/// Returns the route by whose clock the certificate must be dated, and withdraws the acceptance of
/// each route at which that certificate may not be valid. `routes` must not be empty.
pub fn reconcile(
    mut routes: Vec<&mut ProbedRoute>,
    kit: &Kit,
    local_time: OffsetDateTime,
) -> ProbedRoute {
    // A server has one vote, however many contexts use it.
    let clocks: HashMap<_, _> = routes
        .iter()
        .filter_map(|route| Some((&route.endpoint.url, route.time?)))
        .collect();

    // The majority decides, and this machine has a vote, because two servers cannot tell which of
    // them is wrong.
    let rank = |route: &ProbedRoute| {
        let time = route.time?;
        let votes = clocks
            .values()
            .chain([&local_time])
            .filter(|other| agree(time, **other))
            .count();
        Some((
            route.verdict == Acceptance::Accepts,
            votes,
            Reverse((time - local_time).abs()),
        ))
    };

    let reference = routes.iter().min_by_key(|route| Reverse(rank(route)));
    let reference = ProbedRoute::clone(reference.expect("there is a route"));
    for route in &mut routes {
        if let (Acceptance::Accepts, Some(time), Some(reference_time)) =
            (&route.verdict, route.time, reference.time)
        {
            route.verdict = verdict_at(time, reference_time, route, kit);
        }
    }
    reference
}

fn agree(time: OffsetDateTime, other: OffsetDateTime) -> bool {
    (time - other).abs() < MAX_SKEW
}

fn verdict_at(
    time: OffsetDateTime,
    reference_time: OffsetDateTime,
    route: &ProbedRoute,
    kit: &Kit,
) -> Acceptance {
    let clock = format!(
        "the {}'s clock shows {} UTC",
        route.noun(),
        format_time(time)
    );
    // Only an API server checks the start of the CA's validity.
    let validity = kit.validity();
    if time >= validity.end || !route.is_gateway && time < validity.start {
        Acceptance::Refuses(Obstacle::new(
            format!("{clock}, when the kit's CA is not valid"),
            format!("correct that clock if it is wrong, or {REPLACE_KIT}"),
        ))
    } else if agree(time, reference_time) {
        Acceptance::Accepts
    } else {
        Acceptance::Unknown(Obstacle::new(
            format!(
                "{clock} instead of {} UTC, so it may reject the certificate",
                format_time(reference_time)
            ),
            "correct the clock of that server's node",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::health::tests::{NOW, kit};
    use super::*;
    use crate::kubernetes::endpoint::Endpoint;

    const DAY: i64 = 24 * 60;

    fn api_server(minutes_ahead: i64) -> ProbedRoute {
        ProbedRoute {
            endpoint: Endpoint::new(&format!("https://server{minutes_ahead}"), None),
            is_gateway: false,
            time: Some(NOW + Duration::minutes(minutes_ahead)),
            is_silent: false,
            verdict: Acceptance::Accepts,
        }
    }

    /// Returns by how many minutes the chosen clock is ahead, and which servers still accept the
    /// certificate.
    fn reconciled(local_minutes_ahead: i64, mut routes: Vec<ProbedRoute>) -> (i64, Vec<bool>) {
        let local_time = NOW + Duration::minutes(local_minutes_ahead);
        let reference = reconcile(routes.iter_mut().collect(), &kit(), local_time);
        let accepts = routes
            .iter()
            .map(|route| route.verdict == Acceptance::Accepts);
        (
            (reference.time.unwrap() - NOW).whole_minutes(),
            accepts.collect(),
        )
    }

    #[test]
    fn one_wrong_server_is_outvoted() {
        for wrong in [-600, -10, -4, 4, 10, 600] {
            for local in [-1, 0, 1] {
                let servers = |minutes: [i64; 2]| minutes.map(api_server).into();
                assert_eq!(
                    reconciled(local, servers([0, wrong])),
                    (0, vec![true, false])
                );
                assert_eq!(
                    reconciled(local, servers([wrong, 0])),
                    (0, vec![false, true])
                );
            }
        }
    }

    #[test]
    fn wrong_local_clock_is_outvoted() {
        assert_eq!(reconciled(600, vec![api_server(0)]), (0, vec![true]));
        assert_eq!(
            reconciled(600, [0, 1, 30].map(api_server).into()),
            (1, vec![true, true, false])
        );
    }

    #[test]
    fn several_contexts_for_a_server_have_one_vote() {
        assert_eq!(reconciled(0, [10, 10, 10, 0].map(api_server).into()).0, 0);
    }

    #[test]
    fn prefers_a_server_that_accepts_the_kit() {
        let refusing = |time| ProbedRoute {
            time,
            verdict: Acceptance::Refuses(Obstacle::no_gateway()),
            ..api_server(0)
        };
        assert_eq!(
            reconciled(0, vec![refusing(None), refusing(Some(NOW)), api_server(90)]),
            (90, vec![false, false, true])
        );
    }

    #[test]
    fn kit_must_be_valid_by_the_servers_clock() {
        for minutes in [-2 * DAY, 7300 * DAY] {
            assert_eq!(reconciled(minutes, vec![api_server(minutes)]).1, [false]);
        }
    }
}
