//! Loads the static frontend files of Headlamp, the Kubernetes dashboard that the issuer serves.
//! Headlamp's own server is not used.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::{fs, io};

use aws_lc_rs::digest::{SHA256, digest};
use axum::body::Bytes;
use data_encoding::BASE64;

/// The placeholder in `index.html` that Headlamp's own server also replaces.
const BASE_URL_PLACEHOLDER: &str = "headlampBaseUrl = __baseUrl__";

/// A directory that contains the frontend.
#[derive(Debug)]
pub(crate) struct Headlamp {
    /// `index.html`, rewritten to be served under `/ui`.
    pub(crate) page: String,
    /// The page's Content-Security-Policy.
    pub(crate) policy: String,
    /// Request paths are only used as keys in this map, never as filesystem paths. Each file is
    /// read on first use.
    files: HashMap<String, (PathBuf, OnceLock<Option<Bytes>>)>,
}

impl Headlamp {
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        // Normalize line endings, because browsers do so before they hash an inline script for the
        // Content-Security-Policy.
        let page = fs::read_to_string(directory.join("index.html"))?.replace("\r\n", "\n");
        if !page.contains(BASE_URL_PLACEHOLDER) {
            return Err(io::Error::other(
                "index.html is not from a supported Headlamp version",
            ));
        }

        let page = page
            .replace(BASE_URL_PLACEHOLDER, "headlampBaseUrl = '/ui'")
            .replace("./", "/ui/")
            .replace("url(", "url(/ui/");

        let inline_scripts = page
            .split("<script>")
            .skip(1)
            .filter_map(|rest| rest.split("</script>").next());
        let hashes: String = inline_scripts
            .map(|script| {
                format!(
                    " 'sha256-{}'",
                    BASE64.encode(digest(&SHA256, script.as_bytes()).as_ref())
                )
            })
            .collect();
        let policy = format!(
            "default-src 'self'; script-src 'self'{hashes}; style-src 'self' 'unsafe-inline'; \
             img-src 'self' data:; font-src 'self' data:; worker-src 'self' blob:; object-src \
             'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        );

        let mut headlamp = Self {
            page,
            policy,
            files: HashMap::new(),
        };
        headlamp.index_files(directory, "/ui")?;
        Ok(headlamp)
    }

    /// Does not follow symlinks: the files come from a third-party image, and a symlink could point
    /// to the issuer's keys.
    fn index_files(&mut self, directory: &Path, url_prefix: &str) -> io::Result<()> {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            let url_path = format!("{url_prefix}/{}", entry.file_name().display());
            if kind.is_dir() {
                self.index_files(&entry.path(), &url_path)?;
            } else if kind.is_file() {
                self.files.insert(url_path, (entry.path(), OnceLock::new()));
            }
        }
        Ok(())
    }

    /// Returns the contents of the file for a request path.
    pub(crate) fn file(&self, path: &str) -> Option<Bytes> {
        let (file, content) = self.files.get(path)?;
        content
            .get_or_init(|| fs::read(file).ok().map(Bytes::from))
            .clone()
    }
}

/// Returns the media type of a servable file. HTML is excluded because `index.html` is the only
/// page.
pub(crate) fn media_type(path: &str) -> Option<&'static str> {
    Some(match path.rsplit_once('.')?.1 {
        "js" | "mjs" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "json" => "application/json",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "ico" => "image/x-icon",
        "woff2" => "font/woff2",
        "woff" => "font/woff",
        "ttf" => "font/ttf",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serves_no_file_outside_directory() {
        let dir = tempfile::tempdir().unwrap();
        let in_dir = |path: &str| dir.path().join(path);
        fs::create_dir_all(in_dir("frontend/assets")).unwrap();
        for (path, text) in [
            ("key", "secret"),
            ("frontend/index.html", BASE_URL_PLACEHOLDER),
            ("frontend/assets/a.js", "a"),
        ] {
            fs::write(in_dir(path), text).unwrap();
        }
        std::os::unix::fs::symlink(in_dir("key"), in_dir("frontend/b.js")).unwrap();
        let headlamp = Headlamp::open(&in_dir("frontend")).unwrap();
        let contents =
            ["/ui/assets/a.js", "/ui/b.js", "/ui/../key"].map(|path| headlamp.file(path));
        assert_eq!(contents, [Some("a".into()), None, None]);
    }
}
