use gatepass_api::revocation::spread::ANNOTATION;
use gatepass_api::revocation::verdict::Verdict;
use gatepass_core::cluster::PolicyDigest;
use gatepass_core::policy::revocation::{CacheWriter, Mode};
use gatepass_core::token::ids::subject_id;
use gatepass_enforcement::kubernetes::fake::merge_status;

use super::*;
use crate::accounts::Sighting;
use crate::kubernetes::webhook_probe::ProbeFailure;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
const WEEK: i64 = 7 * 24 * 3600;
const PROVIDER: &str = "https://idp.test";

/// Replicas that watch one revocation, created at `NOW`.
struct Fixture {
    object: Value,
    replicas: [Seen; 2],
    is_enforcing: [bool; 2],
    is_direct: bool,
    probes: [Option<ProbeResult>; 2],
    revocations: CacheWriter,
    prefixed_names: Vec<Target>,
}

fn sighting<'a>(username: &'a str, session: &'a str, issued_at: Timestamp) -> Sighting<'a> {
    Sighting {
        provider: PROVIDER,
        policy: PolicyDigest::default(),
        username,
        uid: session,
        groups: &[],
        is_workload: false,
        session,
        login_time: issued_at,
        issued_at,
        claims_time: issued_at,
    }
}

fn new_replica() -> Seen {
    let mut seen = Seen::new(NOW.add_seconds(-2 * WEEK));
    seen.providers = vec![PROVIDER.into()];
    seen.mappings = PolicyDigest::default().mappings().into();
    seen
}

impl Fixture {
    fn new(spec: Value) -> Self {
        let metadata = json!({
            "name": "r",
            "resourceVersion": "7",
            "generation": 1,
            "creationTimestamp": NOW.to_rfc3339(),
        });
        Self {
            object: json!({"metadata": metadata, "spec": spec}),
            replicas: [(); 2].map(|()| new_replica()),
            is_enforcing: [true; 2],
            is_direct: false,
            probes: [None, None],
            revocations: RevocationCache::new(Mode::BestEffort).1,
            prefixed_names: Vec::new(),
        }
    }

    fn block(user: &str) -> Self {
        Self::new(json!({"target": {"user": user}, "blockIssuance": true}))
    }

    /// A block on `bob` with an account that another cluster has reported.
    fn with_reported(account: &str) -> Self {
        let mut fixture = Self::block("bob");
        fixture.object["metadata"]["annotations"] =
            json!({ANNOTATION: json!([account]).to_string()});
        fixture
    }

    /// Puts the revocation into effect under another name.
    fn add_to(&self, revocations: &CacheWriter) {
        revocations.update(|view| view.insert("other", &self.parsed().validate().unwrap()));
    }

    /// The replica sees a login whose subject ID and UID are both `account`.
    fn see(&mut self, replica: usize, username: &str, account: &str, time: Timestamp) {
        self.add(replica, &sighting(username, account, time));
    }

    fn add(&mut self, replica: usize, sighting: &Sighting<'_>) {
        self.replicas[replica].add(sighting, ["Corp-"].into_iter());
    }

    fn parsed(&self) -> RevocationObject {
        RevocationObject::new(serde_json::from_value(self.object.clone()).unwrap())
    }

    fn update(&self, replica: usize) -> Option<StatusUpdate> {
        let seen = &self.replicas[replica];
        let object = self.parsed();
        let lookalikes = object.target().map(|it| seen.candidates(it).compare());
        let replica = ReplicaView {
            seen,
            prefixed_names: self.prefixed_names.clone(),
            lookalikes: &lookalikes.unwrap_or_default(),
            is_enforcing: self.is_enforcing[replica],
            is_direct: self.is_direct,
            probe: self.probes[replica].clone(),
            revocations: &self.revocations.as_reader(),
            now: NOW,
        };
        replica.status_update(&object)
    }

    /// Lets the replicas write in turn until neither has anything to add.
    fn settle(&mut self) -> Status {
        for _ in 0..4 {
            for replica in 0..2 {
                if let Some(update) = self.update(replica) {
                    assert_eq!(update.patch["metadata"]["resourceVersion"], "7");
                    merge_status(&mut self.object, &update.patch);
                }
            }
        }
        assert!(
            self.update(0).is_none() && self.update(1).is_none(),
            "the replicas overwrite each other"
        );
        self.parsed().stored.status
    }

    fn verdict(&mut self) -> Verdict {
        let status = self.settle();
        Verdict::new(self.parsed().target().unwrap(), &status, false)
    }

    fn blocked_accounts(&mut self) -> Vec<String> {
        let accounts = self.settle().accounts.into_iter();
        accounts.map(|account| account.subject_id).collect()
    }
}

fn users(names: &[&str]) -> Vec<Target> {
    names
        .iter()
        .map(|name| Target::User((*name).into()))
        .collect()
}

#[test]
fn invalid_revocation_is_refused_until_corrected() {
    let mut fixture = Fixture::new(json!({"target": {"group": "gatepass:x"}}));
    let condition = fixture.settle().conditions.remove(0);
    assert_eq!(condition.status, "False");
    assert!(
        condition.message.contains("groups that begin"),
        "{condition:?}"
    );
    // Another release words the message differently.
    fixture.object["status"]["conditions"][0]["message"] = "old".into();
    assert!(fixture.update(0).is_none());
    fixture.object["metadata"]["generation"] = 2.into();
    assert_eq!(fixture.settle().conditions[0].observed_generation, Some(2));
    fixture.object["spec"]["target"]["group"] = "x".into();
    assert_eq!(fixture.settle().conditions[0].status, "True");
}

#[test]
fn revocation_that_starts_expired_is_unconfirmed() {
    let mut fixture =
        Fixture::new(json!({"target": {"user": "bob"}, "expiresAt": NOW.to_rfc3339()}));
    assert!(matches!(fixture.verdict(), Verdict::Unconfirmed(why) if why.contains("expired")));
}

#[test]
fn one_replica_may_know_and_another_enforce() {
    let mut fixture = Fixture::block("bob");
    fixture.is_enforcing = [false; 2];
    fixture.see(0, "bob", "a", NOW);
    assert_eq!(fixture.settle().reason(), NOT_ASKED);
    fixture.is_enforcing[1] = true;
    assert_eq!(fixture.verdict(), Verdict::Revoked);
}

#[test]
fn confirmation_does_not_hide_a_failed_probe() {
    for failing_replica in 0..2 {
        let mut fixture = Fixture::block("bob");
        fixture.probes[failing_replica] =
            Some(ProbeResult::Failed(ProbeFailure::NotCalled("gatepass")));

        let status = fixture.settle();
        assert!(status.is_enforced());
        assert!(status.condition(PROBE_FAILED).is_some());
    }
}

#[test]
fn failed_probe_leaves_old_revocations_alone() {
    let mut fixture = Fixture::block("bob");
    fixture.object["metadata"]["creationTimestamp"] = NOW.add_seconds(-3600).to_rfc3339().into();
    fixture.settle();

    fixture.probes[0] = Some(ProbeResult::Failed(ProbeFailure::NotCalled("gatepass")));
    assert!(fixture.update(0).is_none());
}

#[test]
fn only_direct_mode_reports_open_streams() {
    for is_direct in [false, true] {
        let mut fixture = Fixture::block("bob");
        fixture.is_direct = is_direct;
        assert_eq!(
            fixture.settle().condition(STREAMS_CLOSED).is_some(),
            is_direct
        );
        fixture.is_direct = true;
        assert!(
            fixture.update(0).is_none(),
            "an existing status is not rewritten"
        );
    }
}

#[test]
fn replica_that_knows_most_writes_first() {
    let mut fixture = Fixture::block("bob");
    let delay = |fixture: &Fixture| fixture.update(0).unwrap().delay;
    assert_eq!(delay(&fixture), STAGGER);
    fixture.see(0, "bob", "a", NOW);
    assert_eq!(delay(&fixture), Duration::ZERO);
    fixture.is_enforcing[0] = false;
    assert_eq!(delay(&fixture), 2 * STAGGER);
}

#[test]
fn combines_spellings_of_all_replicas() {
    let mut fixture = Fixture::block("bob");
    for (replica, name) in [(0, "bob"), (0, "Bob"), (1, "corp-bob"), (1, "bobby")] {
        fixture.see(replica, name, name, NOW);
    }
    let expected = Verdict::ProbablyMissed(users(&["Bob", "corp-bob"]));
    assert_eq!(fixture.verdict(), expected);
}

#[test]
fn revoked_spelling_is_not_reported() {
    let mut fixture = Fixture::block("bob");
    fixture.see(0, "Bob", "a", NOW);
    Fixture::block("Bob").add_to(&fixture.revocations);
    assert!(matches!(fixture.verdict(), Verdict::NotSeen(_)));
}

#[test]
fn finds_other_spellings_of_groups_uids_and_subjects() {
    let subject = |issuer: &str| json!({"subject": {"issuer": issuer, "subject": "s"}});
    for (target, other) in [
        (json!({"group": "dev"}), json!({"group": "/eng/Dev"})),
        (json!({"uid": "0A1B"}), json!({"uid": "0a1b"})),
        (subject("https://idp.test/"), subject(PROVIDER)),
    ] {
        let mut fixture = Fixture::new(json!({"target": target}));
        let account = subject_id(PROVIDER, "s");
        let login = Sighting {
            uid: "0a1b",
            groups: &["/eng/Dev".to_owned()],
            ..sighting("bob", &account, NOW)
        };
        fixture.add(0, &login);
        assert_eq!(json!(fixture.settle().other_spellings()), json!([other]));
    }
}

#[test]
fn similar_names_are_only_a_note() {
    let mut fixture = Fixture::block("dan");
    for name in ["idp:dan.smith", "dana", "carol"] {
        fixture.see(0, name, name, NOW);
    }
    let note = "Not seen here since 2026-09-14T14:13:20Z. Similar names: dana, idp:dan.smith.";
    assert_eq!(fixture.verdict(), Verdict::NotSeen(note.into()));
}

#[test]
fn similar_names_are_listed_whichever_replica_writes_first() {
    for (names, listed) in [
        (["carol", "dana"], "dana"),
        (["dana", "carol"], "dana"),
        (["dana", "idp:dan.smith"], "dana"),
    ] {
        let mut fixture = Fixture::block("dan");
        for (replica, name) in names.into_iter().enumerate() {
            fixture.see(replica, name, name, NOW);
        }

        let note = format!("Not seen here since 2026-09-14T14:13:20Z. Similar names: {listed}.");
        assert_eq!(fixture.verdict(), Verdict::NotSeen(note));
    }
}

#[test]
fn note_of_another_release_is_replaced_only_if_it_lists_no_names() {
    let own = "Not seen here since 2026-09-14T14:13:20Z. Similar names: dana.";
    let with_names = "Not seen here since 2026-09-20T08:00:00Z. Similar names: danny.";
    let without_names = "This replica has not seen the name since 2026-09-20T08:00:00Z.";
    for (written, expected) in [(with_names, with_names), (without_names, own)] {
        let mut fixture = Fixture::block("dan");
        fixture.settle();
        fixture.object["status"]["conditions"][0]["message"] = written.into();

        fixture.see(0, "dana", "dana", NOW);
        assert_eq!(fixture.verdict(), Verdict::NotSeen(expected.into()));
    }
}

#[test]
fn forgets_users_after_400_days() {
    let mut fixture = Fixture::block("bob");
    fixture.see(0, "bob", "a", NOW.add_seconds(-400 * 24 * 3600));
    fixture.replicas[0].forget_old(NOW);
    assert!(matches!(fixture.verdict(), Verdict::NotSeen(_)));
    assert!(fixture.blocked_accounts().is_empty());
}

#[test]
fn remembers_a_bounded_number_of_ids() {
    let mut seen = Seen::new(NOW);
    for id in 0..=100_000 {
        seen.add_id(&id.to_string());
    }
    let is_seen = |id: &str| seen.contains(&Target::Session(id.into()));
    assert_eq!(
        ["49999", "50000", "100000"].map(is_seen),
        [false, true, true]
    );
}

#[test]
fn block_collects_accounts_of_all_replicas() {
    let mut fixture = Fixture::block("bob");
    fixture.see(0, "bob", "a", NOW);
    fixture.see(1, "bob", "b", NOW);
    fixture.see(1, "eve", "c", NOW);
    assert_eq!(fixture.blocked_accounts(), ["a", "b"]);
    // A restart forgets the accounts, but the status keeps them.
    fixture.replicas = Default::default();
    assert_eq!(fixture.blocked_accounts(), ["a", "b"]);
}

#[test]
fn revocation_without_block_has_no_accounts() {
    let mut fixture = Fixture::new(json!({"target": {"user": "bob"}}));
    fixture.see(0, "bob", "a", NOW);
    assert!(fixture.blocked_accounts().is_empty());
}

#[test]
fn uid_revocation_extends_to_its_subject() {
    let mut fixture = Fixture::new(json!({"target": {"uid": "oid"}}));
    let login = Sighting {
        uid: "oid",
        ..sighting("bob", "a", NOW)
    };
    fixture.add(0, &login);
    assert_eq!(fixture.blocked_accounts(), ["a"]);
}

#[test]
fn workload_is_not_blocked_by_subject() {
    let mut fixture = Fixture::block("ci:shop");
    let job = Sighting {
        is_workload: true,
        ..sighting("ci:shop", "shared", NOW)
    };
    fixture.add(0, &job);
    assert_eq!(fixture.verdict(), Verdict::Revoked);
    assert!(fixture.blocked_accounts().is_empty());
}

#[test]
fn account_renamed_before_the_block_is_a_bystander() {
    for replica in [0, 1] {
        let mut fixture = Fixture::block("bob");
        fixture.see(replica, "robert", "a", NOW.add_seconds(-10));
        // A credential from before the rename is still in use.
        fixture.see(0, "bob", "a", NOW.add_seconds(-20));
        fixture.see(0, "bob", "b", NOW.add_seconds(-5));
        assert_eq!(fixture.blocked_accounts(), ["b"]);
        // The account takes the blocked name again.
        fixture.see(0, "bob", "a", NOW.add_seconds(5));
        assert_eq!(fixture.blocked_accounts(), ["a", "b"]);
    }
}

#[test]
fn rename_seen_by_another_client_also_counts() {
    let mut fixture = Fixture::block("bob");
    for (name, subject, time) in [
        ("bob", "kubectl", NOW.add_seconds(-20)),
        ("robert", "dashboard", NOW.add_seconds(-10)),
    ] {
        let login = Sighting {
            uid: "oid",
            ..sighting(name, subject, time)
        };
        fixture.add(0, &login);
    }
    assert!(fixture.blocked_accounts().is_empty());
}

#[test]
fn rename_after_the_block_does_not_lift_it() {
    let mut fixture = Fixture::block("bob");
    fixture.see(0, "bob", "a", NOW.add_seconds(-10));
    fixture.see(1, "robert", "a", NOW.add_seconds(1));
    assert_eq!(fixture.blocked_accounts(), ["a"]);
}

#[test]
fn repeated_revocation_takes_over_accounts() {
    let block = json!({"target": {"user": "bob"}, "blockIssuance": true});
    let uid = json!({"target": {"uid": "oid"}});
    let expired =
        json!({"target": {"user": "bob"}, "blockIssuance": true, "expiresAt": NOW.to_rfc3339()});
    let login = |name, time| Sighting {
        uid: "oid",
        ..sighting(name, "a", time)
    };
    for (first, second, expected) in [
        (&block, &block, &["a"][..]),
        (&uid, &uid, &["a"]),
        (&block, &uid, &[]),
        (&expired, &block, &[]),
    ] {
        let mut earlier = Fixture::new(block.clone());
        earlier.add(0, &login("bob", NOW.add_seconds(-20)));
        earlier.settle();
        earlier.object["spec"] = first.clone();
        let mut fixture = Fixture::new(second.clone());
        earlier.add_to(&fixture.revocations);
        if second == &block {
            fixture.add(1, &login("robert", NOW.add_seconds(-10)));
        }
        assert_eq!(fixture.blocked_accounts(), expected, "{first} {second}");
    }
}

#[test]
fn reported_account_is_blocked_after_other_replicas_could_object() {
    let mut fixture = Fixture::with_reported("a,https://idp.test,a");
    fixture.see(0, "bob", "b", NOW);
    assert_eq!(fixture.update(0).unwrap().delay, STAGGER);
    assert_eq!(fixture.blocked_accounts(), ["a", "b"]);
}

#[test]
fn reported_account_cannot_lock_out_a_known_user() {
    for (reported, is_direct, is_spared) in [
        ("admin,https://other.test,x", false, true),
        ("x,https://idp.test,7", false, true),
        ("x,https://idp.test,admin", false, true),
        ("7,https://idp.test,x", false, true),
        ("x,https://other.test,7", true, true),
        ("x,https://other.test,7", false, false),
        ("x,https://untrusted.test,7", true, false),
    ] {
        let mut fixture = Fixture::with_reported(reported);
        fixture.replicas[1].providers = vec![PROVIDER.into(), "https://other.test".into()];
        fixture.is_direct = is_direct;
        fixture.add(
            1,
            &Sighting {
                uid: "7",
                ..sighting("root", "admin", NOW.add_seconds(-10))
            },
        );
        assert_eq!(
            fixture.blocked_accounts().is_empty(),
            is_spared,
            "{reported}"
        );
        assert_eq!(
            fixture.verdict() == Verdict::ProbablyMissed(users(&["root"])),
            is_spared,
            "{reported}"
        );
    }
}

/// A stored annotation may have a subject ID in any form.
#[test]
fn blocks_stored_reported_accounts() {
    let accounts = concat!(
        r#"["wgpt3ylysjjcwdof44ls52t7nq,https://idp.test,cn=bob,dc=a","#,
        r#""00u1,https://idp.test,00u1"]"#
    );
    let mut fixture = Fixture::block("bob");
    fixture.object["metadata"]["annotations"] = json!({"gatepass.dev/accounts": accounts});

    let blocked: Vec<_> = fixture
        .settle()
        .accounts
        .iter()
        .map(Account::to_string)
        .collect();
    assert_eq!(
        blocked,
        [
            "UID 00u1 at https://idp.test",
            "UID cn=bob,dc=a at https://idp.test (subject ID wgpt3ylysjjcwdof44ls52t7nq)"
        ]
    );
}

#[test]
fn too_many_accounts_fail_the_revocation() {
    let mut fixture = Fixture::block("shared");
    for account in 0..MAX_ACCOUNTS {
        fixture.see(0, "shared", &account.to_string(), NOW);
    }
    assert_eq!(fixture.verdict(), Verdict::Revoked);
    fixture.see(1, "shared", "one-more", NOW);
    assert!(matches!(fixture.verdict(), Verdict::Unconfirmed(why) if why.contains("More than 20")));
    assert_eq!(fixture.blocked_accounts().len(), MAX_ACCOUNTS);
}

#[test]
fn restores_conditions_that_were_overwritten() {
    let mut fixture = Fixture::block("bob");
    fixture.see(0, "bob", "a", NOW);
    fixture.see(0, "Bob", "b", NOW);
    let status = fixture.settle();
    fixture.object["status"]["conditions"] = json!([status.conditions[0]]);
    assert_eq!(fixture.settle(), status);
}

#[test]
fn block_on_a_name_that_was_given_up_names_the_new_one() {
    for second_replica in [0, 1] {
        let mut fixture = Fixture::block("ann");
        fixture.see(0, "ann", "a", NOW.add_seconds(-20));
        fixture.see(second_replica, "zoe", "a", NOW.add_seconds(-10));

        assert_eq!(fixture.verdict(), Verdict::ProbablyMissed(users(&["zoe"])));
        let exact = Verdict::new(&users(&["ann"])[0], &fixture.settle(), true);
        assert_eq!(exact, Verdict::NotSeen(NAME_GIVEN_UP.into()));
    }
}

#[test]
fn name_that_was_given_up_is_unknown_even_if_the_new_one_is_blocked() {
    let mut fixture = Fixture::block("ann");
    fixture.see(0, "ann", "a", NOW.add_seconds(-20));
    fixture.see(0, "zoe", "a", NOW.add_seconds(-10));
    Fixture::block("zoe").add_to(&fixture.revocations);

    assert_eq!(fixture.settle().reason(), UNKNOWN_NAME);
}

#[test]
fn forgets_a_former_name_after_a_week() {
    let mut seen = new_replica();
    for (name, age) in [("ann", WEEK + 1), ("zoe", WEEK)] {
        seen.add(&sighting(name, "a", NOW.add_seconds(-age)), [].into_iter());
    }

    seen.forget_old(NOW);

    let is_known = |name: &str| seen.contains(&Target::User(name.into()));
    assert!(is_known("zoe") && !is_known("ann"));
}

#[test]
fn block_on_a_workload_needs_no_account() {
    let mut fixture = Fixture::block("deploy");
    let mut workload = sighting("deploy", "a", NOW);
    workload.is_workload = true;
    fixture.add(0, &workload);

    assert_eq!(fixture.verdict(), Verdict::Revoked);
}

#[test]
fn name_without_its_prefix_is_missed_until_the_prefixed_one_is_blocked() {
    let unprefixed = || Fixture {
        prefixed_names: users(&["oidc:ann"]),
        ..Fixture::block("ann")
    };
    assert_eq!(
        unprefixed().verdict(),
        Verdict::ProbablyMissed(users(&["oidc:ann"]))
    );

    let mut repeated = unprefixed();
    Fixture::block("oidc:ann").add_to(&repeated.revocations);
    assert!(matches!(repeated.verdict(), Verdict::NotSeen(_)));
}

/// Account `a`, as the shared record has it.
fn restored(username: &str, age: i64) -> NamedAccount {
    let mut seen = Seen::new(NOW);
    seen.add(
        &sighting(username, "a", NOW.add_seconds(-age)),
        [].into_iter(),
    );
    NamedAccount {
        is_restored: true,
        ..seen.accounts.get("a").unwrap().clone()
    }
}

#[test]
fn block_finds_an_account_that_has_been_idle_for_a_year() {
    let mut fixture = Fixture::block("ann");
    fixture.replicas[0].restore(restored("ann", 52 * WEEK));
    fixture.replicas[0].forget_old(NOW);

    assert_eq!(fixture.blocked_accounts(), ["a"]);
    assert_eq!(fixture.verdict(), Verdict::Revoked);
    assert!(fixture.replicas[0].contains(&Target::Uid("a".into())));
}

#[test]
fn record_that_arrives_late_does_not_unblock_an_account() {
    let mut fixture = Fixture::block("ann");
    fixture.see(0, "ann", "a", NOW.add_seconds(-20));
    assert_eq!(fixture.verdict(), Verdict::Revoked);

    fixture.replicas[0].restore(restored("zoe", 10));

    assert_eq!(fixture.blocked_accounts(), ["a"]);
}

#[test]
fn revocation_of_a_former_name_names_the_new_one_unless_another_account_has_it() {
    let renamed = || {
        let mut fixture = Fixture::new(json!({"target": {"user": "ann"}}));
        fixture.see(0, "ann", "a", NOW.add_seconds(-20));
        fixture.see(0, "zoe", "a", NOW.add_seconds(-10));
        fixture
    };
    assert_eq!(
        renamed().verdict(),
        Verdict::ProbablyMissed(users(&["zoe"]))
    );

    let mut taken = renamed();
    taken.see(0, "ann", "b", NOW.add_seconds(-30));
    taken.see(0, "ann", "a", NOW.add_seconds(-20));
    assert_eq!(taken.verdict(), Verdict::Revoked);
}

#[test]
fn restored_block_that_has_expired_is_reported_as_enforced() {
    let mut fixture = Fixture::block("bob");
    fixture.object["spec"]["loggedInBefore"] = NOW.add_seconds(-7200).to_rfc3339().into();
    fixture.object["spec"]["expiresAt"] = NOW.add_seconds(-3600).to_rfc3339().into();
    fixture.see(0, "bob", "a", NOW);

    let status = fixture.settle();

    assert!(status.is_enforced());
    assert!(status.conditions[0].message.contains("still denies"));
}

#[test]
fn note_says_that_the_record_is_full() {
    for (target, is_mentioned) in [("user", true), ("group", false)] {
        let mut fixture = Fixture::new(json!({"target": {target: "idle"}}));
        fixture.replicas[0].is_record_full = true;

        let message = fixture.settle().conditions.remove(0).message;

        assert_eq!(message.contains("is full"), is_mentioned, "{message}");
    }
}

/// Replaces the trusted provider, as a reload does.
fn change_provider(fixture: &mut Fixture, provider: &str) {
    for replica in &mut fixture.replicas {
        replica.providers = vec![provider.into()];
    }
}

#[test]
fn only_names_at_a_trusted_provider_count_as_seen() {
    const NEW_PROVIDER: &str = "https://new.test";
    for is_block in [false, true] {
        let verdict = |name: &str| {
            let spec = json!({"target": {"user": name}, "blockIssuance": is_block});
            let mut fixture = Fixture::new(spec);
            fixture.see(0, "ann", "a", NOW);
            let at_new_provider = Sighting {
                provider: NEW_PROVIDER,
                ..sighting("ann@example.com", "b", NOW)
            };
            fixture.add(0, &at_new_provider);
            change_provider(&mut fixture, NEW_PROVIDER);
            fixture.verdict()
        };

        let new_name = users(&["ann@example.com"]);
        assert_eq!(verdict("ann"), Verdict::ProbablyMissed(new_name));
        assert_eq!(verdict("ann@example.com"), Verdict::Revoked);
    }
}

#[test]
fn account_counts_again_after_a_wrong_provider_is_rolled_back() {
    let mut fixture = Fixture::block("ann");
    fixture.see(0, "ann", "a", NOW);

    change_provider(&mut fixture, "https://wrong.test");
    assert!(matches!(fixture.verdict(), Verdict::NotSeen(_)));

    change_provider(&mut fixture, PROVIDER);
    assert_eq!(fixture.verdict(), Verdict::Revoked);

    change_provider(&mut fixture, "https://wrong.test");
    assert_eq!(fixture.blocked_accounts(), ["a"]);
}
