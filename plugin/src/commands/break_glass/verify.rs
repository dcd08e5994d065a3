//! `verify`: verifies and describes a kit, or exports its runbook, CA certificate or kubeconfig.

use std::io::Write;

use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::name::Name;
use gatepass_break_glass::request::format_time;
use gatepass_client::text::escape::{self, Escaped};

use super::{BreakGlassContext, runbook};
use crate::break_glass::error::BreakGlassError;
use crate::break_glass::kits::KitStore;
use crate::break_glass::{kubeconfig_entry, shares};
use crate::cli::break_glass::VerifyArgs;

const FLEET_CA_QUESTION: &str = "This kit is for a fleet, and API servers reject its certificates. \
    Adding its CA to an API server would only let a quorum with a modified program act as any user \
    there. Print the CA certificate anyway?";

const NO_CA: &str = "this kit is only for gateways: its holders sign separately, so it has no CA \
    certificate, and no API server can trust it. To create a kit for an API server, see \
    docs/break-glass.md#cover-an-outage-of-the-issuer";

const SHARE_NOTE: &str = "\nThe encrypted share is well-formed. Only a drill proves that it is \
    unchanged and that your key decrypts it.\n";

pub(super) fn verify(
    args: &VerifyArgs,
    ctx: &BreakGlassContext<'_>,
    out: &mut impl Write,
) -> Result<(), BreakGlassError> {
    let kits = KitStore::new(ctx.paths);
    let (kit, is_share) = match &args.kit {
        Some(path) => shares::read_kit_or_share(path)?,
        None => (kits.select(None, &ctx.terminal)?, false),
    };

    let text = if args.print {
        runbook::render(&kit, ctx.clock.now())
    } else if args.ca {
        let certificate = kit
            .certificate_pem()
            .ok_or_else(|| BreakGlassError::Usage(NO_CA.into()))?;
        if kit.payload().fleet && !ctx.terminal.prompt_yes_no(FLEET_CA_QUESTION)? {
            return Err(BreakGlassError::Declined);
        }
        if args.kit.is_none() {
            ctx.terminal.say(&format!(
                "This is the CA of the stored kit for {}, created {} UTC and held by {}.",
                Escaped(&kit.payload().cluster),
                format_time(kit.payload().created),
                Name::join(kit.holders().map(|(_, name)| name))
            ));
        }
        certificate
    } else if args.kubeconfig {
        kubeconfig_entry::to_yaml(&kit)?
    } else if is_share {
        describe(&kit) + SHARE_NOTE
    } else {
        describe(&kit)
    };
    write!(out, "{text}").map_err(BreakGlassError::Output)?;

    if args.keep {
        let path = kits.save(&kit)?;
        ctx.terminal.say(&format!(
            "A copy of the kit is stored in {}.",
            escape::path(&path)
        ));
    }
    Ok(())
}

fn describe(kit: &Kit) -> String {
    let payload = kit.payload();
    let name = Escaped(&payload.cluster);
    let scope = match kit.server() {
        None => format!("  fleet         {name} (every gateway that opts in)"),
        Some(server) => format!(
            "  cluster       {name} (server {})\n  issuer        {}",
            Escaped(&server.url),
            Escaped(
                server
                    .issuer
                    .as_deref()
                    .unwrap_or("none, or the same URL as the server")
            )
        ),
    };

    let mut lines = vec![
        format!(
            "The kit is valid, but anyone can create a kit. To confirm that it is the \
             right one, compare these words with a holder:\n\n    {}\n",
            kit.words()
        ),
        scope,
        format!("  created       {} UTC", format_time(payload.created)),
        format!(
            "  CA            ID {}, valid until {} UTC",
            kit.ca_id(),
            format_time(kit.validity().end)
        ),
        format!("  algorithm     {}", kit.algorithm()),
        format!("  SHA-256       {}", runbook::fingerprint(kit)),
        format!(
            "  quorum        {} of {} holders:",
            kit.threshold(),
            payload.holders.len()
        ),
    ];
    for holder in &payload.holders {
        let keys = holder.lock.as_strings().join(", ");
        lines.push(format!(
            "    {}, whose share file is encrypted with {}",
            holder.name,
            Escaped(&keys)
        ));
    }

    lines.push(String::new());
    lines.join("\n")
}
