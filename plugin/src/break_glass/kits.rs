//! The kits stored on this machine, and the location of the user's share file.

use std::path::{self, Path, PathBuf};
use std::{fs, io};

use gatepass_break_glass::kit::{Hash, Kit};
use gatepass_break_glass::request::format_time;
use gatepass_client::config::trusted_issuers::TrustedIssuersFile;
use gatepass_client::os::paths::{Paths, create_private_dir};
use gatepass_client::text::escape::{self, Escaped};
use gatepass_client::text::server::same_url;
use serde::{Deserialize, Serialize};

use super::error::BreakGlassError;
use super::files::{file_error, read_regular_text, read_text, replace};
use super::terminal::CeremonyTerminal;

/// The kit directory. Kits are verified on every read.
pub struct KitStore {
    dir: PathBuf,
    trusted_issuers: TrustedIssuersFile,
}

/// The path of a stored kit, and the result of reading it.
pub type StoredKit = (PathBuf, Result<Kit, BreakGlassError>);

/// The paths of a share file and of the keys that decrypt it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareFiles {
    pub share: PathBuf,
    /// Empty if the share file uses a passphrase.
    pub identities: Vec<PathBuf>,
}

impl KitStore {
    /// Does not access the file system.
    pub fn new(paths: &Paths) -> Self {
        Self {
            dir: paths.kit_dir(),
            trusted_issuers: TrustedIssuersFile::new(paths.state_dir()),
        }
    }

    /// Returns the kit in the file at `path` if one is given, or else the stored kit. Prompts the
    /// user if several are stored.
    pub fn select(
        &self,
        path: Option<&Path>,
        terminal: &CeremonyTerminal,
    ) -> Result<Kit, BreakGlassError> {
        self.select_best(path, |_| 0, |_| Vec::new(), terminal)
    }

    /// Like [`Self::select`], but considers only the stored kits with the highest rank. If the user
    /// must choose, `annotate` returns a further line for each kit.
    pub fn select_best<R: Ord>(
        &self,
        path: Option<&Path>,
        rank: impl Fn(&Kit) -> R,
        annotate: impl FnOnce(&[Kit]) -> Vec<String>,
        terminal: &CeremonyTerminal,
    ) -> Result<Kit, BreakGlassError> {
        if let Some(path) = path {
            return read(path);
        }
        let mut kits = Vec::new();
        let mut last_error = BreakGlassError::NoKit;
        for (_, kit) in self.all()? {
            match kit {
                Ok(kit) => kits.push(kit),
                Err(error) => last_error = error,
            }
        }
        if let Some(best) = kits.iter().map(&rank).max() {
            kits.retain(|kit| rank(kit) == best);
        }

        if kits.len() > 1 {
            terminal.say("Several kits are stored on this machine:");
            let mut notes = annotate(&kits).into_iter();
            for (kit, number) in kits.iter().zip(1..) {
                let note = notes.next().map(|note| format!("\n{note}"));
                let text = self.describe(kit) + &note.unwrap_or_default();
                terminal.print_table(&[(&format!("{number}"), text)]);
            }
        }
        while kits.len() > 1 {
            let input = terminal.prompt_line("Enter the number of the kit to use:")?;
            if let Ok(number) = input.parse::<usize>()
                && (1..=kits.len()).contains(&number)
            {
                return Ok(kits.swap_remove(number - 1));
            }
        }
        kits.pop().ok_or(last_error)
    }

    /// One line that tells a kit from others, including the server that must be up to use it.
    pub fn describe(&self, kit: &Kit) -> String {
        let route = match (kit.server(), self.issuer_of(kit)) {
            (None, _) => "fleet, through the gateways".to_owned(),
            (Some(server), Some(issuer)) if same_url(issuer, &server.url) => {
                format!("through the gateway {}", server.url)
            }
            (Some(server), Some(_)) => {
                format!("at the API server or second load balancer {}", server.url)
            }
            (Some(server), None) => format!("at the server {}", server.url),
        };

        format!(
            "{} ({}), {}, created {} UTC, CA ID {}",
            Escaped(&kit.payload().cluster),
            Escaped(route),
            kit.algorithm(),
            format_time(kit.payload().created),
            kit.ca_id()
        )
    }

    /// The other stored kits, except those that are known to be for another cluster.
    pub fn alternatives_to(&self, kit: &Kit) -> Vec<Kit> {
        let issuer = self.issuer_of(kit);
        let may_share_cluster = |other: &Kit| {
            let issuers = issuer.zip(self.issuer_of(other));
            issuers.is_none_or(|(own, other)| same_url(own, other))
        };

        let mut kits = self.usable().unwrap_or_default();
        kits.retain(|other| other.hash() != kit.hash() && may_share_cluster(other));
        kits
    }

    /// A kit for a gateway has the issuer's URL only as its server.
    fn issuer_of<'k>(&self, kit: &'k Kit) -> Option<&'k str> {
        let server = kit.server()?;
        server.issuer.as_deref().or_else(|| {
            let issuers = self.trusted_issuers.all().ok()?;
            let is_gateway = issuers
                .iter()
                .any(|issuer| same_url(&issuer.url, &server.url));
            is_gateway.then_some(server.url.as_str())
        })
    }

    /// All stored kits, including invalid ones.
    pub fn all(&self) -> Result<Vec<StoredKit>, BreakGlassError> {
        let entries = match fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(file_error(&self.dir, source)),
        };
        let paths = entries.flatten().map(|entry| entry.path());
        let mut paths: Vec<_> = paths
            .filter(|path| path.extension().is_some_and(|extension| extension == "kit"))
            .collect();
        paths.sort();
        let read_kit = |path: PathBuf| {
            let kit = read_regular_text(&path).and_then(|text| parse(&path, &text));
            (path, kit)
        };
        Ok(paths.into_iter().map(read_kit).collect())
    }

    pub fn usable(&self) -> Result<Vec<Kit>, BreakGlassError> {
        Ok(self
            .all()?
            .into_iter()
            .filter_map(|(_, kit)| kit.ok())
            .collect())
    }

    /// The path of a stored kit, quoted for a suggested command, or a placeholder.
    pub fn argument(&self, hash: Hash) -> String {
        let mut stored = self.all().into_iter().flatten();
        match stored.find(|(_, kit)| kit.as_ref().is_ok_and(|kit| kit.hash() == hash)) {
            Some((path, _)) => escape::argument(&path.to_string_lossy(), "KIT"),
            None => "KIT".into(),
        }
    }

    pub fn save(&self, kit: &Kit) -> Result<PathBuf, BreakGlassError> {
        create_private_dir(&self.dir)?;
        let path = self.dir.join(file_name(kit, "kit"));
        // Never overwrite a different kit. The file name has only 32 bits of the CA's hash, so an
        // attacker could craft a collision.
        if let Ok(text) = read_regular_text(&path)
            && parse(&path, &text).is_ok_and(|stored| stored.hash() != kit.hash())
        {
            return Err(BreakGlassError::Usage(format!(
                "{} already contains a different kit and was not changed; find out which kit the \
                 holders have, and remove the other one",
                escape::path(&path)
            )));
        }
        replace(&path, &kit.file_contents())?;
        Ok(path)
    }

    /// The paths that the user's share was last loaded from, if any.
    pub fn share_files(&self, kit: &Kit) -> Option<ShareFiles> {
        let text = read_regular_text(&self.share_files_path(kit)).ok()?;
        serde_json::from_str(&text).ok()
    }

    /// Stores the kit and the paths of the user's share. Paths are made absolute, because the next
    /// ceremony may run in another directory.
    pub fn save_share_files(&self, kit: &Kit, files: &ShareFiles) -> Result<(), BreakGlassError> {
        self.save(kit)?;
        let absolute = |path: &PathBuf| path::absolute(path).unwrap_or_else(|_| path.clone());
        let files = ShareFiles {
            share: absolute(&files.share),
            identities: files.identities.iter().map(absolute).collect(),
        };
        let text = serde_json::to_string(&files)
            .map_err(|error| file_error(&files.share, error.into()))?;
        replace(&self.share_files_path(kit), &text)
    }

    fn share_files_path(&self, kit: &Kit) -> PathBuf {
        self.dir.join(file_name(kit, "own.json"))
    }
}

/// Reads and verifies the kit in a user-specified kit file or share file.
pub fn read(path: &Path) -> Result<Kit, BreakGlassError> {
    parse(path, &read_text(path)?)
}

pub(super) fn parse(path: &Path, text: &str) -> Result<Kit, BreakGlassError> {
    Kit::parse(text).map_err(|source| BreakGlassError::Kit {
        path: path.to_owned(),
        source,
    })
}

/// The name of a file that belongs to a kit. It includes the CA's ID, because a cluster may have
/// several kits.
pub fn file_name(kit: &Kit, extension: &str) -> String {
    let sanitize = |c: char| {
        if c.is_ascii_alphanumeric() || matches!(c, '-' | '_') {
            c
        } else {
            '_'
        }
    };
    let cluster: String = kit.payload().cluster.chars().map(sanitize).collect();
    format!("{cluster}-{}.{extension}", kit.ca_id())
}

#[cfg(test)]
mod tests {
    use gatepass_client::testing::fake_home::FakeHome;

    use super::super::health::tests::{kit, kit_for};
    use super::*;

    const GATEWAY: &str = "https://gateway.test";
    const API_SERVER: &str = "https://api.test";

    fn empty_store() -> (FakeHome, KitStore) {
        let home = FakeHome::new(GATEWAY, true);
        home.trust(|_| {});
        let kits = KitStore::new(&home.paths);
        (home, kits)
    }

    #[test]
    fn describes_the_route_of_each_kit() {
        let (_home, kits) = empty_store();

        for (url, issuer, route) in [
            (GATEWAY, None, "through the gateway"),
            (
                API_SERVER,
                Some(GATEWAY),
                "at the API server or second load balancer",
            ),
            (API_SERVER, None, "at the server"),
        ] {
            let text = kits.describe(&kit_for(url, issuer));
            assert!(text.contains(&format!("({route} {url})")), "{text}");
        }
    }

    #[test]
    fn alternatives_leave_out_other_clusters() {
        let (_home, kits) = empty_store();
        let selected = kit_for(GATEWAY, None);
        let direct = kit_for(API_SERVER, Some(GATEWAY));
        let unrelated = kit_for("https://api.other.test", Some("https://other.test"));
        for kit in [&selected, &direct, &unrelated] {
            kits.save(kit).unwrap();
        }

        let alternatives = kits.alternatives_to(&selected);

        let hashes: Vec<_> = alternatives.iter().map(Kit::hash).collect();
        assert_eq!(hashes, [direct.hash()]);
    }

    #[test]
    fn does_not_overwrite_different_kit() {
        let (_home, kits) = empty_store();
        let (kit_to_save, existing) = (kit(), kit());
        let path = kits.save(&kit_to_save).unwrap();
        assert_eq!(
            kits.save(&kit_to_save).unwrap(),
            path,
            "saving is idempotent"
        );
        fs::write(&path, existing.file_contents()).unwrap();
        let error = kits.save(&kit_to_save).unwrap_err().to_string();
        assert!(error.contains("contains a different kit"), "{error}");
        assert_eq!(fs::read_to_string(&path).unwrap(), existing.file_contents());
    }

    #[test]
    fn stores_absolute_share_paths() {
        let (_home, kits) = empty_store();
        let kit = kit();
        let files = |share: PathBuf, key: PathBuf| ShareFiles {
            share,
            identities: vec![key],
        };
        let relative = files("own.share".into(), "key.txt".into());
        kits.save_share_files(&kit, &relative).unwrap();
        let cwd = std::env::current_dir().unwrap();
        let absolute = files(cwd.join("own.share"), cwd.join("key.txt"));
        assert_eq!(kits.share_files(&kit), Some(absolute));
    }

    #[test]
    fn prompts_when_several_kits_are_stored() {
        let (_home, kits) = empty_store();
        let two_kits = [kit(), kit()];
        for kit in &two_kits {
            kits.save(kit).unwrap();
        }
        fs::write(kits.dir.join("damaged.kit"), "").unwrap();
        let terminal = CeremonyTerminal::with_input(gatepass_client::os::platform::piped_input(
            io::Cursor::new("3\nprod\n2\n".to_owned()),
        ));
        let chosen = kits.select(None, &terminal).unwrap();
        let second = kits
            .all()
            .unwrap()
            .into_iter()
            .filter_map(|(_, kit)| kit.ok())
            .nth(1);
        assert_eq!(chosen.hash(), second.unwrap().hash());
    }
}
