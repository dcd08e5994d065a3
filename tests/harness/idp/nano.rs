//! The second identity provider: `tests/components/idp/second-idp.py`.

use std::ops::Deref;
use std::path::Path;
use std::process::Command;

use super::Provider;
use crate::system::clock::Clock;
use crate::system::paths::{asset, nanoidp_python};
use crate::system::process::ManagedProcess;

/// A running nanoidp, with the same client and accounts as [`super::Idp`]. Its ID tokens identify
/// an account only by `sub`, which is the account name.
pub struct NanoIdp {
    provider: Provider,
    _process: ManagedProcess,
}

impl Deref for NanoIdp {
    type Target = Provider;

    fn deref(&self) -> &Provider {
        &self.provider
    }
}

impl NanoIdp {
    /// Starts a provider in `dir`.
    pub fn start(dir: &Path) -> Self {
        Self::start_with_clock(dir, None)
    }

    /// Starts a provider with an optional fake clock.
    pub fn start_with_clock(dir: &Path, clock: Option<&Clock>) -> Self {
        let mut python = Command::new(nanoidp_python());
        python.arg(asset("idp/second-idp.py")).arg(dir);
        if let Some(clock) = clock {
            clock.apply_to(&mut python);
        }
        let (provider, process, _) = Provider::start(dir, &python);
        Self {
            provider,
            _process: process,
        }
    }
}
