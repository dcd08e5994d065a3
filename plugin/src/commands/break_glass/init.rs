//! `init`: creates a kit and its share files from the command line and kubectl's current context.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use gatepass_break_glass::{
    encryption::{Prompter, Recipients},
    keygen::{KitSpec, generate},
    kit::{Holder, Kit, Server},
    log::Event,
    name::Name,
};
use rand_core::OsRng;

use super::{BreakGlassContext, cluster::ClusterEntry};
use crate::{
    break_glass::{
        error::BreakGlassError,
        files::{check_writable, read_text, write_new},
        kits::{KitStore, file_name},
    },
    cli::break_glass::InitArgs,
    clients::kubeconfig::same_url,
    text::escape::{self, Escaped, argument},
};

pub(super) fn init(args: &InitArgs, ctx: &BreakGlassContext<'_>) -> Result<(), BreakGlassError> {
    let (terminal, kits) = (&ctx.terminal, KitStore::new(ctx.paths));
    check_writable(&args.out)?;
    let mut spec = kit_spec(args, ctx)?;
    // If the server is the issuer's gateway, the kit stores that URL only as its server, and has no `issuer`.
    let gateway_url = spec
        .server
        .as_mut()
        .and_then(|Server { url, issuer, .. }| issuer.take_if(|issuer| same_url(issuer, url)));
    spec.check()?;
    let stored_kits = kits
        .all()?
        .into_iter()
        .filter_map(|(path, kit)| Some((path, kit.ok()?)));
    let previous_kits: Vec<_> = stored_kits
        .filter(|(_, kit)| kit.payload().cluster == spec.cluster)
        .collect();
    if !previous_kits.is_empty() && !args.rotate {
        return Err(BreakGlassError::Usage(format!(
            "this machine already has a kit for {}; to change holders or replace lost shares, create a new CA with --rotate",
            Escaped(&spec.cluster)
        )));
    }
    terminal.say(
        "An attacker could have sent you a key in a holder's name. Call each holder and compare the keys. To get the fingerprint of an \
         SSH key, run `ssh-keygen -lf FILE.pub`. For any other key longer than 100 characters, run `printf %s KEY | sha256sum`.",
    );
    for holder in spec.holders.iter().filter(|holder| !holder.lock.is_passphrase()) {
        terminal.print_table(&[(holder.name.as_str(), holder.lock.fingerprints().join("\n"))]);
        if !terminal.prompt_yes_no(&format!("Does this match the key that {} has?", holder.name))? {
            return Err(BreakGlassError::Declined);
        }
    }
    let (kit, shares) = generate(spec, &mut OsRng)?;
    // Encrypt all shares before writing any file, so that an interrupted `init` leaves nothing behind.
    let prompter = Arc::clone(terminal) as Arc<dyn Prompter>;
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
    let path = kits.save(&kit)?;
    ctx.log_event(Event::Made {
        kit: kit.hash(),
        cluster: kit.payload().cluster.clone(),
    });
    terminal.say(&next_steps(&kit, gateway_url.is_some(), &path, &files));
    for (path, previous_kit) in previous_kits {
        terminal.say(&format!(
            "\nThe previous kit still grants access while it is listed in the issuer's `breakGlass` setting, or while its CA (ID {}) is in \
             the API server's client CA bundle. After a successful drill with the new kit, remove the previous kit from both places, have \
             the holders delete its share files, and delete {}.",
            previous_kit.ca_id(),
            escape::path(&path)
        ));
    }
    Ok(())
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

fn next_steps(
    kit: &Kit,
    is_for_gateway: bool,
    stored_kit_path: &Path,
    files: &[(PathBuf, String)],
) -> String {
    let share_paths = files[1..]
        .iter()
        .map(|(path, _)| format!("  {}", escape::path(path)));
    let share_paths: Vec<_> = share_paths.collect();
    let set_kit = format!(
        "or add this to `helm upgrade`. Helm replaces the whole list, so pass each kit that must keep working too, with its own \
         index:\n     --set-file 'breakGlass[0].kit'={}",
        argument(&files[0].0.to_string_lossy(), "KIT")
    );
    let trust_step = if kit.payload().fleet {
        format!(
            "opt in at each gateway: add the kit with `fleet: true` to `breakGlass` in issuer.yaml,\n     {set_kit} --set \
             'breakGlass[0].fleet=true'"
        )
    } else if is_for_gateway {
        format!("configure the gateway with the kit: add it to `breakGlass` in issuer.yaml,\n     {set_kit}")
    } else {
        "bind the group gatepass:break-glass to a ClusterRole (see deploy/break-glass in the Gatepass repository), and append the output \
         of this command to the API server's --client-ca-file:\n     kubectl gatepass break-glass verify --ca"
            .into()
    };
    let selection = if kit.payload().fleet {
        " --all-contexts"
    } else {
        ""
    };
    format!(
        "\nCreated the kit for {}. These verification words identify it:\n\n    {}\n\nNext steps:\n  1. give each holder only their \
         own share file, then delete it from this machine:\n{}\n     Holders must be able to reach their share file and its key while \
         your identity provider is down.\n  2. {trust_step}\n  3. run drills until every holder has taken part in one: kubectl gatepass \
         break-glass drill{selection}\n  4. print the emergency runbook: kubectl gatepass break-glass \
         verify --print\nThe kit is not secret. Anyone who may need emergency access should store a copy: \
         kubectl gatepass break-glass verify {} --keep",
        Escaped(&kit.payload().cluster),
        kit.words(),
        share_paths.join("\n"),
        argument(&stored_kit_path.to_string_lossy(), "KIT"),
    )
}

fn kit_spec(args: &InitArgs, ctx: &BreakGlassContext<'_>) -> Result<KitSpec, BreakGlassError> {
    let (cluster, server) = match &args.fleet {
        Some(name) => (name.clone(), None),
        None => {
            let ClusterEntry { name, mut server } = cluster_entry(args, ctx)?;
            server.issuer = args.issuer.clone().or(server.issuer);
            (args.cluster.clone().unwrap_or(name), Some(server))
        }
    };
    let mut holders: Vec<(Name, Vec<String>)> = Vec::new();
    for text in &args.holders {
        let (name, key) = parse_holder(text)?;
        match holders.iter_mut().find(|(other, _)| *other == name) {
            Some((_, keys)) => keys.push(key),
            None => holders.push((name, vec![key])),
        }
    }
    let holders = holders
        .into_iter()
        .map(|(name, keys)| match Recipients::parse(&keys) {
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
fn cluster_entry(args: &InitArgs, ctx: &BreakGlassContext<'_>) -> Result<ClusterEntry, BreakGlassError> {
    let (Some(url), Some(ca_file)) = (&args.server, &args.server_ca) else {
        return ClusterEntry::current(ctx.settings.proxy_ca.as_deref());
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

/// Parses `NAME=KEY`. A key that ends in `.pub` is the path of a file that contains the key.
fn parse_holder(text: &str) -> Result<(Name, String), BreakGlassError> {
    let Some((name, key)) = text.split_once('=') else {
        return Err(BreakGlassError::Usage(format!(
            "invalid holder {}: expected NAME=KEY",
            Escaped(text)
        )));
    };
    let name = Name::try_from(name.to_owned())?;
    match key.ends_with(".pub") {
        true => Ok((name, read_text(key.as_ref())?.trim().to_owned())),
        false => Ok((name, key.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
