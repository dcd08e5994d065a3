use std::pin::pin;

use data_encoding::BASE64;
use futures_util::FutureExt as _;
use gatepass_api::{CertificateResponse, Token};
use gatepass_client::auth::certificate::credential_id;
use gatepass_client::config::settings::Environment;
use gatepass_client::http::Route;
use gatepass_client::keys::CredentialKey;
use gatepass_client::os::clock::{Clock as _, SystemClock};
use gatepass_client::session::{Commitment, Session};
use gatepass_client::testing::fake_home::{FakeHome, UNREACHABLE_URL};
use gatepass_client::testing::fake_issuer::{
    FakeServer, NO_RESPONSE, OWN_URL, fake_server, problem, time_out_requests,
};
use gatepass_client::testing::fixtures::{
    FixedClock, info, issuer_response, test_credential, test_id_token, test_session,
};
use gatepass_client::testing::revoked::revoked_response;
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use time::Duration;
use time::format_description::well_known::Rfc3339;

use super::*;
use crate::kubernetes::kubeconfig::tests::context;
use crate::kubernetes::target::Resolver;

type Response = (u16, Value);

/// Alice has a session, and a fresh credential with the token `old`.
pub(crate) struct Client {
    pub(crate) home: FakeHome,
    pub(crate) issuer: FakeServer,
    pub(crate) cluster: FakeServer,
    /// The kubeconfig's cluster entry.
    entry: Value,
}

impl Client {
    /// The cluster responds with these statuses, and the issuer renews with the token `new`.
    pub(crate) fn new(statuses: &[u16]) -> Self {
        Self::with_issuer(statuses, |renewal, _| vec![renewal; 3])
    }

    /// `script` makes the issuer's responses from a successful renewal and a discovery document.
    pub(crate) fn with_issuer(
        statuses: &[u16],
        script: impl FnOnce(Response, Response) -> Vec<Response>,
    ) -> Self {
        let now = SystemClock.now();
        let key = CredentialKey::generate().unwrap();
        let cluster = fake_server(statuses.iter().map(|status| (*status, json!({}))).collect());

        let mut discovery = json!(info());
        discovery["url"] = OWN_URL.into();
        discovery["serverTime"] = now.format(&Rfc3339).unwrap().into();
        discovery["apiServer"] = json!({"url": cluster.url, "certificateAuthority": cluster.ca});
        let issuer = fake_server(script((201, json!(issued(&key, "new"))), (200, discovery)));

        let home = FakeHome::new(&issuer.url, true);
        let ctx = home.trusted(|trusted| trusted.certificate_authority = Some(issuer.ca.clone()));
        let session = test_session("alice", now - Duration::minutes(2), "t");
        let mut credential = test_credential(issued(&key, "old"), now);
        credential.key = key.pem();
        ctx.save_session(&session, "session");
        ctx.save_credential(&credential.with_origin(Origin::Login(&session.fingerprint()), None));

        let entry = json!({
            "server": cluster.url,
            "certificate-authority-data": BASE64.encode(cluster.ca.as_bytes()),
        });
        Self {
            home,
            issuer,
            cluster,
            entry,
        }
    }

    /// For a client-go process that sends both the certificate and the token.
    pub(crate) fn invocation(&self) -> Invocation {
        let exec = json!({"args": ["get-credential", "--issuer", self.issuer.url]});
        let resolver = Resolver {
            env: &Environment::default(),
            file: &self.home.settings.file,
            paths: &self.home.paths,
        };
        let target = resolver.resolve_context(&context(&json!({}), &exec));
        let mut invocation = Invocation::from(target.unwrap());
        invocation.info.cluster = serde_json::from_value(self.entry.clone()).unwrap();
        invocation
    }

    /// Returns the token that the caller receives.
    fn call(&self, ctx: &AuthContext<'_>, caller: &str) -> Result<String, Error> {
        let cached = ctx.credential().unwrap();
        let received = replace_if_rejected(&self.invocation(), ctx, Some(caller.into()), cached)?;
        Ok(received.token.unwrap())
    }

    fn call_twice(&self) -> Result<String, Error> {
        self.call(&self.home.context(), "kubectl")?;
        self.call(&self.home.context(), "kubectl")
    }

    /// The numbers of new requests to the cluster and to the issuer.
    pub(crate) fn requests(&self) -> [usize; 2] {
        [&self.cluster, &self.issuer].map(|server| server.requests.try_iter().count())
    }

    fn cached(&self) -> ExecCredential {
        self.invocation()
            .select(self.home.context().credential().unwrap())
            .unwrap()
    }

    fn renew(&self, rejected: &ExecCredential) -> Option<String> {
        let renewed = block_on(renew_rejected(
            &self.invocation(),
            &self.home.context(),
            rejected,
        ));
        renewed.unwrap().unwrap()?.token
    }

    fn assert_not_renewed(&self, reason: &str) {
        assert_eq!(self.call_twice().unwrap(), "old");
        assert_eq!(self.requests(), [1, 0]);
        let output = self.home.ui.output();
        assert!(output.contains(reason), "{output}");
    }
}

fn issued(key: &CredentialKey, token: &str) -> CertificateResponse {
    let key = KeyPair::from_pem(&key.pem()).unwrap();
    let certificate = CertificateParams::default().self_signed(&key).unwrap();
    CertificateResponse {
        certificate: certificate.pem(),
        credential_id: credential_id(certificate.der()),
        pass: Some(token.into()),
        session: "session".into(),
        server_time: SystemClock.now().format(&Rfc3339).unwrap(),
        ..issuer_response("alice")
    }
}

#[test]
fn renews_silently_after_401() {
    let client = Client::new(&[401]);
    assert_eq!(client.call_twice().unwrap(), "new");
    assert_eq!(client.cached().token.unwrap(), "new");
    assert_eq!(client.home.ui.output(), "");

    let probe = client.cluster.next();
    assert_eq!(probe.path, "/api");
    assert_eq!(probe.authorization.unwrap(), "Bearer old");
}

#[test]
fn keeps_credential_silently_after_any_other_status() {
    for status in [200, 302, 403, 407, 429, 503] {
        let client = Client::new(&[status, 401]);
        assert_eq!(client.call_twice().unwrap(), "old", "{status}");
        assert_eq!(client.requests(), [1, 0], "{status}");
        assert_eq!(client.home.ui.output(), "");
    }
}

#[test]
fn probe_uses_route_and_ca_of_kubeconfig() {
    let other_ca = BASE64.encode(fake_server(Vec::new()).ca.as_bytes());
    for (key, value) in [
        ("server", UNREACHABLE_URL),
        ("proxy-url", UNREACHABLE_URL),
        ("tls-server-name", "localhost"),
        ("certificate-authority-data", other_ca.as_str()),
    ] {
        let mut client = Client::new(&[401]);
        client.entry[key] = value.into();
        assert_eq!(client.call_twice().unwrap(), "old", "{key}");
        assert_eq!(client.requests(), [0, 0], "{key}");
        assert_eq!(client.home.ui.output(), "");
    }
}

#[test]
fn probe_does_not_bypass_a_closed_tunnel() {
    let mut client = Client::with_issuer(&[401], |renewal, discovery| vec![discovery, renewal]);
    client.entry = json!({});
    let tunnel = Route {
        server: UNREACHABLE_URL.parse().unwrap(),
        proxy: None,
    };
    let mut ctx = client.home.context();
    ctx.route = Some(&tunnel);

    client.call(&ctx, "kubectl").unwrap();

    assert_eq!(client.call(&ctx, "kubectl").unwrap(), "old");
    assert_eq!(client.requests(), [0, 0]);
}

#[test]
fn probes_published_server_if_kubectl_names_none_to_verify() {
    for entry in [
        json!({}),
        json!({"server": UNREACHABLE_URL, "insecure-skip-tls-verify": true}),
    ] {
        let mut client = Client::with_issuer(&[401], |renewal, discovery| vec![discovery, renewal]);
        client.entry = entry;
        assert_eq!(client.call_twice().unwrap(), "new");
        assert_eq!(client.requests(), [1, 2]);
    }
}

#[tokio::test]
async fn probe_gives_up_on_silent_server() {
    let client = Client::new(&[NO_RESPONSE.0]);
    let (ctx, invocation, cached) = (client.home.context(), client.invocation(), client.cached());
    let deadline = async {
        time_out_requests(std::slice::from_ref(&client.cluster), probe::TIMEOUT).await;
        tokio::time::sleep(probe::TIMEOUT).await;
    };
    tokio::select! {
        biased;
        is_rejected = probe::is_rejected(&ctx, &invocation.info, &cached) => assert!(!is_rejected),
        () = deadline => panic!("the probe outlasts its timeout"),
    }

    let may_probe_after = |seconds| {
        let clock = &FixedClock(SystemClock.now() + Duration::seconds(seconds));
        AuthContext { clock, ..ctx }.attempts().claim_probe()
    };
    assert!(!may_probe_after(20));
    assert!(may_probe_after(61));
}

#[tokio::test]
async fn probe_outlasts_a_silent_name_server() {
    let client = Client::new(&[NO_RESPONSE.0]);
    let (ctx, invocation, cached) = (client.home.context(), client.invocation(), client.cached());
    let lookup_time = std::time::Duration::from_millis(5100);

    let mut probe = pin!(probe::is_rejected(&ctx, &invocation.info, &cached));
    tokio::select! {
        _ = &mut probe => panic!("the probe has ended early"),
        () = time_out_requests(std::slice::from_ref(&client.cluster), lookup_time) => {}
    }

    assert!(probe.now_or_never().is_none());
}

#[test]
fn separate_commands_do_not_probe() {
    let client = Client::new(&[401]);
    let (ctx, invocation) = (client.home.context(), client.invocation());
    let callers = (0..300).map(|number| Some(format!("kubectl {number}")));
    for caller in callers.chain([None, None]) {
        replace_if_rejected(&invocation, &ctx, caller, ctx.credential().unwrap()).unwrap();
    }
    assert_eq!(client.requests(), [0, 0]);
}

#[test]
fn other_clients_do_not_probe() {
    let client = Client::new(&[401]);
    let (ctx, mut invocation) = (client.home.context(), client.invocation());
    invocation.info.is_client_go = false;
    for _ in 0..2 {
        replace_if_rejected(
            &invocation,
            &ctx,
            Some("python".into()),
            ctx.credential().unwrap(),
        )
        .unwrap();
    }
    assert_eq!(client.requests(), [0, 0]);
}

#[test]
fn remembers_deliveries_to_concurrent_commands() {
    let home = FakeHome::new(UNREACHABLE_URL, true);
    let deliver =
        || ["a", "b", "c", "d", "e", "f", "g", "h"].map(|name| is_repeated(&home.context(), name));
    assert_eq!(deliver(), [false; 8]);
    assert_eq!(deliver(), [true; 8]);
}

#[test]
fn limits_probes_and_renewals() {
    let statuses = [200, 401, 401, 401, 401, 401];
    let client = Client::with_issuer(&statuses, |_, _| vec![problem(429, "rate_limited", ""); 4]);
    let start = SystemClock.now();
    let requests_at = |seconds| {
        let clock = &FixedClock(start + Duration::seconds(seconds));
        let ctx = AuthContext {
            clock,
            ..client.home.context()
        };
        for _ in 0..3 {
            client.call(&ctx, &format!("kubectl {seconds}")).unwrap();
        }
        client.requests()
    };
    assert_eq!(requests_at(0), [1, 0]);
    assert_eq!(requests_at(9), [0, 0]);
    assert_eq!(
        requests_at(10),
        [1, 1],
        "a needless probe does not delay the renewal"
    );
    assert_eq!(requests_at(60), [1, 0]);
    assert_eq!(requests_at(70), [1, 1]);
    assert_eq!(requests_at(0), [1, 1], "the clock was set back");
}

#[test]
fn does_not_probe_if_limit_cannot_be_recorded() {
    let client = Client::new(&[401]);
    std::fs::create_dir(client.home.paths.state_dir().join("attempts.json")).unwrap();
    client.call_twice().unwrap();
    assert_eq!(client.requests(), [0, 0]);
}

#[test]
fn keeps_credential_if_renewal_fails() {
    let client = Client::with_issuer(&[401], |_, _| vec![problem(429, "rate_limited", "")]);
    assert_eq!(client.call_twice().unwrap(), "old");
    assert!(client.home.ui.output().contains("could not be renewed"));
}

/// A client whose session needs a refresh, to which the identity provider gives this response. The
/// cluster responds with `statuses`.
fn client_with_provider(statuses: &[u16], response: Response) -> Client {
    let client = Client::with_issuer(statuses, |_, discovery| vec![discovery; 2]);
    let provider = fake_server(vec![response]);
    let ctx = client.home.trusted(|trusted| {
        trusted.certificate_authority = Some(client.issuer.ca.clone());
        trusted.identity_provider.certificate_authority = Some(provider.ca.clone());
    });

    let mut session = test_session("alice", SystemClock.now() - Duration::HOUR, "t");
    session.refresh_token = Some(Token::new("refresh".into()));
    session.token_endpoint = provider.url;
    ctx.save_session(&session, "session");
    client
}

#[test]
fn deletes_rejected_credential_if_provider_has_ended_session() {
    let client = client_with_provider(&[401, 401], (400, json!({"error": "invalid_grant"})));

    let error = client.call_twice().unwrap_err();

    assert!(matches!(error, Error::LoginRequired { .. }), "{error}");
    assert!(error.to_string().contains("invalid_grant"), "{error}");
    assert!(client.home.context().credential().is_none());
}

#[test]
fn keeps_credential_that_only_another_server_rejects() {
    let client = client_with_provider(&[401, 200], (400, json!({"error": "invalid_grant"})));

    assert_eq!(client.call_twice().unwrap(), "old");

    assert_eq!(client.cached().token.unwrap(), "old");
    assert!(client.home.ui.output().contains("invalid_grant"));
}

#[test]
fn keeps_rejected_credential_during_outage_of_provider() {
    let client = client_with_provider(&[401], (503, json!({})));

    assert_eq!(client.call_twice().unwrap(), "old");

    assert_eq!(client.cached().token.unwrap(), "old");
    assert!(client.home.ui.output().contains("could not be renewed"));
}

#[test]
fn concurrent_rejections_share_one_renewal() {
    let client = Client::new(&[]);
    let rejected = client.cached();
    assert_eq!(client.renew(&rejected).unwrap(), "new");
    assert_eq!(client.renew(&rejected).unwrap(), "new");
    assert_eq!(client.requests(), [0, 1]);
}

#[test]
fn never_signs_with_hardware_key() {
    let mut client = Client::new(&[401]);
    let now = SystemClock.now();
    let key_in_agent = CredentialKey::generate().unwrap().public_point().to_vec();
    let commitment = Commitment::with_key(key_in_agent.into(), now).unwrap();
    let session = Session::from_id_token(&commitment, test_id_token("alice", now, "t"));
    client.home.settings.file.session_key = session.key().unwrap().agent_fingerprint();
    client
        .home
        .context()
        .pinned()
        .unwrap()
        .save_session(&session, "session");

    client.assert_not_renewed("kubectl gatepass login");
    assert!(
        client
            .home
            .context()
            .pinned()
            .unwrap()
            .pins
            .logins
            .is_empty()
    );
}

/// A locked keyring can keep the session and the credential after a logout.
#[test]
fn does_not_use_logged_out_session() {
    let client = Client::new(&[401]);
    let ctx = client.home.context().pinned().unwrap();
    ctx.session_attempts().record_session_ended();
    client.assert_not_renewed("logged out");
}

#[test]
fn does_not_use_session_if_kubeconfig_names_another_ca() {
    let mut client = Client::new(&[401]);
    client.home.settings.issuer_ca = Some("other".into());
    client.assert_not_renewed("a different CA");
}

#[test]
fn does_not_replace_credential_of_job_or_ssh_client() {
    for origin in [Origin::Job, Origin::SshClient("laptop")] {
        let client = Client::new(&[401]);
        let ctx = client.home.context();
        let (rejected, cached) = (
            client.cached(),
            ctx.credential().unwrap().with_origin(origin, None),
        );
        ctx.save_credential(&cached);

        for _ in 0..2 {
            replace_if_rejected(
                &client.invocation(),
                &ctx,
                Some("kubectl".into()),
                cached.clone(),
            )
            .unwrap();
        }
        assert_eq!(client.renew(&rejected), None);
        assert_eq!(client.requests(), [0, 0]);
    }
}

#[test]
fn deletes_revoked_credential_without_starting_login() {
    let client = Client::with_issuer(&[401], |_, _| vec![revoked_response(Some(-60))]);
    assert!(matches!(
        client.call_twice(),
        Err(Error::LoginRequired { .. })
    ));

    let ctx = client.home.context().pinned().unwrap();
    assert!(ctx.credential().is_none() && ctx.session().unwrap().is_some());
    assert_eq!(client.home.ui.output(), "");
}

#[test]
fn probe_trusts_no_proxy_that_kubectl_would_refuse() {
    let mut client = Client::new(&[401]);
    let other_ca = BASE64.encode(fake_server(Vec::new()).ca.as_bytes());
    client.entry["certificate-authority-data"] = other_ca.into();
    client.home.settings.proxy_ca = Some(client.cluster.ca.clone());

    assert_eq!(client.call_twice().unwrap(), "old");
    assert_eq!(client.requests(), [0, 0]);
}
