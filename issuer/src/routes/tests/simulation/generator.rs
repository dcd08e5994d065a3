//! Generates histories. Most events concern a user, a name or a replica that an earlier one did,
//! because faults lie where events meet.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::Union;
use proptest_state_machine::ReferenceStateMachine;

use super::event::{
    ClusterName, Device, ENDLESS, Event, Incident, Machine, Policy, Replica, Selection, Target,
    User,
};

/// The durations of revocations, in seconds.
pub(super) const SHORT: i64 = 180;
pub(super) const LONG: i64 = 30 * 24 * 3600;
/// Each wait passes another limit of the manual.
const WAITS: [i64; 10] = [5, 12, 40, 70, 200, 200, 200, 400, 660, 12 * 3600];
/// The seconds that a call to a slow etcd takes. The manual promises access up to the last.
const ETCD_DELAYS: [u64; 5] = [0, 2, 3, 4, 10];
const GROUPS: [&str; 2] = ["dev", "oncall"];

/// The events so far, and the themes that this history has. Leaving out whole themes makes long
/// chains of the others more likely.
#[derive(Clone, Debug)]
pub(super) struct Generator {
    themes: Themes,
    events: Vec<Event>,
}

#[derive(Clone, Copy, Debug)]
struct Themes {
    names: bool,
    streams: bool,
    other_targets: bool,
    restarts: bool,
    outages: bool,
    incidents: bool,
    reloads: bool,
}

impl ReferenceStateMachine for Generator {
    type State = Self;
    type Transition = Event;

    fn init_state() -> BoxedStrategy<Self> {
        let generator = |themes: [bool; 7]| {
            let [
                names,
                streams,
                other_targets,
                restarts,
                outages,
                incidents,
                reloads,
            ] = themes;
            Self {
                themes: Themes {
                    names: names || !streams,
                    streams,
                    other_targets,
                    restarts,
                    outages,
                    incidents,
                    reloads,
                },
                events: Vec::new(),
            }
        };
        any::<[bool; 7]>().prop_map(generator).no_shrink().boxed()
    }

    fn transitions(state: &Self) -> BoxedStrategy<Event> {
        let choices = state
            .choices()
            .into_iter()
            .filter(|(weight, _)| *weight > 0);
        Union::new_weighted(choices.collect()).no_shrink().boxed()
    }

    fn apply(mut state: Self, event: &Event) -> Self {
        state.events.push(*event);
        state
    }
}

impl Generator {
    /// The possible next events, each with its weight.
    fn choices(&self) -> Vec<(u32, BoxedStrategy<Event>)> {
        let log_in = |user| {
            (machine(user), replica()).prop_map(|(machine, replica)| Event::LogIn(machine, replica))
        };
        let logins = self.earlier(|event| match event {
            Event::LogIn(machine, replica) => Some((machine, replica)),
            _ => None,
        });
        let Some(logins) = logins else {
            return vec![(1, log_in(user()).boxed())];
        };
        let client = prop_oneof![
            3 => logins.clone(),
            1 => (logins.clone().prop_map(|(machine, _)| machine), replica()),
        ]
        .boxed();
        let by_client = |event: fn(Machine, Replica) -> Event| {
            client
                .clone()
                .prop_map(move |(machine, replica)| event(machine, replica))
                .boxed()
        };
        let at_replica = |event: fn(Replica) -> Event| {
            client
                .clone()
                .prop_map(move |(_, replica)| event(replica))
                .boxed()
        };
        let in_group = |event: fn(User, &'static str) -> Event| {
            (user(), select(&GROUPS[..]))
                .prop_map(move |(user, group)| event(user, group))
                .boxed()
        };
        let renew_for = (logins.clone(), logins.clone())
            .prop_map(|((machine, _), (other, _))| Event::RenewFor(machine, other));
        let rename = user().prop_flat_map(|user| {
            select(user.names()).prop_map(move |name| Event::Rename(user, name))
        });
        let name = user().prop_flat_map(
            |user| prop_oneof![3 => Just(user.names()[0]), 1 => select(user.names())],
        );
        let name = name.prop_map(Target::Name).boxed();
        let blockable = prop_oneof![
            user().prop_map(Target::Subject),
            user().prop_map(Target::Uid),
            select(&GROUPS[..]).prop_map(Target::Group)
        ]
        .boxed();
        let any_target = prop_oneof![
            name.clone(),
            blockable.clone(),
            logins
                .clone()
                .prop_map(|(machine, _)| Target::Session(machine)),
            logins.prop_map(|(machine, _)| Target::Certificate(machine)),
        ];
        let Themes {
            names,
            streams,
            other_targets,
            restarts,
            outages,
            incidents,
            reloads,
        } = self.themes;
        let [names, streams, other_targets, restarts, outages, incidents] =
            [names, streams, other_targets, restarts, outages, incidents].map(u32::from);
        let start_incident = (client.clone(), incident())
            .prop_map(|((_, replica), incident)| Event::StartIncident(replica, incident));
        let reloads = u32::from(reloads);
        let reload = (client.clone(), select(&Policy::ALL[..]))
            .prop_map(|((_, replica), policy)| Event::Reload(replica, policy));
        let mut choices = vec![
            (6, log_in(user()).boxed()),
            (4 * streams, by_client(Event::HandOver)),
            (3 * streams, renew_for.boxed()),
            (1 + 2 * streams, by_client(Event::Renew)),
            (1 + 4 * streams, by_client(Event::RenewWithOldToken)),
            (1 + 4 * streams, by_client(Event::OpenStream)),
            (4 * streams, by_client(Event::OpenWatch)),
            (other_targets, by_client(Event::LogOut)),
            (1 + 4 * names, rename.boxed()),
            (3 * streams, in_group(Event::Join)),
            (2 * streams, in_group(Event::Leave)),
            (
                streams * other_targets,
                user().prop_map(Event::Disable).boxed(),
            ),
            (3 * names, command(name.clone(), Event::Block)),
            (names, command(name, Event::BlockExact)),
            (other_targets, command(blockable, Event::Block)),
            (
                3 * other_targets,
                command(any_target.boxed(), Event::Revoke),
            ),
            (2 * outages * names, Just(Event::Retry).boxed()),
            (4 * reloads, reload.boxed()),
            (4 * reloads, by_client(Event::OpenStream)),
            (4 * reloads, Just(Event::Join(User::Ann, "dev")).boxed()),
            (4 * restarts, at_replica(Event::Restart)),
            (4 * outages, at_replica(Event::CutOff)),
            (4 * incidents, start_incident.boxed()),
            (
                4 * incidents,
                select(&WAITS[..3]).prop_map(Event::Wait).boxed(),
            ),
            (3, select(&WAITS[..]).prop_map(Event::Wait).boxed()),
        ];
        if let Some(Event::Rename(user, _) | Event::Join(user, _) | Event::Leave(user, _)) =
            self.events.last()
        {
            choices.push((25, log_in(Just(*user).boxed()).boxed()));
        }
        if let Some(Event::Reload(Replica(cluster, index), policy)) = self.events.last() {
            let other = Replica(*cluster, 1 - index);
            let block = Event::Block(Target::Group("dev"), Selection::Only(*cluster), SHORT);
            // This wait outlasts a certificate and either grace period.
            for next in [Event::Reload(other, *policy), block, Event::Wait(730)] {
                choices.push((40, Just(next).boxed()));
            }
        }
        // The session that has taken streams over is revoked, and its user logs in once more.
        match self.events[..] {
            [.., Event::HandOver(machine, _)] => {
                let north = Selection::Only(ClusterName::North);
                let revoke = Event::Revoke(Target::Session(machine), north, LONG);
                choices.push((15, Just(revoke).boxed()));
            }
            [.., Event::HandOver(machine, replica), Event::Revoke(..)] => {
                choices.push((25, Just(Event::HandOver(machine, replica)).boxed()));
            }
            _ => {}
        }
        let repeats = self.earlier(|event| match event {
            Event::Block(target, selection, SHORT) => Some(Event::Block(target, selection, LONG)),
            _ => None,
        });
        let has_just_restarted = matches!(self.events.last(), Some(Event::Restart(_)));
        choices.extend(repeats.map(|repeats| (if has_just_restarted { 20 } else { 1 }, repeats)));
        let reversals = self.earlier(|event| match event {
            Event::Revoke(target, selection, _)
            | Event::Block(target, selection, _)
            | Event::BlockExact(target, selection, _) => Some(Event::Unrevoke(target, selection)),
            Event::CutOff(replica) => Some(Event::Reconnect(replica)),
            Event::StartIncident(replica, _) => Some(Event::EndIncident(replica)),
            _ => None,
        });
        choices.extend(reversals.map(|reversals| (2 + 3 * outages, reversals)));
        for end in [
            Event::DeleteBlocks,
            Event::DeleteBlocksInRollout,
            Event::EditBlocks,
        ] {
            let ends = self.earlier(|event| match event {
                Event::Block(target, selection, _) => Some(end(target, selection)),
                _ => None,
            });
            choices.extend(ends.map(|ends| (1, ends)));
        }
        choices
    }

    /// Chooses among the values that `pick` finds in the events so far, if there are any.
    fn earlier<T: Clone + std::fmt::Debug + 'static>(
        &self,
        pick: impl Fn(Event) -> Option<T>,
    ) -> Option<BoxedStrategy<T>> {
        let values: Vec<_> = self.events.iter().copied().filter_map(pick).collect();
        (!values.is_empty()).then(|| select(values).boxed())
    }
}

fn command(
    target: BoxedStrategy<Target>,
    event: fn(Target, Selection, i64) -> Event,
) -> BoxedStrategy<Event> {
    let selection = prop_oneof![
        Just(Selection::Everywhere),
        cluster().prop_map(Selection::Only)
    ];
    let arguments = (target, selection, select(&[SHORT, LONG, ENDLESS][..]));
    arguments
        .prop_map(move |(target, selection, seconds)| event(target, selection, seconds))
        .boxed()
}

fn incident() -> impl Strategy<Value = Incident> {
    (select(&ETCD_DELAYS[..]), any::<[bool; 3]>()).prop_map(
        |(etcd_delay, [is_cache_stuck, has_old_etcd, reorders_lists])| Incident {
            etcd_delay,
            is_cache_stuck,
            has_old_etcd,
            reorders_lists,
        },
    )
}

fn user() -> BoxedStrategy<User> {
    select(
        &[
            User::Ann,
            User::Ann,
            User::Ann,
            User::Ann,
            User::Bob,
            User::Kim,
        ][..],
    )
    .boxed()
}

fn machine(user: BoxedStrategy<User>) -> impl Strategy<Value = Machine> {
    (user, select(&[Device::Laptop, Device::Desktop][..]))
        .prop_map(|(user, device)| Machine(user, device))
}

fn cluster() -> impl Strategy<Value = ClusterName> {
    select(&[ClusterName::North, ClusterName::North, ClusterName::South][..])
}

fn replica() -> impl Strategy<Value = Replica> {
    (cluster(), select(&[0, 0, 1][..])).prop_map(|(cluster, index)| Replica(cluster, index))
}
