//! The messages of `setup --replace`.

use std::collections::BTreeSet;

use gatepass_api::GROUP_PREFIX;
use gatepass_client::text::escape::{self, Escaped, argument};
use gatepass_client::text::server::same_url;
use gatepass_terminal::Screen;

use super::compare::{Difference, Identity, Namespace, Responses};
use super::kubelogin;
use super::switch::{OldContexts, Switch};
use crate::commands::setup::entries::Names;
use crate::commands::setup::kubeconfig::{Kubeconfig, List};
use crate::commands::setup::yaml_file::YamlFile;
use crate::output::format_table;

pub(super) fn already_switched(context: &str, is_selected: bool) -> String {
    let change = if is_selected {
        "it is now the current context"
    } else {
        "nothing was changed"
    };
    format!(
        "the context {} already uses Gatepass with this issuer; {change}\
         \n  to update the trust and the entry, as after a change of the issuer's CA or identity \
         provider, repeat the command without --replace",
        Escaped(context)
    )
}

/// Lists the contexts and the files that would change.
pub(super) fn plan<'a>(
    switch: &Switch,
    files: impl Iterator<Item = &'a YamlFile>,
    screen: Screen,
) -> String {
    let old = &switch.old;
    let row = |name: &String| [name, old.server(), switch.new_server()].map(str::to_owned);
    let rows = old.names.iter().map(row);
    let table = format_table(["CONTEXT", "OLD SERVER", "NEW SERVER"], rows, screen);

    let mut text = format!("contexts to switch to Gatepass\n{table}files to write");
    for file in files {
        text += &format!("\n  {}", escape::path(&file.path));
    }
    text
}

/// Shows one identity if they are equal, and otherwise both, with each group that differs.
pub(super) fn identities(old: &Identity, new: &Identity, difference: &Difference) -> String {
    if difference.is_empty() {
        return identity("with both kubelogin and Gatepass", new);
    }

    let mut text = [
        identity("with kubelogin", old),
        identity("with Gatepass", new),
    ]
    .join("\n");
    text += "\ndifferences";
    if difference.changes_username {
        text += &row("old username", &old.username);
        text += &row("new username", &new.username);
    }
    for group in &difference.lost_groups {
        text += &row("lost group", group);
    }
    for group in &difference.gained_groups {
        text += &row("gained group", group);
    }
    text
}

/// Leaves out the groups that every user has. Each group gets a line, because a name from a
/// directory may contain commas.
pub(super) fn identity(title: &str, identity: &Identity) -> String {
    let is_common =
        |group: &str| group == "system:authenticated" || group.starts_with(GROUP_PREFIX);
    let mut groups = identity.groups.iter().filter(|group| !is_common(group));

    let mut text = title.to_owned() + &row("username", &identity.username);
    text += &row("groups", groups.next().map_or("(none)", String::as_str));
    for group in groups {
        text += &row("", group);
    }
    text
}

pub(super) fn uids(responses: &Responses) -> String {
    let describe = |response: &Namespace| match response {
        Namespace::Uid(uid) => uid.clone(),
        Namespace::Forbidden => "(you may not read it)".into(),
        Namespace::NotFound => "(the namespace does not exist)".into(),
    };

    format!(
        "UID of the namespace {}{}{}",
        Escaped(&responses.namespace),
        row("with kubelogin", &describe(&responses.old)),
        row("with Gatepass", &describe(&responses.new))
    )
}

pub(super) fn servers(switch: &Switch) -> String {
    format!(
        "continue only if both of these servers are for the cluster {}{}{}",
        Escaped(&switch.cluster_title),
        row("with kubelogin", switch.old.server()),
        row("with Gatepass", switch.new_server())
    )
}

fn row(label: &str, value: &str) -> String {
    format!("\n  {label:<19}{}", Escaped(value))
}

/// Builds the commands that the user may run next, each on a line of its own.
#[derive(Clone, Copy)]
pub(super) struct Commands<'a> {
    pub(super) issuer: &'a str,
    /// The value of `--kubeconfig`.
    pub(super) kubeconfig: Option<&'a str>,
}

impl Commands<'_> {
    /// Completes a hint with the way to switch by hand. `added` names the entries that `setup`
    /// writes to `kubeconfig` without `--replace`.
    pub(super) fn manual_steps(
        &self,
        context: &str,
        switch: &Switch,
        added: &Names,
        kubeconfig: &Kubeconfig,
    ) -> String {
        if switch.conflicts_with(added, kubeconfig) {
            return format!(
                "edit your kubeconfig by hand. Without --replace, setup would use the cluster {} \
                 and the user {}, but one of them exists with another address or profile",
                Escaped(&added.cluster),
                Escaped(&added.user)
            );
        }

        let entries = [("cluster", &*added.cluster), ("user", &*added.user)];
        let mut steps = vec![self.setup(context)];
        for name in &switch.old.names {
            steps.push(self.kubectl("config set-context", &[name], &entries));
        }

        // This step comes last, because a shell runs the lines that follow an unfilled placeholder.
        if let Some(url) = switch.old.proxy_url() {
            // Users send this output to others, so it must not contain the proxy's password.
            let url = if url.contains('@') {
                "<URL>".into()
            } else {
                argument(url, "<URL>")
            };
            let command = self.kubectl("config set-cluster", &[&added.cluster], &[]);
            steps.push(format!("{command} --proxy-url={url}"));
        }

        // A pasted block must not change the context after a failure. Windows PowerShell has no `&&`.
        let steps = steps.join(if cfg!(windows) { "" } else { " &&" });
        format!("switch by hand, stopping if a command fails:{steps}")
    }

    /// Says how to undo the switch, which contexts still use kubelogin, and how to delete what no
    /// context in `kubeconfig` needs.
    pub(super) fn after_switch(&self, switch: &Switch, kubeconfig: &Kubeconfig) -> String {
        let old = &switch.old;
        let mut text = match old.names.len() {
            1 => "done; the context now uses Gatepass".to_owned(),
            count => format!("done; {count} contexts now use Gatepass"),
        };

        text += "\n\nto undo the switch, run:";
        let entries = [("cluster", &*old.cluster_name), ("user", &*old.user_name)];
        for name in &old.names {
            text += &self.kubectl("config set-context", &[name], &entries);
        }

        text += &self.remaining_contexts(switch, kubeconfig);

        let cleanup = self.cleanup(old, [kubeconfig, &switch.excluded_files]);
        if !cleanup.is_empty() {
            text += "\n\nonce you are sure, delete what this kubeconfig no longer needs:";
            text += &cleanup;
        }
        text
    }

    /// Includes the contexts that kubectl sees only when their file is used alone.
    fn remaining_contexts(&self, switch: &Switch, kubeconfig: &Kubeconfig) -> String {
        let visible = kubelogin::contexts(kubeconfig);
        let mut remaining: Vec<_> = visible.iter().map(|it| (it.clone(), None)).collect();
        for (path, file) in kubeconfig
            .single_files()
            .chain(switch.excluded_files.single_files())
        {
            let contexts = kubelogin::contexts(&file).into_iter();
            let hidden = contexts.filter(|context| !visible.contains(context));
            remaining.extend(hidden.map(|context| (context, Some(path.to_string_lossy()))));
        }

        let mut commands = String::new();
        let mut other_names = BTreeSet::new();
        for ((name, server), path) in &remaining {
            if same_url(server, switch.old.server()) {
                let kubeconfig = path.as_deref().or(self.kubeconfig);
                commands += &Commands {
                    kubeconfig,
                    ..*self
                }
                .setup(name);
                commands += " --replace";
            } else {
                other_names.insert(name.as_str());
            }
        }

        let mut text = String::new();
        if !commands.is_empty() {
            text +=
                "\n\nother contexts for the same server still use kubelogin; to switch them, run:";
            text += &commands;
        }
        if !other_names.is_empty() {
            let names = Vec::from_iter(other_names).join(", ");
            text += "\n\nthese contexts have other servers, and still use kubelogin: ";
            text += &Escaped(names).to_string();
        }
        text
    }

    /// A context counts even if an earlier file hides it, because its file may be used alone.
    fn cleanup(&self, old: &OldContexts, kubeconfigs: [&Kubeconfig; 2]) -> String {
        let entries = |list| {
            (kubeconfigs.iter()).flat_map(move |kubeconfig| kubeconfig.entries_of_all_files(list))
        };
        let is_used = |key: &str, name: &str| {
            entries(List::Contexts).any(|(_, context)| context[key] == name)
        };

        let mut commands = String::new();
        if !is_used("cluster", &old.cluster_name) {
            commands += &self.kubectl("config delete-cluster", &[&old.cluster_name], &[]);
        }
        if !is_used("user", &old.user_name) {
            commands += &self.kubectl("config delete-user", &[&old.user_name], &[]);
        }

        // `clean` deletes the tokens of all clusters.
        let mut users = entries(List::Users);
        if !users.any(|(name, user)| kubelogin::is_run_by(user) && is_used("user", name)) {
            commands += &match kubelogin::clean_command(&old.user) {
                Some(command) => format!("\n    {command}"),
                None => {
                    "\nthen delete the token files in kubelogin's cache directory by hand".into()
                }
            };
        }
        commands
    }

    fn setup(&self, context: &str) -> String {
        let command = format!("gatepass setup {}", argument(self.issuer, "<URL>"));
        self.kubectl(&command, &[], &[("from-kubelogin", context)])
    }

    fn kubectl(&self, command: &str, names: &[&str], options: &[(&str, &str)]) -> String {
        let kubeconfig = self.kubeconfig.map(|path| ("kubeconfig", path));
        let options: String = (options.iter().chain(&kubeconfig))
            .map(|(flag, value)| format!(" --{flag}={}", argument(value, "<NAME>")))
            .collect();

        let looks_like_flag = names.iter().any(|name| name.starts_with('-'));
        let names: String = (names.iter())
            .map(|name| format!(" {}", argument(name, "<NAME>")))
            .collect();
        if looks_like_flag {
            return format!("\n    kubectl {command}{options} --{names}");
        }
        format!("\n    kubectl {command}{names}{options}")
    }
}
