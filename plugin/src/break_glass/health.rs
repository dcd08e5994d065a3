//! The health of the kits on this machine, as `break-glass status` and `doctor` report it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::name::Name;
use gatepass_ceremony::log;
use gatepass_client::os::paths::Paths;
use gatepass_client::text::escape::{Escaped, argument};
use serde::Serialize;
use time::{Duration, OffsetDateTime};

use super::error::BreakGlassError;
use super::hints::REPLACE_KIT;
use super::kits::KitStore;
use super::log_file;
use super::route::Obstacle;

pub struct KitHealth {
    pub path: PathBuf,
    /// The kit, or why it cannot be used.
    pub kit: Result<Kit, String>,
    /// Each holder's latest verified drill, according to the local log.
    pub drills: BTreeMap<Name, OffsetDateTime>,
    /// The names under which the user has taken part in ceremonies, according to the local log.
    own_names: BTreeSet<Name>,
    was_created_here: bool,
    /// Empty if no server was probed.
    pub readiness: Readiness,
}

/// What the probes of a kit's routes found.
#[derive(Default)]
pub struct Readiness {
    /// The issuer URLs of the contexts whose server accepts the kit.
    pub issuers: BTreeSet<String>,
    pub problem: Option<(Severity, Obstacle)>,
    pub missing_context: Option<Obstacle>,
}

/// A problem with a kit. It is unrelated to the findings that the issuer reports about
/// certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub severity: Severity,
    #[serde(rename = "says")]
    pub message: String,
    pub remedy: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// The kit cannot provide emergency access.
    Failed,
    /// The kit works, but needs attention to keep working.
    Warning,
    /// The state cannot be determined from this machine.
    Unknown,
}

impl Severity {
    pub fn label(self) -> &'static str {
        match self {
            Self::Failed => "FAILS",
            Self::Warning => "WARNING",
            Self::Unknown => "UNKNOWN",
        }
    }
}

/// A holder whose last drill is older than this is due for another.
const MAX_DRILL_AGE: Duration = Duration::days(180);

/// A warning is shown when a kit's CA expires within this period.
const CA_EXPIRY_WARNING_PERIOD: Duration = Duration::days(180);

/// Checks the stored kits without network access.
pub fn check_offline(paths: &Paths) -> Result<Vec<KitHealth>, BreakGlassError> {
    let log = log_file::read(paths)?;
    let kits = KitStore::new(paths).all()?.into_iter();
    let health = |(path, kit): (PathBuf, Result<Kit, BreakGlassError>)| KitHealth {
        drills: kit
            .as_ref()
            .map(|kit| log::last_drills(&log, kit))
            .unwrap_or_default(),
        own_names: kit
            .as_ref()
            .map(|kit| log::own_names(&log, kit))
            .unwrap_or_default(),
        was_created_here: kit.as_ref().is_ok_and(|kit| log::has_created(&log, kit)),
        path,
        kit: kit.map_err(|error| error.to_string()),
        readiness: Readiness::default(),
    };
    Ok(kits.map(health).collect())
}

impl Finding {
    /// Names the kit, because there may be several.
    fn about(kit: &Kit, severity: Severity, message: &str, remedy: &str) -> Self {
        let cluster = Escaped(&kit.payload().cluster);
        Self {
            severity,
            message: format!("the break-glass kit for {cluster}: {message}"),
            remedy: remedy.into(),
        }
    }
}

impl KitHealth {
    pub fn findings(&self, now: OffsetDateTime) -> Vec<Finding> {
        [self.drill_reminders(now), self.problems(now)].concat()
    }

    /// Reminds a holder only of their own drill, and other users of none. The local log lacks the
    /// drills of everyone else.
    pub fn findings_for_user(&self, paths: &Paths, now: OffsetDateTime) -> Vec<Finding> {
        let reminder = self.own_drill_reminder(paths, now);
        reminder.into_iter().chain(self.problems(now)).collect()
    }

    /// Also warns the kit's creator if nobody has drilled recently. Holders get no reminder until
    /// they have used their share, so an untested kit would otherwise look ready to everyone.
    pub fn findings_for_report(&self, paths: &Paths, now: OffsetDateTime) -> Vec<Finding> {
        let is_tested = self
            .drills
            .keys()
            .any(|holder| self.has_recent_drill(holder, now));
        if self.was_created_here && !is_tested {
            return self.findings(now);
        }

        self.findings_for_user(paths, now)
    }

    fn own_drill_reminder(&self, paths: &Paths, now: OffsetDateTime) -> Option<Finding> {
        let kit = self.kit.as_ref().ok()?;
        let is_holder = KitStore::new(paths).share_files(kit).is_some();
        let has_drilled = self
            .own_names
            .iter()
            .any(|name| self.has_recent_drill(name, now));
        if !is_holder || has_drilled {
            return None;
        }

        let message = format!(
            "according to this machine's log, you have not taken part in a drill in the last {} \
             days",
            MAX_DRILL_AGE.whole_days()
        );
        let remedy = self.drill_command(kit);
        Some(Finding::about(kit, Severity::Warning, &message, &remedy))
    }

    /// A drill dated far in the future does not count: the requester chooses the time, and could
    /// suppress the warning for years.
    fn has_recent_drill(&self, holder: &Name, now: OffsetDateTime) -> bool {
        let last_drill = self.drills.get(holder);
        last_drill.is_some_and(|last| (now - *last).abs() < MAX_DRILL_AGE)
    }

    fn drill_command(&self, kit: &Kit) -> String {
        let kit_arg = argument(&self.path.to_string_lossy(), "KIT");
        let selection = if kit.payload().fleet {
            " --all-contexts"
        } else {
            ""
        };
        format!("kubectl gatepass break-glass drill --kit {kit_arg}{selection}")
    }

    fn drill_reminders(&self, now: OffsetDateTime) -> Vec<Finding> {
        let Ok(kit) = &self.kit else {
            return Vec::new();
        };

        let due_holders = kit
            .holders()
            .map(|(_, name)| name)
            .filter(|name| !self.has_recent_drill(name, now));
        let (overdue, untested): (Vec<_>, Vec<_>) =
            due_holders.partition(|name| self.drills.contains_key(name));

        let remedy = self.drill_command(kit);
        let mut findings = Vec::new();
        let overdue_period = format!("for {} days", MAX_DRILL_AGE.whole_days());
        for (holders, period) in [(untested, "yet"), (overdue, &overdue_period)] {
            if !holders.is_empty() {
                let message = format!(
                    "according to this machine's log, these holders have not taken part in a drill \
                     {period}: {}",
                    Name::join(holders)
                );
                findings.push(Finding::about(kit, Severity::Warning, &message, &remedy));
            }
        }
        findings
    }

    fn problems(&self, now: OffsetDateTime) -> Vec<Finding> {
        let kit = match &self.kit {
            Ok(kit) => kit,
            Err(error) => {
                return vec![Finding {
                    severity: Severity::Failed,
                    message: format!("a break-glass kit cannot be used: {error}"),
                    remedy: "get another copy from any holder, then run: kubectl gatepass \
                        break-glass verify KIT --keep"
                        .into(),
                }];
            }
        };

        let mut findings = Vec::new();
        let ca_remaining = kit.validity().end - now;
        if ca_remaining < CA_EXPIRY_WARNING_PERIOD {
            let (severity, message) = if ca_remaining.is_positive() {
                (
                    Severity::Warning,
                    format!("its CA expires in {} days", ca_remaining.whole_days()),
                )
            } else {
                (Severity::Failed, "its CA has expired".to_owned())
            };
            findings.push(Finding::about(kit, severity, &message, REPLACE_KIT));
        }

        if let Some((severity, Obstacle { reason, remedy })) = &self.readiness.problem {
            findings.push(Finding::about(kit, *severity, reason, remedy));
        }
        findings
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use gatepass_break_glass::event::Event;
    use gatepass_break_glass::kit::{Holder, KitAlgorithm, Server};
    use gatepass_ceremony::encryption::parse_recipients;
    use gatepass_ceremony::keygen::{KitSpec, generate};
    use gatepass_client::testing::fake_home::{FakeHome, UNREACHABLE_URL};
    use rand_core::OsRng;
    use time::macros::datetime;

    use super::*;
    use crate::break_glass::shares::share_files;

    pub(crate) const NOW: OffsetDateTime = datetime!(2026-11-22 00:00:00 UTC);

    fn name(name: &str) -> Name {
        Name::try_from(name.to_owned()).unwrap()
    }

    pub(crate) fn kit() -> Kit {
        kit_for("https://server", None)
    }

    pub(crate) fn kit_for(url: &str, issuer: Option<&str>) -> Kit {
        generate_kit(Some(Server {
            url: url.into(),
            ca: "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n".into(),
            issuer: issuer.map(Into::into),
        }))
    }

    pub(crate) fn fleet_kit() -> Kit {
        generate_kit(None)
    }

    fn generate_kit(server: Option<Server>) -> Kit {
        let spec = KitSpec {
            cluster: "prod".into(),
            server,
            created: NOW,
            threshold: 2,
            holders: ["alice", "bob"]
                .map(|holder| Holder {
                    name: name(holder),
                    lock: parse_recipients(&["passphrase"]).unwrap(),
                })
                .into(),
        };
        generate(spec, KitAlgorithm::Ed25519, &mut OsRng).unwrap().0
    }

    #[test]
    fn reports_findings_when_due() {
        let mut health = KitHealth {
            path: PathBuf::new(),
            kit: Ok(kit()),
            drills: ["alice", "bob"].map(|holder| (name(holder), NOW)).into(),
            own_names: BTreeSet::new(),
            was_created_here: false,
            readiness: Readiness::default(),
        };
        let findings = |health: &KitHealth, days| {
            let findings = health.findings(NOW + Duration::days(days)).into_iter();
            findings
                .map(|finding| (finding.severity, finding.message))
                .collect::<Vec<_>>()
        };
        let assert_finding = |health: &KitHealth, days, severity, expected: &str| {
            let findings = findings(health, days);
            let found = findings
                .iter()
                .any(|(actual, message)| *actual == severity && message.contains(expected));
            assert!(found, "{expected}: {findings:?}");
        };

        assert_eq!(findings(&health, 179), []);
        assert_finding(&health, 180, Severity::Warning, "for 180 days: alice, bob");
        assert_finding(
            &health,
            7300 - 179,
            Severity::Warning,
            "its CA expires in 179 days",
        );
        assert_finding(&health, 7300, Severity::Failed, "its CA has expired");

        health
            .drills
            .insert(name("bob"), NOW + Duration::days(20_000));
        assert_finding(&health, 0, Severity::Warning, "for 180 days: bob");
        health.drills.remove(&name("bob"));
        assert_finding(&health, 0, Severity::Warning, "in a drill yet: bob");

        health.readiness.problem = Some((Severity::Failed, Obstacle::new("refused", "")));
        assert_finding(&health, 0, Severity::Failed, "refused");
        health.readiness.problem = Some((Severity::Unknown, Obstacle::new("gone", "")));
        assert_finding(&health, 0, Severity::Unknown, "gone");

        health.kit = Err("changed".into());
        assert_eq!(
            findings(&health, 0),
            [(
                Severity::Failed,
                "a break-glass kit cannot be used: changed".into()
            )]
        );
    }

    #[test]
    fn reminds_holder_when_their_own_drill_is_due() {
        let home = FakeHome::new(UNREACHABLE_URL, true);
        let share = share_files("alice.share".into(), &[]);
        let kits = KitStore::new(&home.paths);
        kits.save_share_files(&kit(), &share).unwrap();
        let mut health = check_offline(&home.paths).unwrap().remove(0);
        health.own_names = [name("alice")].into();

        for (holder, days_ago, reminders) in [("alice", 179, 0), ("alice", 180, 1), ("bob", 0, 1)] {
            health.drills = [(name(holder), NOW - Duration::days(days_ago))].into();

            let findings = health.findings_for_user(&home.paths, NOW);

            assert_eq!(findings.len(), reminders, "{holder}: {findings:?}");
        }
    }

    #[test]
    fn report_warns_only_the_creator_until_somebody_drills() {
        let home = FakeHome::new(UNREACHABLE_URL, true);
        let kit = kit();
        KitStore::new(&home.paths).save(&kit).unwrap();
        let load = || check_offline(&home.paths).unwrap().remove(0);
        assert_eq!(load().findings_for_report(&home.paths, NOW).len(), 0);

        let event = Event::Made {
            kit: kit.hash(),
            cluster: "prod".into(),
        };
        let line = log::Entry { time: NOW, event }.to_json_line();
        log_file::append(&log_file::path(&home.paths), &line).unwrap();
        let mut health = load();
        let findings = health.findings_for_report(&home.paths, NOW);
        assert!(findings[0].message.ends_with("in a drill yet: alice, bob"));

        health.drills.insert(name("bob"), NOW);
        assert_eq!(health.findings_for_report(&home.paths, NOW).len(), 0);
    }
}
