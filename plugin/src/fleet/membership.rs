//! The kubeconfig extension with which `setup --fleet` marks its entries.

use serde::Deserialize as _;
use serde_json::Value;

use crate::kubernetes::kubeconfig::extension;
use crate::selector::Labels;

pub const EXTENSION: &str = "gatepass.dev/fleet";

/// The fleet labels of a context. Contexts that `setup --fleet` did not create have no labels.
pub fn labels(context: &Value) -> Labels {
    Labels::deserialize(&extension(context, EXTENSION)["labels"]).unwrap_or_default()
}

pub fn is_from_fleet(entry: &Value) -> bool {
    !extension(entry, EXTENSION).is_null()
}
