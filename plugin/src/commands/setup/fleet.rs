//! `setup --fleet`: sets up every cluster that a fleet file lists, with one confirmation.
//!
//! The fleet [`mod@file`] is untrusted. The command contacts each issuer and builds a [`plan`],
//! which compares the issuer's [`pins`] with the previously accepted pins in the [`history`].
//! Nothing is written until the user confirms the [`report`]. [`ownership`] identifies the
//! kubeconfig entries that belong to the fleet.

mod error;
mod file;
mod history;
mod ownership;
mod pins;
mod plan;
mod report;

use std::io::Write;

use error::{ClusterError, FleetError};
use file::{Entry, Source};
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::login::LoginOptions;
use gatepass_client::config::settings::{IssuerUrl, Settings, read_pem};
use gatepass_client::config::trusted_issuers::{TrustedIssuer, TrustedIssuersFile};
use gatepass_client::error::Error;
use gatepass_client::store::Store;
use gatepass_terminal::Screen;
use history::History;
use ownership::Ownership;
use plan::{ContactedIssuer, Plan, Planner};
use report::{Action, SetupReport};

use super::commit::commit;
use super::entries::server_settings;
use super::kubeconfig::Kubeconfig;
use super::yaml_file::prepare_all;
use super::{SetupError, ca, confirm, credentials, exec_command, kubectl_version, kuberc, proxy};
use crate::cli::{FleetArgs, OutputFormat, SetupArgs};
use crate::output::print;
use crate::parallel::for_each_cluster;
use crate::system::System;

/// The settings and services that `setup --fleet` uses.
pub struct FleetSetup<'a> {
    pub command: &'a SetupArgs,
    pub settings: &'a Settings,
    pub system: &'a System<'a>,
}

impl FleetSetup<'_> {
    /// Sets up as many clusters as possible, and then returns an error if any cluster failed.
    pub async fn run(&self, source: &str, out: &mut impl Write) -> Result<(), Error> {
        let source = Source::parse(source)?;
        self.set_up(&source, &source.read(self.settings).await?, out)
            .await
    }

    async fn set_up(
        &self,
        source: &Source,
        fleet_entries: &[Entry],
        out: &mut impl Write,
    ) -> Result<(), Error> {
        let command = self.command;
        let args = &self.command.fleet;
        let selected: Vec<_> = fleet_entries
            .iter()
            .filter(|entry| args.selects(&entry.labels))
            .collect();
        if selected.is_empty() && args.selector.is_some() && !args.prune {
            return Err(FleetError::NoMatch.into());
        }
        let issuers_file = TrustedIssuersFile::new(self.system.paths.state_dir());
        let trusted = issuers_file.all()?;
        let store = self.settings.store(&self.system.paths)?;
        let responses = for_each_cluster(&selected, async |entry| {
            let ctx = self.auth_context(&entry.url, &store);
            contact_issuer(
                &ctx,
                entry,
                command.idp.clone(),
                find_pins(&trusted, &entry.url),
            )
            .await
        })
        .await;

        let program = exec_command::command(self.system.env).await;
        kubectl_version::warn_if_too_old(self.system.env, self.system.ui).await;

        let read_kubeconfig = || Kubeconfig::read(command.kubeconfig.as_deref(), self.system.env);
        let kubeconfig = read_kubeconfig()?;
        let history = History::read(&self.system.paths, source)?;
        let is_first_run = !history.has_confirmed_run()
            && !Ownership::new(&kubeconfig, source.as_str()).has_entries_from(source);

        let edit = |mut kubeconfig: Kubeconfig| -> Result<_, SetupError> {
            let ownership = Ownership::new(&kubeconfig, source.as_str());
            let mut planner = Planner::new(fleet_entries, ownership, &history, &trusted, &program);
            for (entry, response) in selected.iter().zip(&responses) {
                planner.add(entry, response);
            }
            if args.prune {
                planner.prune(args);
            }

            let plan = planner.finish();
            plan.apply_to(&mut kubeconfig, is_first_run);
            let mut files = kubeconfig.into_changed_files();
            files.extend(kuberc::propose_entry(
                self.system.env,
                &program,
                self.system.ui,
            )?);
            Ok((plan, files))
        };
        let (plan, files) = edit(kubeconfig)?;
        for warning in &plan.warnings {
            self.system.ui.say(&format!("kubectl-gatepass: {warning}"));
        }

        let paths: Vec<_> = files.iter().map(|file| file.path.clone()).collect();
        let mut report = SetupReport {
            source: source.as_str(),
            dry_run: command.dry_run,
            applied: false,
            files: paths.iter().map(|path| path.to_string_lossy()).collect(),
            clusters: &plan.rows,
        };

        if command.dry_run {
            print(args.output(), &report, out, |out| {
                let screen = Screen::stdout();
                let summary = report.summary(screen);
                writeln!(out, "{}", screen.unwrap_or_default().wrap_message(&summary))
            })?;
            return Ok(report.check_failures()?);
        }
        self.system.ui.say(&report.summary(Screen::stderr()));
        proxy::show_proxy_ca(self.settings, self.system.ui);

        let mut revised_plan = None;
        let edit_again = || {
            let (revised, files) = edit(read_kubeconfig()?)?;
            if !revised.is_covered_by(&plan) {
                return Err(SetupError::ConcurrentChange);
            }
            revised_plan = Some(revised);
            Ok(files)
        };
        let apply = async {
            if !self.require_consent(&report, is_first_run)? {
                return Ok(());
            }
            let prepared_files = prepare_all(&files)?;
            self.trust(&plan, &history, &trusted, &store)?;
            commit(prepared_files, self.system.ui, edit_again).await
        };
        let apply_result = apply.await;

        let plan = revised_plan.as_ref().unwrap_or(&plan);
        report.clusters = &plan.rows;
        report.applied = apply_result.is_ok();
        if args.output() != OutputFormat::Text {
            print(args.output(), &report, out, |_| Ok(()))?;
        }
        apply_result?;
        if let Some(context) = plan.first_added() {
            self.system.ui.say(&format!(
                "kubectl-gatepass: done; now run: kubectl --context {context} get pods\n  to list \
                 all contexts: kubectl config get-contexts"
            ));
        }
        Ok(report.check_failures()?)
    }

    fn trust(
        &self,
        plan: &Plan,
        history: &History<'_>,
        old_pins: &[TrustedIssuer],
        store: &Store,
    ) -> Result<(), Error> {
        // Write the history first. Otherwise, a failure could leave issuers trusted without a
        // history, and the next run would be treated as a first run, in which `--yes` accepts new
        // clusters.
        let rows = plan.rows.iter();
        history.record(rows.filter_map(|row| Some((&row.name, row.pins.as_ref()?))))?;
        TrustedIssuersFile::new(self.system.paths.state_dir()).save_all(&plan.issuers)?;

        for new in &plan.issuers {
            if let Some(old) = find_pins(old_pins, &new.url) {
                let ctx = self.auth_context(&new.url, store);
                credentials::discard_if_client_changed(&ctx, old, &new.trusted);
            }
        }
        Ok(())
    }

    fn auth_context<'a>(&'a self, issuer: &'a IssuerUrl, store: &'a Store) -> AuthContext<'a> {
        self.system.auth_context(issuer, self.settings, store)
    }

    /// Fails unless the user accepts the whole report, at a prompt or with flags. Returns `false`
    /// if there is nothing to confirm.
    fn require_consent(&self, report: &SetupReport<'_>, is_first_run: bool) -> Result<bool, Error> {
        let FleetArgs {
            allow_new,
            allow_changed,
            ..
        } = self.command.fleet;
        let new = report.count(Action::Add);
        let changed = report.count(Action::Change);

        if self.command.yes {
            let new = if is_first_run || allow_new { 0 } else { new };
            let changed = if allow_changed { 0 } else { changed };
            return match new + changed {
                0 => Ok(true),
                _ => Err(FleetError::NeedsConsent { new, changed }.into()),
            };
        }

        let question = match new + changed {
            0 if report.files.is_empty() => return Ok(false),
            0 => "Update the kubeconfig?",
            _ => "Trust these issuers and update the kubeconfig?",
        };
        confirm(self.system.ui, question)?;
        Ok(true)
    }
}

fn find_pins<'a>(trusted: &'a [TrustedIssuer], url: &IssuerUrl) -> Option<&'a TrustedIssuer> {
    trusted.iter().find(|issuer| issuer.url == url.as_str())
}

/// Fetches the proposed pins from the entry's issuer, without sending a token. `old_pins` has the
/// pins that are already stored for it.
async fn contact_issuer(
    ctx: &AuthContext<'_>,
    entry: &Entry,
    idp: Option<String>,
    old_pins: Option<&TrustedIssuer>,
) -> Result<ContactedIssuer, Error> {
    let settings = ctx.settings.file.issuer_settings(ctx.issuer);
    let ca_file = settings.and_then(|settings| settings.certificate_authority.clone());
    let configured_ca = ca_file.map(read_pem).transpose()?;

    // If the entry has no `caHash`, do not use the pinned CA, because the issuer may have moved to
    // a public CA.
    let ca = match &entry.ca_hash {
        Some(hash) => {
            Some((ca::fetch_by_hash(ctx.issuer, hash).await?).ok_or(ClusterError::CaHashMismatch)?)
        }
        None => configured_ca.clone(),
    };
    ca::check_configured(ctx.issuer, configured_ca.as_deref(), ca.as_deref())?;

    let unknown_ca = ClusterError::UnknownCa.into();
    let args = LoginOptions {
        idp,
        ..LoginOptions::default()
    };
    let (issuer, discovery) = proxy::propose_pins(ctx, ca, &args, old_pins, unknown_ca).await?;
    let mut server =
        (discovery.cluster.api_server.as_ref()).map_or_else(Default::default, server_settings);
    proxy::add_proxy_ca(ctx, &mut server).await;

    Ok(ContactedIssuer {
        issuer,
        discovery,
        server,
    })
}

#[cfg(test)]
mod tests;
