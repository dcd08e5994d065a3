//! Generates `metrics.md` from the `/metrics` output of an issuer that has served no requests.

use std::collections::BTreeMap;

use gatepass_core::policy::revocation::{Mode, RevocationCache};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::metrics::Metrics;
use regex_lite::Regex;

use crate::page::{assert_current, code_list, prose, table};

const INTRODUCTION: &str = "\
# Metrics

Each replica serves these metrics at `/metrics` on `listen.healthAddress`, in the OpenMetrics text format. The chart uses port 8081.
[Monitoring](../monitoring.md) explains how to scrape them, and how to set up alerts.

Counters start at 0 for each listed label value. Labels never contain usernames or other request data.
";

#[test]
fn metrics_page_is_current() {
    let text =
        Metrics::default().render(&RevocationCache::new(Mode::Strict).0, Timestamp::default());
    let mut rows: Vec<_> = text.split("# HELP ").skip(1).map(row).collect();
    rows.sort();
    let page = INTRODUCTION.to_owned() + &table(["Metric", "Type", "Description"], rows);
    assert_current("metrics", "issuer/enforcement/src/metrics.rs", &page);
}

/// Builds the table row of one metric. `family` is the metric's help line, followed by its type and
/// samples.
fn row(family: &str) -> [String; 3] {
    let (first_line, rest) = family.split_once('\n').unwrap();
    let (name, help) = first_line.split_once(' ').unwrap();
    let kind = rest.lines().next().unwrap().rsplit(' ').next().unwrap();
    let suffix = if kind == "counter" { "_total" } else { "" };
    let mut labels = BTreeMap::<_, Vec<_>>::new();
    for label in Regex::new(r#"(\w+)="([^"]*)""#)
        .unwrap()
        .captures_iter(rest)
    {
        let (_, [label, value]) = label.extract();
        labels.entry(label).or_default().push(value);
    }
    let mut description = prose(help);
    for (label, mut values) in labels {
        if label != "le" {
            values.sort_unstable();
            values.dedup();
        }
        description += &match label {
            "version" => format!("<br>Label: `{label}`."),
            "le" => format!("<br>Buckets: {}.", code_list(values)),
            _ => format!("<br>Values of `{label}`: {}.", code_list(values)),
        };
    }
    [format!("`{name}{suffix}`"), kind.to_owned(), description]
}
