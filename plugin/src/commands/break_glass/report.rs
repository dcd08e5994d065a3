//! `report`: prints the break-glass logs and verifies who signed each request.

use std::io::Write;

use gatepass_ceremony::log;
use gatepass_client::error::Error;

use super::BreakGlassContext;
use crate::break_glass::error::BreakGlassError;
use crate::break_glass::files::read_log;
use crate::break_glass::kits::{self, KitStore};
use crate::break_glass::log_file;
use crate::cli::break_glass::ReportArgs;

pub(super) fn report(
    args: &ReportArgs,
    ctx: &BreakGlassContext<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let mut kits = KitStore::new(ctx.paths).usable()?;
    for path in &args.kits {
        kits.push(kits::read(path)?);
    }
    let mut report = log::Report::default();
    report.add("this machine", &log_file::read(ctx.paths)?, &kits);
    for path in &args.logs {
        report.add(&path.display().to_string(), &read_log(path)?, &kits);
    }
    write!(out, "{report}").map_err(Error::Output)?;
    if report.findings().is_empty() {
        Ok(())
    } else {
        Err(BreakGlassError::SuspiciousLog.into())
    }
}
