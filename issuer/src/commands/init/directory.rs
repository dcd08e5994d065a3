//! The directory that `init` fills. After a failure it is as it was, so the command can be repeated.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::InitError;
use crate::ca::keys::OutputFile;

/// The name of `issuer.yaml` until all other files are complete.
pub(super) const UNFINISHED_CONFIG: &str = "issuer.yaml.unfinished";

/// Removes what it has created when it is dropped before [`Self::finish`].
pub(super) struct OutputDirectory<'a> {
    path: &'a Path,
    /// Files and directories, in the order of their creation.
    created: Vec<PathBuf>,
}

impl<'a> OutputDirectory<'a> {
    pub(super) fn new(path: &'a Path) -> Result<Self, InitError> {
        if path.join(UNFINISHED_CONFIG).exists() {
            return Err(InitError::Interrupted(path.to_owned()));
        }

        match fs::read_dir(path).map(|mut entries| entries.next()) {
            Ok(Some(_)) => Err(InitError::NotEmpty(path.to_owned())),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(io_error(path)(error)),
            _ => Ok(Self {
                path,
                created: Vec::new(),
            }),
        }
    }

    /// Writes a file. It replaces an existing one only if this value created that.
    pub(super) fn write(&mut self, output: &OutputFile) -> Result<(), InitError> {
        let path = self.path.join(output.name);
        let parent = path.parent().expect("the path is inside the directory");
        if !parent.exists() {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(parent);
            created.map_err(io_error(parent))?;
            self.created.push(parent.to_owned());
        }

        let mut file = File::options()
            .write(true)
            .truncate(true)
            .create_new(!self.created.contains(&path))
            .mode(output.mode)
            .open(&path)
            .map_err(io_error(&path))?;
        self.created.push(path.clone());

        file.write_all(output.content.as_bytes())
            .and_then(|()| file.sync_all())
            .map_err(io_error(&path))
    }

    /// Gives the configuration its final name, and keeps all files.
    pub(super) fn finish(mut self) -> Result<(), InitError> {
        let config = self.path.join("issuer.yaml");
        fs::rename(self.path.join(UNFINISHED_CONFIG), &config).map_err(io_error(&config))?;

        self.created.clear();
        Ok(())
    }
}

impl Drop for OutputDirectory<'_> {
    fn drop(&mut self) {
        for path in self.created.iter().rev() {
            drop(fs::remove_file(path).or_else(|_| fs::remove_dir(path)));
        }
    }
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> InitError {
    move |error| InitError::Io(path.to_owned(), error)
}
