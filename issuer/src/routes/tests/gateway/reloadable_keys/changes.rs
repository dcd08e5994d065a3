//! One or more changes of each reloadable key, with their effects.

use std::collections::BTreeSet;

use fakes::quorum::Quorum;

use super::super::recording::{LEAVER, SUCCESSOR};
use super::super::*;
use super::scene::Stream::*;
use super::scene::{Edit, Name, Scene, Stream};

const LOGINS: [Stream; 6] = [
    JobWatch,
    RecordedShell,
    UnrecordedShell,
    BearerWatch,
    SudoShell,
    BrowserWatch,
];
/// The streams whose credentials last ten minutes. The others are valid for longer.
const SHORT_LIVED: [Stream; 4] = [JobWatch, RecordedShell, UnrecordedShell, BearerWatch];

pub(super) struct Change {
    /// The first edit is the row's subject. The others only keep the file valid.
    pub(super) edits: Vec<Edit>,
    pub(super) closes_at_once: BTreeSet<Stream>,
    pub(super) closes_after_expiry: BTreeSet<Stream>,
    pub(super) keeps_names: BTreeSet<Name>,
}

/// A change that closes no stream and keeps every name.
fn harmless(path: &'static str, value: impl serde::Serialize) -> Change {
    Change {
        edits: vec![(path, json!(value))],
        closes_at_once: BTreeSet::new(),
        closes_after_expiry: BTreeSet::new(),
        keeps_names: [Name::User, Name::Group, Name::Job, Name::JobUid].into(),
    }
}

fn closing(streams: &[Stream], path: &'static str, value: impl serde::Serialize) -> Change {
    Change {
        closes_at_once: streams.iter().copied().collect(),
        ..harmless(path, value)
    }
}

fn expiring(streams: &[Stream], path: &'static str, value: impl serde::Serialize) -> Change {
    Change {
        closes_after_expiry: streams.iter().copied().collect(),
        ..harmless(path, value)
    }
}

/// A change that may refuse a user whom the old file admitted.
fn rule(path: &'static str, value: impl serde::Serialize) -> Change {
    expiring(&SHORT_LIVED, path, value)
}

/// A change that may also rename a group or a job. A block follows a user's account to its new name.
fn mapping(forgotten: Name, path: &'static str, value: impl serde::Serialize) -> Change {
    let mut change = rule(path, value);
    change.keeps_names.remove(&forgotten);
    change
}

impl Change {
    /// The keys that the row sets.
    pub(super) fn keys(&self) -> Vec<String> {
        let (path, value) = &self.edits[0];
        // A row that repeats every provider says nothing about the keys of one.
        if *path == "authentication.jwt" {
            return Vec::new();
        }

        let names = path.split('.').filter(|it| it.parse::<usize>().is_err());
        keys_in(&Vec::from_iter(names).join("."), value)
    }
}

fn keys_in(path: &str, value: &Value) -> Vec<String> {
    let mut keys = vec![path.to_owned()];
    for item in value.as_array().into_iter().flatten() {
        keys.extend(keys_in(path, item));
    }
    for (name, member) in value.as_object().into_iter().flatten() {
        keys.extend(keys_in(&format!("{path}.{name}"), member));
    }
    keys
}

pub(super) fn changes(scene: &Scene) -> Vec<Change> {
    let sections = [
        of_mappings(),
        of_providers(scene),
        of_clients(),
        of_scopes(scene),
        of_recording(),
        of_keys(scene),
        of_listeners(scene),
        of_the_rest(scene),
    ];
    sections.into_iter().flatten().collect()
}

fn of_mappings() -> Vec<Change> {
    let from_subject = json!({"expression": "claims.sub"});
    let extra = json!([{"key": "example.com/subject", "valueExpression": "claims.sub"}]);
    vec![
        mapping(
            Name::Job,
            "authentication.jwt.claimMappings.username.claim",
            "sub",
        ),
        mapping(
            Name::Job,
            "authentication.jwt.claimMappings.username.prefix",
            "new:",
        ),
        mapping(
            Name::Job,
            "authentication.jwt.claimMappings.username",
            &from_subject,
        ),
        mapping(
            Name::Group,
            "authentication.jwt.claimMappings.groups.claim",
            "roles",
        ),
        mapping(
            Name::Group,
            "authentication.jwt.claimMappings.groups.prefix",
            "new:",
        ),
        mapping(
            Name::Group,
            "authentication.jwt.claimMappings.groups",
            &from_subject,
        ),
        mapping(
            Name::JobUid,
            "authentication.jwt.claimMappings.uid",
            json!({"claim": "oid"}),
        ),
        mapping(
            Name::JobUid,
            "authentication.jwt.claimMappings.uid",
            &from_subject,
        ),
        rule("authentication.jwt.claimMappings.extra", extra),
        rule("authentication.jwt.claimValidationRules.claim", "owner"),
        rule(
            "authentication.jwt.claimValidationRules.requiredValue",
            "other",
        ),
        rule(
            "authentication.jwt.claimValidationRules.1.expression",
            "has(claims.owner)",
        ),
        rule(
            "authentication.jwt.userValidationRules.expression",
            "user.username != 'job'",
        ),
        harmless(
            "authentication.jwt.claimValidationRules.1.message",
            "reworded",
        ),
        harmless("authentication.jwt.userValidationRules.message", "reworded"),
    ]
}

fn of_providers(scene: &Scene) -> Vec<Change> {
    let claims = json!({"iss": ISSUER, "sub": "a", "preferred_username": "a", "groups": ["b"]});
    let example = json!({"claims": claims, "username": "idp:a", "groups": ["b"]});
    let with_second_provider = |username_prefix: &str, group_prefix: &str| {
        let second = json!({
            "issuer": {"url": OTHER_ISSUER, "audiences": [CLIENT]},
            "claimMappings": {
                "username": {"claim": "sub", "prefix": username_prefix},
                "groups": {"claim": "groups", "prefix": group_prefix},
            },
        });
        json!([scene.original["authentication"]["jwt"][0], second])
    };
    vec![
        Change {
            keeps_names: BTreeSet::new(),
            ..closing(&LOGINS, "authentication.jwt.issuer.url", OTHER_ISSUER)
        },
        // No name may begin with the prefix of another provider.
        harmless("authentication.jwt", with_second_provider("idp:ci:", "ci:")),
        expiring(
            &[JobWatch],
            "authentication.jwt",
            with_second_provider("idp:j", "ci:"),
        ),
        rule("authentication.jwt", with_second_provider("ci:", "s")),
        // An attacker with the old CA's key may have supplied the provider's keys.
        rule(
            "authentication.jwt.issuer.certificateAuthority",
            &scene.other.ca_pem,
        ),
        harmless(
            "authentication.jwt.issuer.audiences",
            [CLIENT, "jobs", "spare"],
        ),
        harmless("authentication.jwt.issuer.audienceMatchPolicy", "MatchAny"),
        harmless("authentication.jwt.examples", [example]),
        harmless("authentication.jwt.maxTokenAge", "1m"),
        harmless("authentication.jwt.sharedGroups", true),
    ]
}

fn of_clients() -> Vec<Change> {
    let of_user = [RecordedShell, UnrecordedShell, BearerWatch];
    vec![
        closing(
            &[JobWatch],
            "authentication.jwt.clients.1.clientId",
            "unused",
        ),
        expiring(
            &[JobWatch],
            "authentication.jwt.clients.1.binding",
            "required",
        ),
        expiring(&of_user, "authentication.jwt.clients.flows", ["workload"]),
        harmless("authentication.jwt.clients.flows", ["browser", "device"]),
        harmless(
            "authentication.jwt.clients.parameters",
            json!({"prompt": "login"}),
        ),
        harmless("authentication.jwt.clients.publicClientSecret", "public"),
        harmless("authentication.jwt.clients.redirectPort", 8000),
        harmless("authentication.jwt.clients.scopes", ["openid"]),
    ]
}

fn of_scopes(scene: &Scene) -> Vec<Change> {
    let other_kit = scene.write("other.kit", &Quorum::new(URL, None).kit.file_contents());
    scene.write("index.html", "headlampBaseUrl = __baseUrl__");
    vec![
        closing(&[SudoShell], "sudo.role", "other"),
        closing(&[SudoShell], "sudo.for", ["dba"]),
        // A role that was granted lasts until it expires, as it does across a restart.
        harmless("sudo.approval", json!({"by": ["oncall"], "count": 2})),
        harmless("sudo.login", json!({"acr": "phr", "maxAge": "1m"})),
        harmless("sudo.longest", "1m"),
        harmless("sudo.reason", "INC-.*"),
        closing(&[EmergencyShell], "breakGlass.kit", other_kit),
        harmless("breakGlass.fleet", false),
        harmless("breakGlass.issuer", URL),
        closing(&[BrowserWatch], "web.clientId", "other"),
        harmless("web.clientSecretFile", "marker.key"),
        harmless("web.headlamp", scene.other_file("")),
        harmless("web.identityProvider", ISSUER),
        closing(&[BearerWatch], "gateway.bearerTokens", "off"),
    ]
}

fn of_recording() -> Vec<Change> {
    let mut required_elsewhere = harmless("recording.mode", "required");
    required_elsewhere
        .edits
        .push(("recording.only.namespaces", json!(["unused"])));

    vec![
        required_elsewhere,
        closing(&[RecordedShell], "recording.recipients", [SUCCESSOR]),
        harmless("recording.recipients", [SUCCESSOR, LEAVER]),
        closing(&[RecordedShell], "recording", Value::Null),
        closing(&[RecordedShell], "recording.mode", "required"),
        closing(
            &[UnrecordedShell],
            "recording.only.namespaces",
            ["unrecorded"],
        ),
        closing(&[SudoShell], "recording.only.sudo", true),
        closing(&[EmergencyShell], "recording.only.breakGlass", true),
        harmless("recording.maxSize", "1Mi"),
        harmless("recording.storage", "elsewhere"),
    ]
}

fn of_keys(scene: &Scene) -> Vec<Change> {
    let file = |name| scene.other_file(name);
    let signer = json!({"certificate": file("ca.crt"), "key": file("ca.key")});
    vec![
        closing(&LOGINS, "marker.keys", [file("marker.key")]),
        // The other tokens have only a MAC.
        closing(
            &[BearerWatch, SudoShell, BrowserWatch],
            "signer.file",
            signer,
        ),
        harmless("signer.switchedAt", NOW.to_rfc3339()),
        harmless("keyRotation.interval", "30d"),
    ]
}

/// An open connection keeps the TLS settings of its handshake. Each of its requests is still
/// authenticated, and an API server's connection lasts at most five minutes.
fn of_listeners(scene: &Scene) -> Vec<Change> {
    let file = |name| scene.other_file(name);
    let key_pair = json!({"certificate": file("webhooks.crt"), "key": file("webhooks.key")});
    let proxy = json!({"trustedProxies": ["192.0.2.0/24"], "publicAuthority": file("ca.crt")});
    vec![
        harmless("listen.tls", &key_pair),
        harmless("listen.tls.authority", file("serving-ca.crt")),
        harmless("listen.tls.minVersion", "1.2"),
        harmless("listen.replicas", ["127.0.0.1:1"]),
        harmless("listen.drainingReplicas", ["127.0.0.1:1"]),
        harmless("listen.proxyProtocol.trustedProxies", ["192.0.2.0/24"]),
        harmless("listen.terminatingProxy", proxy),
        harmless("webhooks.tls", &key_pair),
        harmless("webhooks.clients.ca", file("webhook-ca.crt")),
        harmless("webhooks.clients.names", ["other"]),
    ]
}

fn of_the_rest(scene: &Scene) -> Vec<Change> {
    let api_server = json!({"url": "https://api.test", "certificateAuthority": "ca.crt"});
    let notifications = json!({
        "format": "json",
        "urlFile": "url",
        "signingKeyFile": "key",
        "certificateAuthority": scene.other.ca_pem,
    });
    // A kit is only for the issuer that it names.
    let mut new_url = closing(&[EmergencyShell], "cluster.url", "https://new.test");
    new_url.edits.push(("breakGlass", json!([])));

    vec![
        new_url,
        expiring(&LOGINS, "session.maxAge", "5m"),
        harmless(
            "certificate",
            json!({"ttl": "1m", "capAtTokenExpiry": false}),
        ),
        harmless("cluster.apiServer", api_server),
        harmless("cluster.download", "https://download.test"),
        harmless("cluster.name", "renamed"),
        harmless(
            "audit.allowed",
            json!([{"username": "admin", "groups": ["admins"]}]),
        ),
        harmless(
            "audit.expected",
            json!({"usernames": ["idp:.*"], "groups": ["dev"]}),
        ),
        harmless("audit.commandArguments", true),
        harmless("notifications", notifications),
        harmless("apiVersion", "gatepass.dev/v1alpha1"),
        harmless("kind", "IssuerConfiguration"),
    ]
}
