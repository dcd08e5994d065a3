//! `init`: creates a kit and its share files from the command line and a kubeconfig context.

mod algorithm;
mod instructions;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gatepass_break_glass::event::Event;
use gatepass_break_glass::kit::{Holder, Kit, KitAlgorithm, Server};
use gatepass_break_glass::name::Name;
use gatepass_break_glass::request::format_time;
use gatepass_ceremony::encryption::{
    Prompter, check_key_mix, parse_recipients, required_plugin_stanza,
};
use gatepass_ceremony::keygen::{KitSpec, generate};
use gatepass_client::config::trusted_issuers::{TrustedIssuer, TrustedIssuersFile};
use gatepass_client::text::escape::{self, Escaped};
use gatepass_client::text::server::{same_url, server_url};
use instructions::{missing_issuer_note, next_steps};
use rand_core::OsRng;

use super::BreakGlassContext;
use super::cluster::ClusterEntry;
use crate::break_glass::error::BreakGlassError;
use crate::break_glass::files::{check_writable, read_text, write_new};
use crate::break_glass::kits::{KitStore, file_name};
use crate::cli::break_glass::InitArgs;

pub(super) fn init(args: &InitArgs, ctx: &BreakGlassContext<'_>) -> Result<(), BreakGlassError> {
    let terminal = &ctx.terminal;
    let kits = KitStore::new(ctx.paths);
    check_writable(&args.out)?;
    let mut spec = kit_spec(args, ctx)?;
    // If the server is the issuer's gateway, the kit stores that URL only as its server, and has no
    // `issuer`.
    let gateway_url = spec
        .server
        .as_mut()
        .and_then(|Server { url, issuer, .. }| issuer.take_if(|issuer| same_url(issuer, url)));
    spec.check()?;
    let previous_kits = previous_kits(&kits, &spec, args.rotate)?;

    let is_trusted_issuer = |server: &Server| trusted_issuer(&server.url, ctx).is_some();
    let is_for_gateway = gateway_url.is_some()
        || spec.server.as_ref().is_some_and(is_trusted_issuer)
        || algorithm::had_gateway_kit(&spec, &previous_kits);
    let algorithm = algorithm::choose(args, &spec, is_for_gateway, &previous_kits)?;

    let prompter = Arc::clone(terminal) as Arc<dyn Prompter>;
    for Holder { name, lock } in &spec.holders {
        check_key_mix(lock, &prompter).map_err(|source| BreakGlassError::Holder {
            name: name.clone(),
            source,
        })?;
    }

    if args.algorithm.is_none() && algorithm == KitAlgorithm::Ed25519 {
        terminal.say(algorithm::ED25519_NOTE);
    }
    terminal.say(
        "An attacker could have sent you a key in a holder's name. Call each holder and compare \
         the keys. To get the fingerprint of an SSH key, run `ssh-keygen -lf FILE.pub`. For any \
         other key longer than 100 characters, run `printf %s KEY | sha256sum`.",
    );
    for holder in spec
        .holders
        .iter()
        .filter(|holder| !holder.lock.is_passphrase())
    {
        terminal.print_table(&[(holder.name.as_str(), holder.lock.fingerprints().join("\n"))]);
        if !terminal.prompt_yes_no(&format!(
            "Does this match the key that {} has?",
            holder.name
        ))? {
            return Err(BreakGlassError::Declined);
        }
    }

    let (kit, shares) = generate(spec, algorithm, &mut OsRng)?;
    // Encrypt all shares before writing any file, so that an interrupted `init` leaves nothing
    // behind.
    let mut files = vec![(args.out.join(file_name(&kit, "kit")), kit.file_contents())];
    for share in shares {
        let name = share.holder().clone();
        let path = args.out.join(file_name(&kit, &format!("{name}.share")));
        let text = share
            .encrypt(&prompter)
            .map_err(|source| BreakGlassError::Encrypt { name, source })?;
        files.push((path, text));
    }

    write_all(&files)?;
    let stored_kit = kits.save(&kit)?;
    ctx.log_event(Event::Made {
        kit: kit.hash(),
        cluster: kit.payload().cluster.clone(),
    });

    terminal.say(&next_steps(&kit, is_for_gateway, &files));
    for Holder { name, lock } in &kit.payload().holders {
        if let Some(stanza) = required_plugin_stanza(lock) {
            terminal.say(&format!(
                "\nNOTE: {name} needs an age plugin that supports {stanza}. An older one cannot \
                 decrypt the share file, so have {name} take part in a drill."
            ));
        }
    }
    if let Some(server) = kit.server()
        && server.issuer.is_none()
        && !is_for_gateway
    {
        let kit_file = file_name(&kit, "kit");
        terminal.say(&missing_issuer_note(
            &kit_file,
            &stored_kit,
            server,
            &trusted_issuers(ctx),
        ));
    }
    for (path, previous_kit) in previous_kits {
        terminal.say(&format!(
            "\nThe previous kit still grants access wherever a gateway lists it or an API server \
             trusts its CA (ID {}). If the new kit replaces it, run a drill, remove the previous \
             kit as docs/break-glass.md#replace-a-kit describes, and delete {}. Keep a copy \
             elsewhere, because `report` needs it to verify past ceremonies.",
            previous_kit.ca_id(),
            escape::path(&path)
        ));
    }
    Ok(())
}

/// The stored kits that the new one may replace. Without `--rotate`, it is an error if one has the
/// same name, server and CA. The name alone is not enough: kubeadm calls each cluster `kubernetes`.
fn previous_kits(
    kits: &KitStore,
    spec: &KitSpec,
    rotate: bool,
) -> Result<Vec<(PathBuf, Kit)>, BreakGlassError> {
    let mut previous = Vec::new();
    for (path, kit) in kits.all()? {
        let Ok(kit) = kit else { continue };
        let has_name = kit.payload().cluster == spec.cluster;
        if has_name && kit.server() == spec.server.as_ref() && !rotate {
            return Err(BreakGlassError::Usage(format!(
                "no kit was created, because this machine already has a kit for {}, created {} \
                 UTC. To replace it, repeat the command with --rotate; if it is left from an \
                 earlier installation, delete {}",
                Escaped(&spec.cluster),
                format_time(kit.payload().created),
                escape::path(&path)
            )));
        }

        let servers = kit.server().zip(spec.server.as_ref());
        let has_url = servers.is_some_and(|(old, new)| same_url(&old.url, &new.url));
        if has_url || has_name && rotate {
            previous.push((path, kit));
        }
    }
    Ok(previous)
}

/// Writes all files. If one fails, removes those already written.
fn write_all(files: &[(PathBuf, String)]) -> Result<(), BreakGlassError> {
    for (index, (path, text)) in files.iter().enumerate() {
        if let Err(error) = write_new(path, text) {
            for (path, _) in &files[..index] {
                let _ = fs::remove_file(path);
            }
            return Err(error);
        }
    }
    Ok(())
}

fn trusted_issuers(ctx: &BreakGlassContext<'_>) -> Vec<TrustedIssuer> {
    let file = TrustedIssuersFile::new(ctx.paths.state_dir());
    file.all().unwrap_or_default()
}

fn trusted_issuer(url: &str, ctx: &BreakGlassContext<'_>) -> Option<TrustedIssuer> {
    trusted_issuers(ctx)
        .into_iter()
        .find(|issuer| same_url(&issuer.url, url))
}

/// The name by which users know an issuer's cluster. An administrator's context has another one.
fn name_for_users(issuer: &str, ctx: &BreakGlassContext<'_>) -> Option<String> {
    match trusted_issuer(issuer, ctx) {
        Some(trusted) => Some(trusted.cluster_name),
        None => Some(server_url(issuer)?.host_str()?.to_owned()),
    }
}

fn kit_spec(args: &InitArgs, ctx: &BreakGlassContext<'_>) -> Result<KitSpec, BreakGlassError> {
    let (cluster, server) = match &args.fleet {
        Some(name) => (name.clone(), None),
        None => {
            let ClusterEntry { name, mut server } = cluster_entry(args, ctx)?;
            server.issuer = args.issuer.clone().or(server.issuer);
            let issuer_name = args
                .issuer
                .as_ref()
                .and_then(|issuer| name_for_users(issuer, ctx));
            (
                args.cluster.clone().or(issuer_name).unwrap_or(name),
                Some(server),
            )
        }
    };

    let mut holders: Vec<(Name, Vec<String>)> = Vec::new();
    for text in &args.holders {
        let (name, keys) = parse_holder(text)?;
        match holders.iter_mut().find(|(other, _)| *other == name) {
            Some((_, earlier_keys)) => earlier_keys.extend(keys),
            None => holders.push((name, keys)),
        }
    }
    let holders = holders
        .into_iter()
        .map(|(name, keys)| match parse_recipients(&keys) {
            Ok(lock) => Ok(Holder { name, lock }),
            Err(source) => Err(BreakGlassError::Holder { name, source }),
        });
    Ok(KitSpec {
        cluster,
        server,
        created: ctx.clock.now(),
        threshold: args.threshold,
        holders: holders.collect::<Result<_, _>>()?,
    })
}

/// With `--server`, the cluster comes from the command line instead of kubectl's context.
fn cluster_entry(
    args: &InitArgs,
    ctx: &BreakGlassContext<'_>,
) -> Result<ClusterEntry, BreakGlassError> {
    let (Some(url), Some(ca_file)) = (&args.server, &args.server_ca) else {
        return ClusterEntry::read(args.context.as_deref(), ctx);
    };
    let server = Server {
        url: url.clone(),
        ca: read_text(ca_file)?,
        issuer: None,
    };
    let name = args.cluster.clone();
    let name = name.ok_or_else(|| BreakGlassError::Usage("--cluster NAME is required".into()))?;
    Ok(ClusterEntry { name, server })
}

/// Parses `NAME=KEY`. `KEY` may also be the path of a file with a key on each line.
fn parse_holder(text: &str) -> Result<(Name, Vec<String>), BreakGlassError> {
    let Some((name, key)) = text.split_once('=') else {
        return Err(BreakGlassError::Usage(format!(
            "invalid holder {}: expected NAME=KEY",
            Escaped(text)
        )));
    };
    let name = Name::try_from(name.to_owned())?;

    // A missing `.pub` file gets an error that names the file, and not one about an invalid key.
    let is_file = key.ends_with(".pub") || Path::new(key).exists();
    let text = if is_file {
        read_text(key.as_ref())?
    } else {
        key.to_owned()
    };
    let lines = text.lines().map(str::trim);
    let keys: Vec<_> = lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(str::to_owned)
        .collect();
    if keys.is_empty() {
        return Err(BreakGlassError::Usage(format!(
            "--holder {name}={} contains no public key",
            Escaped(key)
        )));
    }
    Ok((name, keys))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_holders_keys_from_a_file_of_any_name() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["alice.pub", "ALICE.PUB", "alice.keys", "alice"] {
            let path = dir.path().join(name);
            fs::write(&path, "first key\nsecond key\n").unwrap();

            let (_, keys) = parse_holder(&format!("alice={}", path.display())).unwrap();

            assert_eq!(keys, ["first key", "second key"], "{name}");
        }
    }

    #[test]
    fn removes_written_files_on_failure() {
        let dir = tempfile::tempdir().unwrap();
        let [first, second] = ["kit", "share"].map(|name| dir.path().join(name));
        fs::write(&second, "existing content").unwrap();
        let files = [&first, &second].map(|path| (path.clone(), String::new()));
        assert!(matches!(write_all(&files), Err(BreakGlassError::Exists(_))));
        assert!(!first.exists());
        assert_eq!(fs::read_to_string(&second).unwrap(), "existing content");
    }
}
