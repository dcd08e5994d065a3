//! Every example of values in the README and the manual renders, and is safe to copy.

use std::fs;

use harness::net::pki::TestCa;
use harness::system::markdown::code_blocks;
use harness::system::paths::root;
use serde_json::{Value, json};

use super::{Rendered, has_route};
use crate::deploy::recording::RECIPIENT;

/// The annotations that make a cloud's load balancer internal.
const INTERNAL: [(&str, &str); 4] = [
    ("alb.ingress.kubernetes.io/scheme", "internal"),
    ("networking.gke.io/load-balancer-type", "Internal"),
    (
        "service.beta.kubernetes.io/aws-load-balancer-scheme",
        "internal",
    ),
    (
        "service.beta.kubernetes.io/azure-load-balancer-internal",
        "true",
    ),
];

fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).expect(file)
}

fn pages() -> Vec<String> {
    let mut pages = vec!["README.md".to_owned()];
    for dir in ["docs", "docs/reference"] {
        for entry in fs::read_dir(root().join(dir)).expect(dir) {
            let name = entry.expect("an entry").file_name();
            pages.push(format!("{dir}/{}", name.display()));
        }
    }
    pages.retain(|page| page.ends_with(".md"));
    pages
}

/// Returns the chart's values in a block of YAML, or `None` if the block is something else.
fn values_in(block: &str, schema: &Value) -> Option<Value> {
    let block = block
        .replace("{{.nameNormalized}}", "prod")
        .replace(
            r#"{{index .metadata.annotations "nlb-cidr"}}"#,
            "10.0.0.0/26",
        )
        .replace("KIT-FILE-CONTENTS", "BEGIN GATEPASS KIT")
        .replace("age1…", RECIPIENT);
    let documents: Vec<Value> = serde_saphyr::from_multiple(&block).expect(&block);
    let document = documents.first()?;

    let application = document.pointer("/spec/template").unwrap_or(document);
    let in_application = application.pointer("/spec/source/helm/valuesObject");
    let mut values = in_application.unwrap_or(document).clone();

    // cloudflared's own configuration has a list named `ingress`.
    let mut keys = values.as_object()?.keys();
    if !keys.any(|key| schema["properties"][key].is_object()) || values["ingress"].is_array() {
        return None;
    }

    if let Some(ca) = values.pointer_mut("/idp/ca") {
        *ca = TestCa::new("CA").pem().into();
    }
    Some(values)
}

/// Each example with its file. An example without `url` is an addition to the quick start's values.
fn examples() -> Vec<(String, Value)> {
    let schema = serde_json::from_str(&read("deploy/chart/values.schema.json")).expect("JSON");
    let quick_start = &code_blocks("docs/quick-start.md", "yaml")[0];
    let quick_start = values_in(quick_start, &schema).expect("values");

    let production = "deploy/production-values.yaml";
    let mut files = vec![(production.to_owned(), vec![read(production)])];
    files.extend(pages().into_iter().map(|page| {
        let blocks = code_blocks(&page, "yaml");
        (page, blocks)
    }));

    let mut examples = Vec::new();
    for (file, blocks) in files {
        for mut values in blocks.iter().filter_map(|block| values_in(block, &schema)) {
            if values["url"].is_null() && values["service"].is_null() && !has_route(&values) {
                values["service"] = quick_start["service"].clone();
            }
            // The example must not rely on the type that the other tests set.
            if values["service"]["type"].is_null() {
                values["service"]["type"] = json!("");
            }
            examples.push((file.clone(), values));
        }
    }
    examples
}

fn is_open_to_the_internet(object: &Value) -> bool {
    let spec = &object["spec"];
    let is_load_balancer = spec["type"] == "LoadBalancer" || spec["ingressClassName"] == "alb";

    let annotations = &object["metadata"]["annotations"];
    let is_internal = INTERNAL
        .iter()
        .any(|(key, value)| annotations[key] == *value);
    let ranges = &spec["loadBalancerSourceRanges"];
    let is_restricted = ranges.is_array() && !ranges.to_string().contains("/0");

    is_load_balancer && !is_internal && !is_restricted
}

#[test]
#[ignore = "chart: needs Helm"]
fn every_example_renders_without_a_public_load_balancer() {
    let examples = examples();
    for page in ["README.md", "docs/eks.md", "docs/reference/proxies.md"] {
        assert!(examples.iter().any(|(file, _)| file == page), "{page}");
    }

    let mut problems = Vec::new();
    for (file, values) in examples {
        match Rendered::try_new(&root().join("deploy/chart"), &values, &[]) {
            Ok(rendered) if rendered.0.iter().any(is_open_to_the_internet) => {
                problems.push(format!("{file} opens a public load balancer: {values}"));
            }
            Ok(_) => {}
            Err(error) => problems.push(format!("{file}: {values}: {error}")),
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}
