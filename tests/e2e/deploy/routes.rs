//! The chart's Ingress and routes: invalid values, the rendered objects, and routing through a real
//! Traefik.

use std::path::Path;

use harness::client::machine::Machine;
use harness::issuer::setup_command;
use harness::kubernetes::helm::Release;
use harness::kubernetes::node::ISSUER_IMAGE;
use harness::net::addresses::{host_address, node_address};
use harness::net::line::Line;
use harness::net::pki::TestCa;
use harness::system::markdown::code_blocks;
use harness::system::paths::{crds, root, traefik};
use harness::system::process::{ManagedProcess, StopSignal, until, write_atomically};
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

use super::helm::prepare;
use super::values::{Rendered, expect_rejected};

static DIRS: TestDirs = TestDirs::new("routes");

const POD_NETWORK: &str = "10.244.0.0/24";

/// Adds the values that a terminating proxy needs.
fn with_terminating_proxy(mut values: Value) -> Value {
    values["gateway"] = json!({"bearerTokens": "always"});
    values["terminatingProxy"]["trustedProxies"] = json!([POD_NETWORK]);
    values
}

fn ingress(class: &str, passthrough: bool) -> Value {
    json!({"enabled": true, "className": class, "passthrough": passthrough})
}

fn gateway_route() -> Value {
    json!({"enabled": true, "parentRefs": [{"name": "public"}]})
}

fn proxy_protocol_annotation() -> Value {
    json!({"service.beta.kubernetes.io/aws-load-balancer-proxy-protocol": "*"})
}

#[test]
#[ignore = "chart: needs Helm"]
fn rejects_incomplete_terminating_proxy() {
    let (route, proxies) = (gateway_route(), json!({"trustedProxies": [POD_NETWORK]}));
    let ca = TestCa::new("CA");

    for (values, expected) in [
        (
            json!({"httpRoute": route}),
            "terminatingProxy.trustedProxies",
        ),
        (
            json!({"ingress": ingress("nginx", false)}),
            "terminatingProxy.trustedProxies",
        ),
        (
            json!({"terminatingProxy": {"publicCA": ca.pem()}}),
            "terminatingProxy.trustedProxies",
        ),
        (
            json!({"terminatingProxy": proxies}),
            "gateway.bearerTokens=always",
        ),
        (
            json!({"config": {"listen": {"terminatingProxy": proxies}}}),
            "gateway.bearerTokens=always",
        ),
    ] {
        expect_rejected(&values, expected);
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn rejects_routes_unfit_for_break_glass() {
    let (route, kit) = (gateway_route(), json!([{"kit": "BEGIN GATEPASS KIT"}]));
    let break_glass_service = |annotations: &Value| {
        json!({
            "breakGlassService": {
                "enabled": true,
                "loadBalancerSourceRanges": ["192.0.2.0/24"],
                "annotations": annotations,
            },
        })
    };

    for (values, expected) in [
        (
            with_terminating_proxy(json!({"httpRoute": route, "breakGlass": kit})),
            "breakGlass",
        ),
        (
            with_terminating_proxy(json!({"service": {"type": "ClusterIP"}, "breakGlass": kit})),
            "breakGlass",
        ),
        (
            with_terminating_proxy(json!({"service": {"type": "LoadBalancer"}, "breakGlass": kit})),
            "externalTrafficPolicy=Local",
        ),
        (
            json!({"breakGlassService": {"enabled": true}}),
            "breakGlassService.loadBalancerSourceRanges",
        ),
        (
            break_glass_service(
                &json!({"service.beta.kubernetes.io/aws-load-balancer-nlb-target-type": "ip"}),
            ),
            "preserve_client_ip",
        ),
        (
            break_glass_service(&proxy_protocol_annotation()),
            "breakGlassService.annotations",
        ),
    ] {
        expect_rejected(&values, expected);
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn rejects_wrong_tls_values_behind_terminating_proxy() {
    let ca = TestCa::new("CA");

    for (values, expected) in [
        (
            with_terminating_proxy(json!({"terminatingProxy": {"backendName": "other"}})),
            "backendName",
        ),
        (
            with_terminating_proxy(json!({"terminatingProxy": {"publicCA": "ca.crt"}})),
            "paste the certificate itself",
        ),
        (
            with_terminating_proxy(
                json!({"terminatingProxy": {"publicCA": ca.pem() + &ca.server().key}}),
            ),
            "private key",
        ),
        (
            with_terminating_proxy(json!({"tls": {"ca": ca.pem()}})),
            "tls.ca",
        ),
    ] {
        expect_rejected(&values, expected);
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn rejects_ingress_that_cannot_work() {
    let with_secret = |class, passthrough| {
        let mut ingress = ingress(class, passthrough);
        ingress["tlsSecret"] = "tls".into();
        json!({"ingress": ingress})
    };

    for (values, expected) in [
        (
            with_terminating_proxy(json!({"ingress": ingress("internal", false)})),
            "ingress.controller",
        ),
        (
            with_terminating_proxy(json!({"ingress": {"enabled": true, "controller": "other"}})),
            "annotations",
        ),
        (
            with_terminating_proxy(with_secret("alb", false)),
            "certificate-arn",
        ),
        (with_secret("nginx", true), "tls.secret"),
        (json!({"ingress": ingress("alb", true)}), "NLB"),
    ] {
        expect_rejected(&values, expected);
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn rejects_routes_that_cannot_work() {
    let route = gateway_route();

    for (values, expected) in [
        (
            with_terminating_proxy(json!({"httpRoute": route, "tlsRoute": route})),
            "enable only one",
        ),
        (
            json!({"tlsRoute": route, "service": {"nodePort": 30443}}),
            "service.nodePort",
        ),
        (
            json!({"service": {"type": "ClusterIP", "externalTrafficPolicy": "Local"}}),
            "service.externalTrafficPolicy",
        ),
        (
            json!({"tlsRoute": {"enabled": true}}),
            "tlsRoute.parentRefs",
        ),
        (
            json!({"tlsRoute": route, "url": "https://192.0.2.1"}),
            "DNS name",
        ),
        (
            json!({"openshiftRoute": {"enabled": true}, "url": "https://[2001:db8::1]"}),
            "DNS name",
        ),
    ] {
        expect_rejected(&values, expected);
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn rejects_proxy_protocol_without_valid_trusted_proxies() {
    let attributes = "service.beta.kubernetes.io/aws-load-balancer-target-group-attributes";
    let auto_mode = json!({
        "loadBalancerClass": "eks.amazonaws.com/nlb",
        "annotations": {attributes: "proxy_protocol_v2.enabled=true"},
    });

    for (values, expected) in [
        (
            json!({"service": auto_mode}),
            "proxyProtocol.trustedProxies",
        ),
        (
            json!({"proxyProtocol": {"trustedProxies": ["::/0"]}}),
            "::/0",
        ),
        (
            json!({"proxyProtocol": {"trustedProxies": ["traefik"]}}),
            "/proxyProtocol/trustedProxies",
        ),
        (
            json!({"service": {"annotations": proxy_protocol_annotation()}}),
            "proxyProtocol.trustedProxies",
        ),
    ] {
        expect_rejected(&values, expected);
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn ignores_aws_attributes_that_no_load_balancer_reads() {
    let attributes = "service.beta.kubernetes.io/aws-load-balancer-target-group-attributes";
    let annotations = json!({attributes: "proxy_protocol_v2.enabled=true"});
    let service = |class| json!({"loadBalancerClass": class, "annotations": annotations});
    let mut disabled = service("eks.amazonaws.com/nlb");
    disabled["enabled"] = Value::Null;

    for values in [
        json!({"service": service("metallb.io/metallb")}),
        json!({"breakGlassService": disabled}),
    ] {
        let config = Rendered::new(&values).config();
        assert_eq!(config["listen"]["proxyProtocol"], Value::Null, "{values}");
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn passthrough_with_terminating_proxy_needs_proxy_protocol() {
    let with_proxy_protocol = |mut values: Value| {
        values["proxyProtocol"] = json!({"trustedProxies": [POD_NETWORK]});
        with_terminating_proxy(values)
    };
    for class in ["traefik", "haproxy"] {
        let values = json!({"ingress": ingress(class, true)});
        expect_rejected(&with_terminating_proxy(values.clone()), "X-Forwarded-For");
        let listen = &Rendered::new(&with_proxy_protocol(values)).config()["listen"];
        assert!(listen["terminatingProxy"].is_object(), "{class}");
    }
    for route_without_header in [
        json!({"tlsRoute": gateway_route()}),
        json!({"openshiftRoute": {"enabled": true}}),
        json!({"ingress": ingress("nginx", true)}),
        json!({"ingress": ingress("traefik", true), "tlsRoute": gateway_route()}),
    ] {
        expect_rejected(
            &with_proxy_protocol(route_without_header),
            "X-Forwarded-For",
        );
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn traefik_passthrough_keeps_ingress_class() {
    let annotations = |class| {
        let mut values = json!({"ingress": ingress(class, true)});
        values["ingress"]["controller"] = "traefik".into();
        Rendered::new(&values).get("IngressRouteTCP")["metadata"]["annotations"].clone()
    };
    assert_eq!(
        annotations("internal"),
        json!({"kubernetes.io/ingress.class": "internal"})
    );
    assert_eq!(annotations(""), Value::Null);
}

#[test]
#[ignore = "chart: needs Helm"]
fn ingress_annotations_match_controller() {
    let annotations =
        |values: &Value| Rendered::new(values).get("Ingress")["metadata"]["annotations"].clone();
    for (class, prefix, expected) in [
        (
            "nginx",
            "nginx.ingress.kubernetes.io",
            json!({
                "backend-protocol": "HTTPS",
                "proxy-ssl-secret": "chart/gatepass-backend-ca",
                "proxy-ssl-verify": "on",
                "proxy-ssl-name": "gatepass.example.com",
                "proxy-ssl-protocols": "TLSv1.3",
                "proxy-read-timeout": "86400",
                "proxy-body-size": "0",
                "proxy-buffering": "off",
                "ssl-passthrough": null,
            }),
        ),
        (
            "haproxy",
            "haproxy.org",
            json!({
                "server-ssl": "true",
                "server-ca": "chart/gatepass-backend-ca",
                "timeout-server": "24h",
                "ssl-passthrough": null,
            }),
        ),
        (
            "alb",
            "alb.ingress.kubernetes.io",
            json!({
                "backend-protocol": "HTTPS",
                "target-type": "ip",
                "load-balancer-attributes": "idle_timeout.timeout_seconds=4000",
            }),
        ),
    ] {
        let actual = annotations(&with_terminating_proxy(
            json!({"ingress": ingress(class, false)}),
        ));
        for (key, value) in expected.as_object().expect("a map") {
            assert_eq!(&actual[format!("{prefix}/{key}")], value, "{class}: {key}");
        }
    }

    let mut values = json!({
        "ingress": ingress("haproxy", true),
        "proxyProtocol": {"trustedProxies": [POD_NETWORK]},
    });
    values["ingress"]["annotations"] =
        json!({"haproxy.org/timeout-server": null, "team": "platform"});
    let expected = json!({
        "haproxy.org/ssl-passthrough": "true",
        "haproxy.org/send-proxy-protocol": "proxy-v2",
        "team": "platform",
    });
    assert_eq!(annotations(&values), expected);

    let alb = Rendered::new(&with_terminating_proxy(
        json!({"ingress": ingress("alb", false)}),
    ));
    assert_eq!(
        alb.pod()["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"],
        180
    );
    assert_eq!(alb.config()["listen"]["tls"]["minVersion"], "1.2");
    assert_eq!(alb.get("Service")["spec"]["type"], "ClusterIP");
}

#[test]
#[ignore = "chart: needs Helm"]
fn only_terminating_routes_allow_tls_1_2() {
    let min_version =
        |values: Value| Rendered::new(&values).config()["listen"]["tls"]["minVersion"].take();
    assert_eq!(
        min_version(with_terminating_proxy(
            json!({"httpRoute": gateway_route()})
        )),
        "1.2"
    );
    assert_eq!(
        min_version(json!({"tlsRoute": gateway_route()})),
        Value::Null
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn break_glass_service_changes_nothing_else() {
    let mut values = with_terminating_proxy(json!({"ingress": ingress("alb", false)}));
    let alb_alone = Rendered::new(&values);
    let example = code_blocks("docs/exposing-the-gateway.md", "yaml")
        .into_iter()
        .find(|block| block.contains("breakGlassService:"));
    let example: Value = serde_saphyr::from_str(&example.expect("an example")).expect("YAML");
    let settings = &example["breakGlassService"];
    values["breakGlassService"] = settings.clone();
    let mut added = Rendered::new(&values).0;
    added.retain(|object| !alb_alone.0.contains(object));
    let [service] = &added[..] else {
        panic!("{added:?}")
    };
    assert_eq!(service["metadata"]["name"], "gatepass-break-glass");
    assert_eq!(service["metadata"]["annotations"], settings["annotations"]);
    let expected = json!({
        "type": "LoadBalancer",
        "externalTrafficPolicy": "Local",
        "selector": alb_alone.get("Service")["spec"]["selector"],
        "loadBalancerClass": settings["loadBalancerClass"],
        "loadBalancerSourceRanges": settings["loadBalancerSourceRanges"],
        "ports": [{"name": "https", "port": 443, "targetPort": "https"}],
    });
    assert_eq!(service["spec"], expected);
}

#[test]
#[ignore = "chart: needs Helm"]
fn narrowed_policy_admits_break_glass_clients() {
    let rendered = Rendered::new(&json!({
        "httpRoute": gateway_route(),
        "gateway": {"bearerTokens": "always"},
        "breakGlass": [{"kit": "BEGIN GATEPASS KIT"}],
        "terminatingProxy": {"trustedProxies": [POD_NETWORK, "10.0.0.1", "fd00::1"]},
        "networkPolicy": {"ingress": [{"from": [{"podSelector": {
            "matchLabels": {"app": "proxy"},
        }}]}]},
        "breakGlassService": {
            "enabled": true,
            "loadBalancerSourceRanges": ["192.0.2.0/24", "0.0.0.0/0", "::/0"],
        },
    }));
    let expected = json!([
        {"ipBlock": {"cidr": "192.0.2.0/24"}},
        {"ipBlock": {"cidr": "0.0.0.0/0", "except": [POD_NETWORK, "10.0.0.1/32"]}},
        {"ipBlock": {"cidr": "::/0", "except": ["fd00::1/128"]}},
    ]);
    assert_eq!(
        rendered.get("NetworkPolicy")["spec"]["ingress"][1]["from"],
        expected
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn certificate_lists_an_ip_address_as_such() {
    for (url, address) in [
        ("https://192.0.2.1", "192.0.2.1"),
        ("https://[fd00::1]:8443", "fd00::1"),
    ] {
        let rendered = Rendered::new(&json!({"url": url, "tls": {"issuerRef": {"name": "ca"}}}));

        let spec = &rendered.get("Certificate")["spec"];
        assert_eq!(spec["ipAddresses"], json!([address]));
        assert!(spec["dnsNames"].is_null(), "{spec}");
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn certificate_for_a_terminating_proxy_also_lists_an_ip_address_as_a_name() {
    let values = json!({"url": "https://192.0.2.1", "tls": {"issuerRef": {"name": "ca"}}});

    let rendered = Rendered::new(&with_terminating_proxy(values));

    let spec = &rendered.get("Certificate")["spec"];
    assert_eq!(spec["ipAddresses"], json!(["192.0.2.1"]));
    assert_eq!(spec["dnsNames"], json!(["192.0.2.1"]));
}

#[test]
#[ignore = "chart: needs Helm"]
fn public_and_backend_cas_are_separate() {
    let (public, backend) = (TestCa::new("public").pem(), TestCa::new("backend").pem());
    let mut values = with_terminating_proxy(json!({
        "httpRoute": gateway_route(), "tls": {"issuerRef": {"name": "internal"}, "ca": backend},
        "terminatingProxy": {"publicCA": public, "backendName": "gatepass.chart.svc"},
    }));
    let rendered = Rendered::new(&values);
    let file_contents = |name: &Value| {
        rendered
            .0
            .iter()
            .find_map(|object| object["data"][name.as_str()?].as_str())
    };
    let listen = &rendered.config()["listen"];
    assert_eq!(
        file_contents(&listen["terminatingProxy"]["publicAuthority"]),
        Some(&*public)
    );
    assert_eq!(file_contents(&listen["tls"]["authority"]), Some(&*backend));
    assert_eq!(
        rendered.get("Certificate")["spec"]["dnsNames"],
        json!(["gatepass.chart.svc"])
    );

    values["tls"]["ca"] = "".into();
    let expected = json!({"hostname": "gatepass.chart.svc", "wellKnownCACertificates": "System"});
    assert_eq!(
        Rendered::new(&values).get("BackendTLSPolicy")["spec"]["validation"],
        expected
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn routes_use_served_api_version() {
    let flags = ["--api-versions=gateway.networking.k8s.io/v1alpha2/TLSRoute"];
    let values = json!({"tlsRoute": gateway_route(), "openshiftRoute": {"enabled": true}});
    let rendered =
        Rendered::try_new(&root().join("deploy/chart"), &values, &flags).expect("valid values");
    assert_eq!(
        rendered.get("TLSRoute")["apiVersion"],
        "gateway.networking.k8s.io/v1alpha2"
    );
    let route = &rendered.get("Route")["spec"];
    assert_eq!(
        (&route["host"], &route["tls"]["termination"]),
        (&json!("gatepass.example.com"), &json!("passthrough"))
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn chart_accepts_documented_examples() {
    let mut examples = code_blocks("docs/eks.md", "yaml");
    examples.extend(code_blocks("docs/exposing-the-gateway.md", "yaml"));
    examples.extend(code_blocks("docs/reference/proxies.md", "yaml"));
    examples.retain(|block| block.starts_with("# values.yaml"));
    let routes = [
        "TLSRoute",
        "IngressRouteTCP",
        "Ingress",
        "HTTPRoute",
        "Ingress",
    ];
    let kinds = [&["Service"][..], &routes, &["Service"]].concat();
    assert_eq!(examples.len(), kinds.len());
    for (example, kind) in examples.iter().zip(kinds) {
        let rendered = Rendered::new(&serde_saphyr::from_str(example).expect("YAML"));
        assert!(rendered.get(kind).is_object(), "no {kind} for {example}");
    }
}

/// Traefik's port on the node.
const TRAEFIK_PORT: u16 = 9443;

/// Starts Traefik in the node's network, where it can reach pods, with these Traefik providers
/// enabled.
fn start_traefik(release: &Release<'_>, dir: &Path, providers: &[&str]) -> ManagedProcess {
    let mut command = release.node.command_in_network(&traefik());
    command.env("KUBECONFIG", release.node.admin_kubeconfig());
    command.arg(format!(
        "--entryPoints.websecure.address={}:{TRAEFIK_PORT}",
        node_address()
    ));
    command.args([
        "--global.checkNewVersion=false",
        "--providers.providersThrottleDuration=100ms",
    ]);
    command.args(
        providers
            .iter()
            .map(|name| format!("--providers.{name}.namespaces=routes")),
    );
    ManagedProcess::spawn(
        "Traefik",
        &command,
        &dir.join("traefik.log"),
        None,
        StopSignal::Kill,
    )
}

/// Installs or upgrades the release, and applies a Gateway API `Gateway` with this listener.
fn expose(release: &Release<'_>, dir: &Path, values: &Value, mut listener: Value) {
    (listener["name"], listener["port"]) = ("secure".into(), TRAEFIK_PORT.into());
    release.node.apply(&json!({
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": "Gateway",
        "metadata": {"name": "public", "namespace": "routes"},
        "spec": {"gatewayClassName": "traefik", "listeners": [listener]},
    }));
    let file = dir.join("values.yaml");
    write_atomically(&file, &values.to_string());
    let (file, idp) = (file.display(), &release.idp.issuer);
    release.shell(&format!(
        "helm upgrade --install gatepass deploy/chart --namespace routes --wait --values {file} \
         --set \
         image={ISSUER_IMAGE},replicas=1,idp.issuer={idp},idp.clientId=gatepass,\
         idp.parameters.prompt=consent"
    ));
    release.wait_for_pods(1);
}

/// Logs a new user in through Traefik, and checks the client address in their audit record.
fn expect_access(release: &Release<'_>, name: &'static str, address: &str) {
    let check_output = release.kubectl(
        "exec deploy/gatepass -- /gatepass-issuer check --config /etc/gatepass/issuer.yaml",
    );
    let setup: Vec<_> = setup_command(&check_output)
        .split(' ')
        .skip(1)
        .chain(["--yes"])
        .collect();
    release.idp.set_user(name, &json!({"groups": []}));
    let user = Machine::new(&DIRS.dir(name), name, release.idp);
    until("Traefik routes to the issuer (see traefik.log)", || {
        user.kubectl(&setup).ok
    });
    assert_eq!(user.whoami()["username"], name);
    until("an audit record has the client's address", || {
        let log = release.kubectl("logs deploy/gatepass");
        log.lines()
            .any(|record| record.contains(name) && record.contains(address))
    });
}

#[test]
#[ignore = "node: needs a node, Helm, Traefik and the Gateway API CRDs"]
fn traefik_serves_each_kind_of_route() {
    let (release, dir) = (prepare("routes", 30_472), DIRS.dir("traefik"));
    release.shell(&format!(
        "kubectl apply --server-side -f {0}/ && kubectl wait --for=condition=Established \
         --timeout=180s -f {0}/",
        crds().display()
    ));
    let ca = TestCa::new("Example Corporation");
    let certificate = ca.server();
    for object in [
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "public", "namespace": "routes"},
            "type": "kubernetes.io/tls",
            "stringData": {"tls.crt": certificate.certificate, "tls.key": certificate.key},
        }),
        json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "IngressClass",
            "metadata": {"name": "traefik"},
            "spec": {"controller": "traefik.io/ingress-controller"},
        }),
        json!({
            "apiVersion": "gateway.networking.k8s.io/v1",
            "kind": "GatewayClass",
            "metadata": {"name": "traefik"},
            "spec": {"controllerName": "traefik.io/gateway-controller"},
        }),
    ] {
        release.node.apply(&object);
    }
    // Routes need a host name, so forward a port on localhost to Traefik.
    let line = Line::to_address(
        format!("{}:{TRAEFIK_PORT}", node_address())
            .parse()
            .expect("an address"),
    );
    let url = line.url();
    let (ingress_providers, gateway_providers) = (
        ["kubernetesIngress", "kubernetesCRD"],
        ["kubernetesGateway"],
    );
    let expect_route = |providers: &[&str], user, address: &str| {
        let _traefik = start_traefik(&release, &dir, providers);
        expect_access(&release, user, address);
    };

    let mut values = with_terminating_proxy(json!({
        "url": url,
        "ingress": ingress("traefik", false),
        "httpRoute": gateway_route(),
        "terminatingProxy": {"publicCA": ca.pem()},
    }));
    values["ingress"]["tlsSecret"] = "public".into();
    expose(
        &release,
        &dir,
        &values,
        json!({"protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "public"}]}}),
    );
    expect_route(&ingress_providers, "via-ingress", &host_address());
    expect_route(&gateway_providers, "via-http-route", &host_address());

    let values = json!({
        "url": url,
        "ingress": ingress("traefik", true),
        "tlsRoute": gateway_route(),
        "proxyProtocol": {"trustedProxies": [POD_NETWORK]},
    });
    expose(
        &release,
        &dir,
        &values,
        json!({"protocol": "TLS", "tls": {"mode": "Passthrough"}}),
    );
    expect_route(&ingress_providers, "via-tcp-route", &host_address());
    // A TLSRoute cannot enable the PROXY protocol, so the issuer sees Traefik's address.
    expect_route(&gateway_providers, "via-tls-route", "10.244.0.1");
}
