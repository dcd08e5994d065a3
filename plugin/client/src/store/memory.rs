//! A store of files in memory. They are lost when the machine or container stops, and systemd
//! deletes a regular user's files at their last logout.

use super::file::Files;
use super::{Attributes, Backend, MEMORY, Secret, StoreError};
use crate::os::memory_dir;

/// The files in [`memory_dir`]. The directory is looked up on every call and created on the first
/// write.
#[derive(Clone, Debug)]
pub(super) struct InMemory;

impl Backend for InMemory {
    fn name(&self) -> &'static str {
        MEMORY
    }

    fn get(&self, key: &str) -> Result<Option<Secret>, StoreError> {
        memory_dir::dir(false).map_or(Ok(None), |dir| Files::new(dir).get(key))
    }

    fn set(&self, key: &str, secret: &[u8], attributes: &Attributes) -> Result<(), StoreError> {
        const STORE: &str = "in-memory file system (/dev/shm)";
        let dir = memory_dir::dir(true).ok_or(StoreError::Unsupported { store: STORE })?;
        Files::new(dir).set(key, secret, attributes)
    }

    fn delete(&self, key: &str) -> Result<bool, StoreError> {
        memory_dir::dir(false).map_or(Ok(false), |dir| Files::new(dir).delete(key))
    }

    fn delete_unfinished(&self) -> Result<(), StoreError> {
        memory_dir::dir(false).map_or(Ok(()), |dir| Files::new(dir).delete_unfinished())
    }

    fn keys(&self) -> Result<Vec<String>, StoreError> {
        memory_dir::dir(false).map_or(Ok(Vec::new()), |dir| Files::new(dir).keys())
    }
}
