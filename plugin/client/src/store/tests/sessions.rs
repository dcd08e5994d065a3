use gatepass_api::Token;

use super::{FakeBackend, SESSION, store_with};
use crate::os::clock::from_unix;
use crate::session::Session;
use crate::store::{Store, StoreError};
use crate::testing::fixtures::test_session;

fn login_at(seconds: i64) -> Session {
    test_session("alice", from_unix(seconds), "token")
}

fn refreshed(session: &Session) -> Session {
    let mut session = session.clone();
    session.apply_refresh(None, Some(Token::new("rotated".into())));
    session
}

fn save(store: &Store, session: &Session) {
    store.save_session(&SESSION, session, None).unwrap();
}

/// A store whose desktop keyring was down when `second` was saved, and has returned with `first`.
fn after_outage(first: &Session, second: &Session) -> Store {
    let kernel = FakeBackend::default();
    let store = store_with(kernel.clone(), &FakeBackend::default());
    save(&store, first);

    let absent = FakeBackend::failing(StoreError::NotStarted);
    save(&store_with(kernel, &absent), second);
    store
}

#[track_caller]
fn assert_holds(store: &Store, expected: &[&Session]) {
    let stored = store.all(&SESSION).unwrap();
    let stored: Vec<_> = stored.into_iter().map(|copy| copy.secret).collect();
    let expected: Vec<_> = expected.iter().map(|session| session.write()).collect();
    assert_eq!(stored, expected);
}

#[test]
fn finds_latest_login_in_either_backend() {
    let (earlier, later) = (login_at(1), login_at(2));

    for store in [
        after_outage(&earlier, &later),
        after_outage(&later, &earlier),
    ] {
        let found = store.find_session(&SESSION).unwrap().unwrap();
        assert_eq!(found.secret, later.write());
    }
}

#[test]
fn finds_token_that_was_rotated_during_an_outage() {
    let session = login_at(1);
    let store = after_outage(&session, &refreshed(&session));

    let found = store.find_session(&SESSION).unwrap().unwrap();

    assert_eq!(found.secret, refreshed(&session).write());
}

#[test]
fn refresh_keeps_the_other_login() {
    let (earlier, later) = (login_at(1), login_at(2));
    let store = after_outage(&earlier, &later);

    save(&store, &refreshed(&earlier));
    assert_holds(&store, &[&refreshed(&earlier), &later]);

    save(&store, &refreshed(&later));
    assert_holds(&store, &[&refreshed(&earlier), &refreshed(&later)]);
}

#[test]
fn refresh_leaves_one_copy_of_its_own_login() {
    let session = login_at(1);
    let store = after_outage(&session, &session);

    save(&store, &refreshed(&session));

    assert_holds(&store, &[&refreshed(&session)]);
}

#[test]
fn new_login_replaces_both_sessions() {
    let store = after_outage(&login_at(1), &login_at(2));
    let new = login_at(3);

    save(&store, &new);

    assert_holds(&store, &[&new]);
}

#[test]
fn healthy_keyring_gets_one_call_for_each_read_or_write() {
    let desktop = FakeBackend::default();
    let store = store_with(FakeBackend::default(), &desktop);

    save(&store, &login_at(1));
    store.find_session(&SESSION).unwrap().unwrap();

    assert_eq!(desktop.calls(), 2);
}
