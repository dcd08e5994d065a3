//! Applies each event to both the world and the model, and compares them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use axum::http::StatusCode;
use fakes::ClientSession;
use gatepass_api::revocation::spread::ReportedAccount;
use gatepass_api::revocation::{self as api, Subject};

use super::event::{ClusterName, Event, Incident, Machine, Replica, Selection, Target, User};
use super::model::{Accounts, Claims, Command, Credential, Model, Revoked, Session, Stream, Truth};
use super::world::{OpenStream, StreamKind, Token, World, provider};

/// How often the model gave each verdict, by the kind of check.
pub(super) type Tally = BTreeMap<(&'static str, Truth), u64>;

/// A user's account at the identity provider.
struct Account {
    name: &'static str,
    groups: BTreeSet<&'static str>,
    is_disabled: bool,
}

/// A `revoke` command, for the model and for the world.
struct Revoke {
    command: Command,
    target: api::Target,
    accounts: Vec<ReportedAccount>,
}

pub(super) struct History {
    world: World,
    model: Model,
    accounts: [Account; User::ALL.len()],
    sessions: BTreeMap<Machine, (Session, ClientSession)>,
    credentials: Vec<(Credential, Token)>,
    /// For each machine, the ID of a credential of each earlier session that it still renews.
    handed_over: BTreeMap<Machine, BTreeSet<usize>>,
    streams: Vec<(Stream, OpenStream)>,
    retry: Option<Revoke>,
    judge: Judge,
}

#[derive(Default)]
struct Judge {
    tally: Tally,
}

impl Judge {
    fn check(
        &mut self,
        kind: &'static str,
        subject: impl Display,
        expected: Truth,
        is_refused: bool,
    ) -> Result<(), String> {
        *self.tally.entry((kind, expected)).or_default() += 1;
        match (expected, is_refused) {
            (Truth::Yes, false) => Err(format!("the {kind} {subject} works, but must be refused")),
            (Truth::No, true) => Err(format!("the {kind} {subject} is refused, but must work")),
            _ => Ok(()),
        }
    }
}

impl History {
    pub(super) async fn new() -> Self {
        let mut world = World::new();
        world.wait(1).await;
        Self {
            world,
            model: Model::default(),
            accounts: User::ALL.map(|user| Account {
                name: user.names()[0],
                groups: BTreeSet::new(),
                is_disabled: false,
            }),
            sessions: BTreeMap::new(),
            credentials: Vec::new(),
            handed_over: BTreeMap::new(),
            streams: Vec::new(),
            retry: None,
            judge: Judge::default(),
        }
    }

    pub(super) fn into_tally(self) -> Tally {
        self.judge.tally
    }

    /// Applies an event, lets a second pass, and checks every credential and stream.
    pub(super) async fn step(&mut self, event: Event) -> Result<(), String> {
        self.model.now = self.world.now();
        self.apply(event).await?;
        self.check_refusals(event)?;

        self.world.wait(1).await;
        self.model.now = self.world.now();
        for (credential, token) in &self.credentials {
            for replica in credential.cluster.replicas() {
                let subject = format_args!("of {} at {replica}", credential.session.machine);
                let expected = self.model.refuses_request(credential, replica);
                self.judge.check(
                    "credential",
                    subject,
                    expected,
                    self.world.would_refuse(token, replica),
                )?;
            }
        }
        for (stream, open) in &mut self.streams {
            let subject = format_args!(
                "of {} at {}",
                stream.credential.session.machine, stream.replica
            );
            self.judge.check(
                open.kind.name(),
                subject,
                self.model.closes(stream),
                open.is_closed(),
            )?;
        }
        self.streams.retain_mut(|(_, open)| !open.is_closed());
        Ok(())
    }

    /// A refusal must be a decision. Only a replica without revocations may be unavailable.
    fn check_refusals(&self, event: Event) -> Result<(), String> {
        let outage_status = match event {
            // The protocol reports a logout that cannot be stored as `internal`.
            Event::LogOut(..) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };

        for (replica, status) in self.world.take_refusals() {
            let is_decision = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
            let is_outage = status == outage_status && !self.model.is_connected(replica);
            if !is_decision && !is_outage {
                return Err(format!("{replica} responds with {status}"));
            }
        }
        Ok(())
    }

    async fn apply(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::LogIn(machine, replica) => {
                self.handed_over.remove(&machine);
                self.log_in(machine, replica).await?;
            }
            Event::HandOver(machine, replica) => {
                let earlier = self.latest_renewable(machine);
                self.handed_over.entry(machine).or_default().extend(earlier);
                self.log_in(machine, replica).await?;
            }
            Event::RenewFor(machine, other) => {
                let ids = [machine, other].map(|machine| self.latest_renewable(machine));
                if let [Some(id), Some(earlier)] = ids {
                    self.renew_streams(id, Some(earlier), &[]).await?;
                }
            }
            Event::Renew(machine, replica) => {
                if let Some((claims, (session, _))) = self
                    .new_claims(machine.0)
                    .zip(self.sessions.get_mut(&machine))
                {
                    session.claims = claims;
                    self.request_certificate(machine, replica).await?;
                }
            }
            Event::RenewWithOldToken(machine, replica) => {
                self.request_certificate(machine, replica).await?
            }
            Event::OpenStream(machine, replica) => {
                self.open_stream(machine, replica, StreamKind::Log).await?
            }
            Event::OpenWatch(machine, replica) => {
                self.open_stream(machine, replica, StreamKind::Watch)
                    .await?
            }
            // The clock stands still during a request, so a slow write would never finish.
            Event::LogOut(_, replica) if self.model.has_incident(replica) => {}
            Event::LogOut(machine, replica) => self.log_out(machine, replica).await?,
            Event::Rename(user, name) => {
                if self.accounts.iter().all(|account| account.name != name) {
                    self.accounts[user as usize].name = name;
                }
            }
            // The second provider has no groups.
            Event::Join(User::Kim, _) => {}
            Event::Join(user, group) => drop(self.accounts[user as usize].groups.insert(group)),
            Event::Leave(user, group) => drop(self.accounts[user as usize].groups.remove(group)),
            Event::Disable(user) => self.accounts[user as usize].is_disabled = true,
            Event::Revoke(target, selection, seconds)
            | Event::Block(target, selection, seconds)
            | Event::BlockExact(target, selection, seconds) => {
                if let Some((revoked, target)) = self.resolve(target, selection) {
                    let command = Command {
                        target: revoked,
                        is_block: !matches!(event, Event::Revoke(..)),
                        is_exact: matches!(event, Event::BlockExact(..)),
                        seconds,
                        clusters: selection.clusters(),
                        accounts: Accounts::default(),
                    };
                    self.revoke(Revoke {
                        command,
                        target,
                        accounts: Vec::new(),
                    })
                    .await?;
                }
            }
            Event::Retry => {
                if let Some(retry) = self.retry.take() {
                    self.revoke(retry).await?;
                }
            }
            Event::Unrevoke(target, selection) => {
                if let Some((revoked, target)) = self.resolve(target, selection) {
                    for cluster in self.reachable(&selection.clusters()) {
                        self.model.unrevoke(revoked, cluster);
                        self.world.unrevoke(&target, cluster);
                    }
                }
            }
            Event::DeleteBlocks(target, selection) | Event::EditBlocks(target, selection) => {
                let is_edit = matches!(event, Event::EditBlocks(..));
                if let Some((revoked, target)) = self.resolve(target, selection) {
                    for cluster in selection.clusters() {
                        if self.model.would_notice_an_end(cluster) {
                            self.model.end_blocks(revoked, cluster, is_edit);
                            self.world.end_blocks(&target, cluster, is_edit);
                        }
                    }
                }
            }
            Event::Reload(replica, policy) => {
                self.model.reload(replica, policy);
                self.world.reload(replica, policy);
            }
            Event::DeleteBlocksInRollout(target, selection) => {
                if let Some((revoked, target)) = self.resolve(target, selection) {
                    for cluster in selection.clusters() {
                        self.delete_blocks_in_rollout(revoked, &target, cluster)
                            .await;
                    }
                }
            }
            Event::Restart(replica) => self.restart(replica),
            Event::CutOff(replica) | Event::Reconnect(replica) => {
                let is_cut_off = matches!(event, Event::CutOff(_));
                self.model.set_cut_off(replica, is_cut_off);
                self.world.set_cut_off(replica, is_cut_off);
            }
            Event::StartIncident(replica, incident) if !self.model.has_incident(replica) => {
                self.model.start_incident(replica);
                self.world.set_incident(replica, incident);
            }
            Event::EndIncident(replica) if self.model.has_incident(replica) => {
                self.model.end_incident(replica);
                self.world.set_incident(replica, Incident::default());
            }
            Event::StartIncident(..) | Event::EndIncident(_) => {}
            Event::Wait(seconds) => self.world.wait(seconds).await,
        }
        Ok(())
    }

    fn restart(&mut self, replica: Replica) {
        self.streams.retain(|(stream, _)| stream.replica != replica);
        self.model.restart(replica);
        self.world.restart(replica);
    }

    async fn delete_blocks_in_rollout(
        &mut self,
        revoked: Revoked,
        target: &api::Target,
        cluster: ClusterName,
    ) {
        if !self.model.is_healthy(cluster) {
            return;
        }

        self.model.end_blocks(revoked, cluster, false);
        self.world.delete_blocks_and_stop(target, cluster).await;

        self.model.now = self.world.now();
        for replica in cluster.replicas() {
            self.restart(replica);
        }
    }

    /// The claims of a new ID token, unless the provider refuses.
    fn new_claims(&self, user: User) -> Option<Claims> {
        let account = &self.accounts[user as usize];
        (!account.is_disabled).then(|| Claims {
            user,
            name: account.name,
            groups: account.groups.clone(),
            issued_at: self.model.now,
        })
    }

    async fn log_in(&mut self, machine: Machine, replica: Replica) -> Result<(), String> {
        let Some(claims) = self.new_claims(machine.0) else {
            return Ok(());
        };

        let now = self.model.now;
        let session = Session {
            machine,
            login_time: now,
            claims,
        };
        self.sessions
            .insert(machine, (session, ClientSession::new(now.unsigned_abs())));
        self.request_certificate(machine, replica).await
    }

    /// Gets a certificate, and renews the machine's streams with it where that is required.
    async fn request_certificate(
        &mut self,
        machine: Machine,
        replica: Replica,
    ) -> Result<(), String> {
        let Some((session, key)) = self.sessions.get(&machine) else {
            return Ok(());
        };
        let token = self
            .world
            .request_certificate(key, &session.claims, replica)
            .await;
        let session = &self.model.mapped(session, replica);
        let expected = self.model.refuses_issuance(session, replica);
        self.judge.check(
            "certificate request",
            format_args!("of {machine}"),
            expected,
            token.is_none(),
        )?;
        self.model
            .request_certificate(session, replica, token.is_some());
        let Some(token) = token else { return Ok(()) };

        let id = self.credentials.len();
        let credential = Credential {
            id,
            cluster: replica.0,
            session: session.clone(),
            policy: self.model.policy(machine.0, replica),
            issued_at: self.model.now,
        };
        self.credentials.push((credential, token));

        if replica.0 == ClusterName::North {
            self.renew_streams(id, None, &[]).await?;
            let chain = Vec::from_iter(self.handed_over.get(&machine).cloned().unwrap_or_default());
            for (index, earlier) in chain.iter().enumerate() {
                self.renew_streams(id, Some(*earlier), &chain[index + 1..])
                    .await?;
            }
        }
        Ok(())
    }

    /// Presents the credential with this ID to each replica, for its own session or for that of the
    /// credential `earlier`, whose streams came through the sessions of `intermediates`.
    async fn renew_streams(
        &mut self,
        id: usize,
        earlier: Option<usize>,
        intermediates: &[usize],
    ) -> Result<(), String> {
        let (credential, token) = &self.credentials[id];
        let session = &self.credentials[earlier.unwrap_or(id)].0.session;
        let earlier = earlier.map(|earlier| &self.credentials[earlier].1);
        let intermediates = intermediates.iter().map(|id| &self.credentials[*id]);
        let through = Vec::from_iter(intermediates.clone().map(|(_, token)| token));

        for replica in ClusterName::North.replicas() {
            let subject = format!("of {} at {replica}", credential.session.machine);
            let count = self
                .world
                .renew_streams(token, earlier, &through, replica)
                .await;

            // Unlike a request, a renewal may have an expired token.
            if self.model.is_connected(replica) && self.model.now < credential.expires_at() {
                let expected = self.model.refuses_request(credential, replica);
                self.judge
                    .check("renewal", &subject, expected, count.is_none())?;
            }
            let Some(count) = count else { continue };

            let stops = intermediates
                .clone()
                .map(|(it, _)| self.model.stops_handover(&it.session, replica));
            let is_stopped = match stops.max().unwrap_or_default() {
                Truth::Yes => true,
                Truth::Maybe => count == 0,
                Truth::No => false,
            };

            let mut expected = 0;
            for stream in streams_at(&mut self.streams, replica) {
                stream.compare_with(credential);
                expected += usize::from(!is_stopped && stream.renew(credential, session));
            }
            if count != expected {
                return Err(format!(
                    "the renewal {subject} sustains {count} streams, but must sustain {expected}"
                ));
            }
        }
        Ok(())
    }

    async fn open_stream(
        &mut self,
        machine: Machine,
        replica: Replica,
        kind: StreamKind,
    ) -> Result<(), String> {
        let Some((credential, token)) = self.latest_credential(machine, &[replica.0]) else {
            return Ok(());
        };
        let open = self.world.open_stream(token, replica, kind).await;
        let credential = credential.clone();
        let expected = self.model.refuses_request(&credential, replica);
        self.judge.check(
            "new stream",
            format_args!("of {machine}"),
            expected,
            open.is_none(),
        )?;
        self.model.present(&credential, replica);
        if let Some(open) = open {
            for stream in streams_at(&mut self.streams, replica) {
                stream.compare_with(&credential);
            }
            self.streams.push((Stream::new(credential, replica), open));
        }
        Ok(())
    }

    async fn log_out(&mut self, machine: Machine, replica: Replica) -> Result<(), String> {
        let Some((session, key)) = self.sessions.get(&machine) else {
            return Ok(());
        };
        let has_succeeded = self.world.log_out(key, &session.claims, replica).await;
        if has_succeeded {
            self.model.log_out(session, replica.0);
        }
        self.judge.check(
            "logout",
            format_args!("of {machine}"),
            self.model.refuses_logout(replica),
            !has_succeeded,
        )
    }

    async fn revoke(&mut self, revoke: Revoke) -> Result<(), String> {
        let Revoke {
            mut command,
            target,
            accounts,
        } = revoke;
        let reachable = self.reachable(&command.clusters);
        let (failed, accounts) = self
            .world
            .revoke(target.clone(), &command, &reachable, &accounts)
            .await;
        let has_succeeded = failed.is_empty() && reachable == command.clusters;
        let expected;
        (expected, command.accounts) = self.model.revoke(&command, has_succeeded);
        command
            .clusters
            .retain(|cluster| failed.contains(cluster) || !reachable.contains(cluster));
        if !has_succeeded {
            self.retry = Some(Revoke {
                command,
                target,
                accounts,
            });
        }
        self.judge
            .check("command", "`revoke`", expected, !has_succeeded)
    }

    fn reachable(&self, clusters: &[ClusterName]) -> Vec<ClusterName> {
        let clusters = clusters.iter().copied();
        clusters
            .filter(|cluster| self.model.is_reachable(*cluster))
            .collect()
    }

    fn latest_credential(
        &self,
        machine: Machine,
        clusters: &[ClusterName],
    ) -> Option<&(Credential, Token)> {
        let mut credentials = self.credentials.iter();
        credentials.rfind(|(credential, _)| {
            credential.session.machine == machine && clusters.contains(&credential.cluster)
        })
    }

    /// The ID of the machine's latest credential in the cluster that requires renewals.
    fn latest_renewable(&self, machine: Machine) -> Option<usize> {
        let (credential, _) = self.latest_credential(machine, &[ClusterName::North])?;
        Some(credential.id)
    }

    /// The target for the model and for the world; `None` if the machine has no certificate.
    fn resolve(&self, target: Target, selection: Selection) -> Option<(Revoked, api::Target)> {
        Some(match target {
            Target::Name(name) => (Revoked::Name(name), api::Target::User(name.into())),
            Target::Uid(user) => (
                Revoked::Uid(user.uid()),
                api::Target::Uid(user.uid().into()),
            ),
            Target::Group(group) => (Revoked::Group(group), api::Target::Group(group.into())),
            Target::Subject(user) => {
                let subject = Subject {
                    issuer: provider(user).issuer().into(),
                    subject: user.subject().into(),
                };
                (Revoked::Subject(user), api::Target::Subject(subject))
            }
            Target::Session(machine) => {
                let (credential, token) = self.latest_credential(machine, &selection.clusters())?;
                let id = token.verified.session_id().into();
                (
                    Revoked::Session(credential.cluster, credential.session.login_time),
                    api::Target::Session(id),
                )
            }
            Target::Certificate(machine) => {
                let (credential, token) = self.latest_credential(machine, &selection.clusters())?;
                let id = token.verified.credential_id().to_owned();
                (
                    Revoked::Credential(credential.id),
                    api::Target::CredentialId(id),
                )
            }
        })
    }
}

fn streams_at(
    streams: &mut [(Stream, OpenStream)],
    replica: Replica,
) -> impl Iterator<Item = &mut Stream> {
    let streams = streams.iter_mut().map(|(stream, _)| stream);
    streams.filter(move |stream| stream.replica == replica)
}
