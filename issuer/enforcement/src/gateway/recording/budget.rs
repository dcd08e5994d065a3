//! Limits the memory that recorded shells use, so that they cannot cause a replica to be
//! OOM-killed.
//!
//! Until its recording is stored, a closed shell still counts toward the limit, in proportion to
//! the recording's size.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use gatepass_transport::sync::lock;

/// The memory, in bytes, that a shell with continuous output needs for its buffers.
const BYTES_PER_SHELL: usize = 2 << 20;
const MAX_SHELLS_PER_USER: usize = 32;
/// This many shells use 400 MiB. The rest of the chart's default memory limit of 1 GiB is needed
/// for connections.
const MAX_SHELLS: usize = 200;

/// The limit that a new shell would exceed. Users see these messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Limit {
    #[error(
        "you have reached the limit of {} recorded shells; close some of them",
        MAX_SHELLS_PER_USER
    )]
    User,
    #[error(
        "this replica of the gateway has reached its limit of {} recorded shells",
        MAX_SHELLS
    )]
    Replica,
}

/// The number of reserved bytes, by username.
#[derive(Clone, Default)]
pub struct Budget(Arc<Mutex<HashMap<String, usize>>>);

/// The memory that is reserved for one recording. Dropping the reservation returns the memory to
/// the budget.
pub struct Reservation {
    budget: Budget,
    username: String,
    len: usize,
}

impl Budget {
    /// Reserves the maximum amount of memory that one shell can use for buffers.
    pub fn reserve(&self, username: &str) -> Result<Reservation, Limit> {
        let mut by_user = lock(&self.0);
        if by_user.get(username).copied().unwrap_or(0) + BYTES_PER_SHELL
            > MAX_SHELLS_PER_USER * BYTES_PER_SHELL
        {
            return Err(Limit::User);
        }
        if by_user.values().sum::<usize>() + BYTES_PER_SHELL > MAX_SHELLS * BYTES_PER_SHELL {
            return Err(Limit::Replica);
        }
        *by_user.entry(username.to_owned()).or_default() += BYTES_PER_SHELL;
        Ok(Reservation {
            budget: self.clone(),
            username: username.to_owned(),
            len: BYTES_PER_SHELL,
        })
    }
}

impl Reservation {
    /// Returns all but `len` bytes to the budget.
    pub(super) fn shrink_to(&mut self, len: usize) {
        let released = self.len.saturating_sub(len);
        self.len -= released;
        let mut by_user = lock(&self.budget.0);
        if let Some(reserved) = by_user.get_mut(&self.username) {
            *reserved -= released;
            if *reserved == 0 {
                by_user.remove(&self.username);
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_each_user_and_the_replica() {
        let budget = Budget::default();
        let mut reservations: Vec<_> = (0..MAX_SHELLS_PER_USER)
            .map(|_| budget.reserve("alice").unwrap())
            .collect();
        assert_eq!(budget.reserve("alice").err(), Some(Limit::User));
        reservations.extend(
            (MAX_SHELLS_PER_USER..MAX_SHELLS)
                .map(|user| budget.reserve(&user.to_string()).unwrap()),
        );
        assert_eq!(budget.reserve("bob").err(), Some(Limit::Replica));
        reservations[0].shrink_to(usize::MAX);
        reservations[0].shrink_to(BYTES_PER_SHELL / 2);
        assert_eq!(budget.reserve("alice").err(), Some(Limit::User));
        reservations[1].shrink_to(BYTES_PER_SHELL / 2);
        assert!(budget.reserve("alice").is_ok());
        drop(reservations);
        assert!(lock(&budget.0).is_empty());
    }
}
