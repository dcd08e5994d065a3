//! The chart opens a load balancer to every address only on request.

use serde_json::{Value, json};

use super::{Rendered, expect_rejected};

const IPV4: &str = "192.0.2.0/24";
const IPV6: &str = "2001:db8::/32";

#[test]
#[ignore = "chart: needs Helm"]
fn default_type_needs_source_ranges() {
    for values in [
        json!({"service": {"type": ""}}),
        json!({"service": {"type": null, "loadBalancerSourceRanges": null}}),
        json!({"service": {"type": "", "loadBalancerClass": "service.k8s.aws/nlb"}}),
        json!({"service": {"type": ""}, "apiServer": "https://api.example.com"}),
    ] {
        expect_rejected(&values, "service.loadBalancerSourceRanges");
        expect_rejected(&values, "service.type=LoadBalancer");
    }

    for service in [
        json!({"type": "", "loadBalancerSourceRanges": [IPV4]}),
        json!({"type": "LoadBalancer"}),
    ] {
        let rendered = Rendered::new(&json!({"service": service}));

        let spec = &rendered.get("Service")["spec"];
        assert_eq!(spec["type"], "LoadBalancer");
        assert_eq!(
            spec["loadBalancerSourceRanges"],
            service["loadBalancerSourceRanges"]
        );
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn source_ranges_must_cover_each_ip_family() {
    for name in ["service", "breakGlassService"] {
        let values = |mut service: Value, ranges: &[&str]| {
            service["loadBalancerSourceRanges"] = json!(ranges);
            if name == "breakGlassService" {
                service["enabled"] = true.into();
            }
            json!({name: service})
        };

        for (service, range, missing) in [
            (json!({"ipFamilyPolicy": "PreferDualStack"}), IPV4, "IPv6"),
            (json!({"ipFamilyPolicy": "RequireDualStack"}), IPV6, "IPv4"),
            (json!({"ipFamilies": ["IPv6"]}), IPV4, "IPv6"),
        ] {
            let error = format!("{name}.loadBalancerSourceRanges has no {missing} range");
            expect_rejected(&values(service.clone(), &[range]), &error);

            Rendered::new(&values(service, &[IPV4, IPV6]));
        }
    }
}
