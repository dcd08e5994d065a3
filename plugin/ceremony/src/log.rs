//! The local ceremony log, with one JSON line per event, and its verification.
//!
//! Entries include each holder's signature, which proves who signed. With an Ed25519 kit, the proof
//! has one limit: an attacker with a quorum of key shares can derive all other key shares, and can
//! then forge any holder's approval.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use gatepass_break_glass::approval::Approval;
use gatepass_break_glass::certificate::USER_PREFIX;
use gatepass_break_glass::event::Event;
use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::name::{Escaped, Name};
use gatepass_break_glass::request::{Request, RequestKind, format_time};
use serde::{Deserialize, Serialize};
use time::{OffsetDateTime, UtcOffset};

/// One log entry. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The time of the event, according to the local clock.
    #[serde(with = "time::serde::rfc3339")]
    pub time: OffsetDateTime,
    pub event: Event,
}

/// The result of verifying an entry.
enum Verdict {
    /// The entry has no signatures to verify.
    None,
    /// These holders signed.
    SignedBy(Vec<Name>),
    /// The kit is not available, so the entry cannot be verified.
    NoKit,
    /// Verification failed.
    Invalid,
}

impl Entry {
    pub fn to_json_line(&self) -> String {
        let json = serde_json::to_string(self).expect("a log entry serializes to JSON");
        format!("{json}\n")
    }

    fn verify(&self, kits: &[Kit]) -> Verdict {
        let Some(request) = self.event.signed_request() else {
            return Verdict::None;
        };
        let Some(kit) = kits.iter().find(|kit| kit.hash() == request.terms().kit) else {
            return Verdict::NoKit;
        };

        let holders = self.event.verify_signers(kit);
        holders.map_or(Verdict::Invalid, Verdict::SignedBy)
    }
}

/// Parses a log. An unreadable line yields its line number as the error.
fn parse_entries(log: &str) -> impl Iterator<Item = Result<Entry, usize>> {
    let lines = log.lines().zip(1..).filter(|(line, _)| !line.is_empty());
    lines.map(|(line, number)| serde_json::from_str(line).map_err(|_| number))
}

/// Returns the time of each holder's latest verified drill with this kit.
pub fn last_drills(log: &str, kit: &Kit) -> BTreeMap<Name, OffsetDateTime> {
    let mut drill_times = BTreeMap::new();
    for entry in parse_entries(log).flatten() {
        let Some(request) = entry.event.signed_request() else {
            continue;
        };
        // Use the request's time, because the entry's own time is not signed.
        let time = request.terms().time;
        if request.is_drill()
            && let Verdict::SignedBy(holders) = entry.verify(std::slice::from_ref(kit))
        {
            for holder in holders {
                let newest = drill_times.entry(holder).or_insert(time);
                *newest = time.max(*newest);
            }
        }
    }
    drill_times
}

/// Returns the names under which the log's owner has requested or approved with this kit.
pub fn own_names(log: &str, kit: &Kit) -> BTreeSet<Name> {
    let own_name = |entry: Entry| {
        let (name, request) = match &entry.event {
            Event::Asked(request) => (&request.terms().by, request),
            Event::Signed {
                holder, request, ..
            } => (holder, request),
            Event::Approved { request, approval } => (&approval.holder, request),
            _ => return None,
        };
        (request.terms().kit == kit.hash()).then(|| name.clone())
    };

    parse_entries(log).flatten().filter_map(own_name).collect()
}

/// Whether the log's owner created this kit.
pub fn has_created(log: &str, kit: &Kit) -> bool {
    parse_entries(log)
        .flatten()
        .any(|entry| matches!(entry.event, Event::Made { kit: hash, .. } if hash == kit.hash()))
}

/// A chronological report of one or more logs.
#[derive(Debug, Default)]
pub struct Report {
    lines: Vec<(OffsetDateTime, String)>,
    /// Anomalies that need investigation.
    findings: Vec<String>,
}

impl Report {
    /// Adds a log. `name` identifies it in the report.
    pub fn add(&mut self, name: &str, log: &str, kits: &[Kit]) {
        let name = Escaped::new(name);
        for entry in parse_entries(log) {
            let entry = match entry {
                Ok(entry) => entry,
                Err(number) => {
                    self.findings.push(format!(
                        "line {number} of {name} is invalid: either a process was killed while \
                         writing it, or the log was modified"
                    ));
                    continue;
                }
            };
            let description = describe_event(&entry.event, kits);
            let verdict = match entry.verify(kits) {
                Verdict::None => String::new(),
                Verdict::SignedBy(holders) => {
                    format!("; verified: signed by {}", Name::join(&holders))
                }
                Verdict::NoKit => {
                    "; not verified, because its kit is not on this machine (use --kit FILE)".into()
                }
                Verdict::Invalid => {
                    self.findings
                        .push(format!("{name} contains invalid signatures: {description}"));
                    "; INVALID SIGNATURES".into()
                }
            };
            let line = format!(
                "{} UTC  {name}: {description}{verdict}",
                format_time(entry.time)
            );
            self.lines
                .push((entry.time.to_offset(UtcOffset::UTC), line));
        }
        self.lines.sort_by_key(|(time, _)| *time);
    }

    /// Anomalies that need investigation.
    pub fn findings(&self) -> &[String] {
        &self.findings
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for finding in &self.findings {
            writeln!(f, "NEEDS INVESTIGATION: {finding}")?;
        }
        self.lines
            .iter()
            .try_for_each(|(_, line)| writeln!(f, "{line}"))
    }
}

fn describe_event(event: &Event, kits: &[Kit]) -> String {
    match event {
        Event::Made { kit, cluster } => {
            // The log has only the hash, but users know the CA ID from the kit's file name.
            let stored = kits.iter().find(|stored| stored.hash() == *kit);
            let ca_id = stored.map(|stored| format!("CA ID {}, ", stored.ca_id()));
            format!(
                "a kit was created for {} ({}kit hash {:.8})",
                Escaped::new(cluster),
                ca_id.unwrap_or_default(),
                kit.to_string()
            )
        }
        Event::Asked(request) => format!("requested {}", describe_request(request)),
        Event::Declined(request) => format!("a holder declined {}", describe_request(request)),
        Event::Signed {
            request, holder, ..
        }
        | Event::Approved {
            request,
            approval: Approval { holder, .. },
        } => format!("{holder} signed {}", describe_request(request)),
        Event::Granted {
            request,
            credential: Some(credential),
            ..
        }
        | Event::Completed {
            request,
            credential: Some(credential),
            ..
        } => format!(
            "THE GLASS WAS BROKEN: granted {}; certificate {}",
            describe_request(request),
            Escaped::new(credential)
        ),
        Event::Granted { request, .. } | Event::Completed { request, .. } => {
            format!("completed {}", describe_request(request))
        }
        Event::Closed { credential } => format!(
            "the emergency session with certificate {} was closed",
            Escaped::new(credential)
        ),
        Event::Refused(reason) => format!("refused: {}", Escaped::new(reason)),
    }
}

fn describe_request(request: &Request) -> String {
    let requester = &request.terms().by;
    let issuers = request.terms().issuers.to_vec();
    let gateways = if issuers.is_empty() {
        String::new()
    } else {
        format!(" at {}", issuers.join(", "))
    };
    match &request.terms().ask {
        RequestKind::Certificate {
            reason, seconds, ..
        } => format!(
            "access as {USER_PREFIX}{requester}{gateways} until {} UTC, reason: {reason}",
            format_time(request.expiry(*seconds))
        ),
        RequestKind::Drill {} => format!("a drill by {requester}{gateways}"),
    }
}
