//! Histories that once contradicted the manual.

use super::event::ClusterName::*;
use super::event::Device::*;
use super::event::Event::{self, *};
use super::event::Policy::*;
use super::event::Selection::*;
use super::event::Target::*;
use super::event::User::*;
use super::event::{ENDLESS, Incident, Machine, Replica};
use super::generator::{LONG, SHORT};

const LAPTOP: Machine = Machine(Ann, Laptop);
const DESKTOP: Machine = Machine(Ann, Desktop);
const NORTH: Replica = Replica(North, 0);
const SOUTH: Replica = Replica(South, 0);

#[track_caller]
fn replay(events: &[Event]) {
    assert!(
        super::run(events, None).is_ok(),
        "{}",
        super::describe(events)
    );
}

#[test]
fn fleet_block_follows_the_account_everywhere() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        Block(Name("idp:ann"), Everywhere, LONG),
        Rename(Ann, "idp:zoe"),
        LogIn(LAPTOP, SOUTH),
    ]);
}

#[test]
fn retry_carries_the_account() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        CutOff(SOUTH),
        CutOff(Replica(South, 1)),
        Block(Name("idp:ann"), Everywhere, LONG),
        Reconnect(SOUTH),
        Reconnect(Replica(South, 1)),
        Wait(5),
        Retry,
        Rename(Ann, "idp:zoe"),
        LogIn(LAPTOP, SOUTH),
    ]);
}

#[test]
fn fleet_block_spares_an_account_with_another_name() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        Rename(Ann, "idp:zoe"),
        LogIn(DESKTOP, SOUTH),
        OpenStream(DESKTOP, Replica(South, 1)),
        Restart(SOUTH),
        Block(Name("idp:ann"), Everywhere, LONG),
    ]);
}

#[test]
fn longer_block_keeps_the_account() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        Block(Name("idp:ann"), Only(North), SHORT),
        Rename(Ann, "idp:zoe"),
        Restart(NORTH),
        Block(Name("idp:ann"), Only(North), LONG),
        Wait(SHORT),
        LogIn(LAPTOP, NORTH),
    ]);
}

#[test]
fn block_spares_the_same_uid_at_another_provider() {
    let kim = Machine(Kim, Laptop);
    replay(&[
        LogIn(LAPTOP, NORTH),
        LogIn(kim, NORTH),
        Block(Name("idp:ann"), Everywhere, LONG),
        LogIn(kim, SOUTH),
    ]);
}

#[test]
fn idle_machine_does_not_close_a_newer_stream() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        Join(Ann, "oncall"),
        LogIn(DESKTOP, NORTH),
        OpenStream(DESKTOP, NORTH),
        RenewWithOldToken(LAPTOP, NORTH),
    ]);
}

#[test]
fn old_id_token_does_not_hide_a_rename() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        Rename(Ann, "idp:zoe"),
        LogIn(DESKTOP, NORTH),
        RenewWithOldToken(LAPTOP, NORTH),
        Block(Name("idp:zoe"), Only(North), LONG),
    ]);
}

#[test]
fn block_follows_an_account_that_takes_the_name_again() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        Rename(Ann, "idp:zoe"),
        LogIn(DESKTOP, Replica(North, 1)),
        Block(Name("idp:ann"), Only(North), LONG),
        Rename(Ann, "idp:ann"),
        LogIn(LAPTOP, NORTH),
    ]);
}

#[test]
fn exact_block_fails_if_it_skips_an_account() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        Rename(Ann, "idp:zoe"),
        LogIn(DESKTOP, SOUTH),
        BlockExact(Name("idp:ann"), Everywhere, LONG),
    ]);
}

#[test]
fn users_stay_in_while_etcd_is_slow() {
    let incident = Incident {
        etcd_delay: 10,
        reorders_lists: true,
        ..Incident::default()
    };
    replay(&[
        LogIn(LAPTOP, NORTH),
        OpenWatch(LAPTOP, NORTH),
        StartIncident(NORTH, incident),
        Wait(40),
    ]);
}

#[test]
fn block_applies_while_lists_bypass_a_stuck_watch_cache() {
    let incident = Incident {
        is_cache_stuck: true,
        has_old_etcd: true,
        ..Incident::default()
    };
    replay(&[
        LogIn(LAPTOP, NORTH),
        StartIncident(NORTH, incident),
        Block(Name("idp:ann"), Only(North), LONG),
        Wait(40),
    ]);
}

#[test]
fn block_follows_a_rename_across_a_restart() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        Restart(NORTH),
        Restart(Replica(North, 1)),
        Block(Name("idp:ann"), Only(North), ENDLESS),
        Rename(Ann, "idp:zoe"),
        Wait(LONG + 60),
        LogIn(LAPTOP, NORTH),
    ]);
}

#[test]
fn block_that_is_lifted_or_expires_admits_only_new_logins() {
    for (duration, end) in [
        (ENDLESS, Unrevoke(Name("idp:zoe"), Only(North))),
        (ENDLESS, DeleteBlocks(Name("idp:zoe"), Only(North))),
        (ENDLESS, EditBlocks(Name("idp:zoe"), Only(North))),
        (SHORT, Wait(SHORT)),
    ] {
        replay(&[
            LogIn(LAPTOP, NORTH),
            Rename(Ann, "idp:zoe"),
            LogIn(DESKTOP, NORTH),
            Block(Name("idp:zoe"), Only(North), duration),
            end,
            RenewWithOldToken(LAPTOP, NORTH),
            Unrevoke(Name("idp:zoe"), Only(North)),
            Renew(DESKTOP, NORTH),
            LogIn(DESKTOP, NORTH),
        ]);
    }
}

#[test]
fn handover_keeps_a_stream_until_its_session_is_revoked() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        OpenWatch(LAPTOP, NORTH),
        Wait(400),
        LogIn(DESKTOP, NORTH),
        RenewFor(DESKTOP, LAPTOP),
        Wait(400),
        LogOut(LAPTOP, NORTH),
        RenewFor(DESKTOP, LAPTOP),
        Wait(5),
    ]);
}

#[test]
fn handover_sustains_no_stream_of_another_account_or_of_a_lost_group() {
    let bob = Machine(Bob, Laptop);
    replay(&[
        Join(Ann, "oncall"),
        LogIn(LAPTOP, NORTH),
        OpenWatch(LAPTOP, NORTH),
        Rename(Ann, "idp:zoe"),
        Rename(Bob, "idp:ann"),
        Join(Bob, "oncall"),
        LogIn(bob, NORTH),
        RenewFor(bob, LAPTOP),
        Rename(Bob, "idp:bob"),
        Rename(Ann, "idp:ann"),
        Leave(Ann, "oncall"),
        HandOver(LAPTOP, NORTH),
    ]);
}

#[test]
fn deleted_block_outlasts_an_outage_and_a_restart() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        Block(Name("idp:ann"), Only(North), ENDLESS),
        CutOff(NORTH),
        DeleteBlocks(Name("idp:ann"), Only(North)),
        LogIn(DESKTOP, Replica(North, 1)),
        Reconnect(NORTH),
        Restart(Replica(North, 1)),
        Wait(12),
    ]);
}

#[test]
fn lifting_an_expired_block_keeps_a_later_revocation() {
    replay(&[
        LogIn(DESKTOP, NORTH),
        Block(Name("idp:ann"), Only(North), SHORT),
        Wait(SHORT),
        LogIn(LAPTOP, NORTH),
        Revoke(Name("idp:ann"), Only(North), LONG),
        Unrevoke(Name("idp:ann"), Only(North)),
        LogIn(DESKTOP, NORTH),
    ]);
}

#[test]
fn new_rule_closes_a_stream_that_is_not_renewed() {
    replay(&[
        LogIn(LAPTOP, SOUTH),
        Reload(SOUTH, RefusesAnn),
        OpenStream(LAPTOP, SOUTH),
        Wait(660),
        Wait(70),
    ]);
}

#[test]
fn credential_from_a_replica_that_reloads_later_counts_as_old() {
    replay(&[
        Reload(SOUTH, RefusesAnn),
        Wait(400),
        LogIn(LAPTOP, Replica(South, 1)),
        Reload(Replica(South, 1), RefusesAnn),
        OpenStream(LAPTOP, SOUTH),
        Wait(660),
        Wait(70),
    ]);
}

#[test]
fn block_of_a_group_fails_after_the_group_gets_a_prefix() {
    replay(&[
        Join(Ann, "dev"),
        LogIn(LAPTOP, NORTH),
        Reload(NORTH, PrefixesGroups),
        Reload(Replica(North, 1), PrefixesGroups),
        OpenStream(LAPTOP, Replica(North, 1)),
        Block(Group("dev"), Only(North), LONG),
    ]);
}

#[test]
fn revoking_a_session_closes_the_streams_that_it_took_over() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        OpenWatch(LAPTOP, NORTH),
        HandOver(LAPTOP, NORTH),
        Revoke(Session(LAPTOP), Only(North), LONG),
        Wait(5),
    ]);
}

#[test]
fn handover_ends_at_a_revoked_session_that_sustained_nothing() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        OpenWatch(LAPTOP, NORTH),
        // The second session cannot sustain the watch, because it has another name.
        Rename(Ann, "idp:zoe"),
        HandOver(LAPTOP, NORTH),
        Revoke(Session(LAPTOP), Only(North), LONG),
        Rename(Ann, "idp:ann"),
        HandOver(LAPTOP, NORTH),
        Wait(660),
    ]);
}

#[test]
fn deleted_block_outlasts_the_rollout_that_deleted_it() {
    replay(&[
        LogIn(LAPTOP, NORTH),
        Block(Name("idp:ann"), Only(North), ENDLESS),
        DeleteBlocksInRollout(Name("idp:ann"), Only(North)),
        Wait(5),
        LogIn(DESKTOP, NORTH),
    ]);
}
