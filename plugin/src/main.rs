//! The `kubectl-gatepass` binary. The implementation is in `lib.rs`.

use std::process::ExitCode;

fn main() -> ExitCode {
    gatepass_nss::use_builtin_services();
    kubectl_gatepass::main()
}
