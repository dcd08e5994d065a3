//! Label selectors, in the syntax of `kubectl get -l`.

use std::collections::BTreeMap;
use std::str::FromStr;

use gatepass_api::fleet::{check_label_key, check_label_value};

pub type Labels = BTreeMap<String, String>;

/// One or more requirements, all of which must hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector(Vec<Requirement>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Requirement {
    key: String,
    /// The label must have one of these values. `None` accepts any value.
    values: Option<Vec<String>>,
    is_negated: bool,
}

impl Selector {
    /// As in Kubernetes, `!=` and `notin` also match if the label is absent.
    pub fn matches(&self, labels: &Labels) -> bool {
        self.0.iter().all(|requirement| requirement.matches(labels))
    }
}

impl FromStr for Selector {
    type Err = String;

    /// Unlike kubectl, this rejects an empty selector: an unset shell variable must not select
    /// every cluster.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut is_in_set = false;
        let parts = text.split(|c| {
            match c {
                '(' => is_in_set = true,
                ')' => is_in_set = false,
                _ => {}
            }
            c == ',' && !is_in_set
        });

        let requirements = parts.map(|part| Requirement::parse(part.trim()));
        requirements.collect::<Result<_, _>>().map(Self)
    }
}

impl Requirement {
    fn matches(&self, labels: &Labels) -> bool {
        let is_accepted = |value| {
            self.values
                .as_ref()
                .is_none_or(|values| values.contains(value))
        };
        let has_label = labels.get(&self.key).is_some_and(is_accepted);

        if self.is_negated {
            !has_label
        } else {
            has_label
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let malformed = || {
            format!(
                "{text:?} is not a valid label selector: use KEY=VALUE, KEY!=VALUE, KEY in (A,B), \
                 KEY notin (A,B), KEY or !KEY"
            )
        };

        let (key, values, is_negated) = if let Some((key_and_operator, set)) = text.split_once('(')
        {
            let set = set.strip_suffix(')').filter(|set| !set.trim().is_empty());
            let values = Some(set.ok_or_else(malformed)?.split(',').collect());
            match key_and_operator.split_whitespace().collect::<Vec<_>>()[..] {
                [key, "in"] => (key, values, false),
                [key, "notin"] => (key, values, true),
                _ => return Err(malformed()),
            }
        } else if let Some((key, value)) = text.split_once("!=") {
            (key, Some(vec![value]), true)
        } else if let Some((key, value)) = text.split_once("==").or_else(|| text.split_once('=')) {
            (key, Some(vec![value]), false)
        } else if let Some(key) = text.strip_prefix('!') {
            (key, None, true)
        } else {
            (text, None, false)
        };

        let key = key.trim();
        if key.is_empty() {
            return Err(malformed());
        }
        check_label_key(key).map_err(|error| format!("the label key {key:?} {error}"))?;

        let parse_value = |value: &str| match check_label_value(value.trim()) {
            Ok(()) => Ok(value.trim().to_owned()),
            Err(error) => Err(format!("the label value {value:?} {error}")),
        };
        let values = values.map(|values| values.into_iter().map(parse_value).collect());
        Ok(Self {
            key: key.into(),
            values: values.transpose()?,
            is_negated,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_like_kubernetes() {
        let labels = [("env", "prod"), ("example.com/team", "shop")];
        let labels = labels.map(|(key, value)| (key.into(), value.into())).into();
        for (selector, expected) in [
            ("env=prod", true),
            ("env == prod", true),
            ("env=Prod", false),
            ("env=", false),
            ("env!=prod", false),
            ("region!=eu", true),
            ("env in (dev, prod),example.com/team=shop", true),
            ("env in(dev,test)", false),
            ("env notin (dev,prod)", false),
            ("region notin (eu)", true),
            ("env, !region", true),
            ("env=prod,region", false),
            ("!env", false),
        ] {
            let parsed: Selector = selector.parse().unwrap();
            assert_eq!(parsed.matches(&labels), expected, "{selector}");
        }
    }

    #[test]
    fn rejects_malformed_or_empty_selector() {
        for selector in [
            "",
            " ",
            "env,",
            "=prod",
            "!",
            "!env=prod",
            "env=a b",
            "env===a",
            "env in ()",
            "env in (a",
            "env in a",
            "env is (a)",
            "env in (a) b",
            "env:prod",
            "tier>1",
        ] {
            assert!(selector.parse::<Selector>().is_err(), "{selector}");
        }
    }
}
