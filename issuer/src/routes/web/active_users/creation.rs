//! Creates the revocation of a form once, even if a double click sends the form twice. Otherwise, the
//! printed command would undo only one of two revocations, and the user would stay out.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use axum::http::StatusCode;
use gatepass_api::revocation::{Revocation, RevocationSpec};
use gatepass_core::token::ids::base32;
use serde_json::json;

use super::api::{self, ApiFailure};
use crate::routes::web::browser_request::BrowserRequest;

/// An older revocation comes from an earlier decision. This must stay far below the minute for
/// which a revocation also denies later logins, or a login in between would survive a new click.
const MAX_REPEAT_AGE: Duration = Duration::from_secs(10);
/// So many times can a session revoke one user, and still be protected from a double click.
const REPEATABLE_NAMES: i64 = 8;

/// Returns the name of the revocation. `session` is that of the operator.
pub(super) async fn create_once(
    browser: &BrowserRequest,
    session: &str,
    spec: &RevocationSpec,
) -> Result<String, ApiFailure> {
    for number in 0..REPEATABLE_NAMES {
        let name = name_for(session, spec, number);
        match create(browser, &name, spec).await {
            Err(failure) if failure.status == StatusCode::CONFLICT => {}
            result => return result.map(|()| name),
        }

        if is_repeated(browser, &name, spec).await? {
            return Ok(name);
        }
    }

    let name = name_for(session, spec, browser.now().to_unix());
    create(browser, &name, spec).await.map(|()| name)
}

async fn create(
    browser: &BrowserRequest,
    name: &str,
    spec: &RevocationSpec,
) -> Result<(), ApiFailure> {
    api::create_revocation(browser, &Revocation::new(name.into(), spec.clone())).await
}

/// The expiry is left out, because it depends on the second in which the form arrives.
fn name_for(session: &str, spec: &RevocationSpec, number: i64) -> String {
    let form = json!([session, spec.target, spec.block_issuance, number]);
    let hash = digest(&SHA256, form.to_string().as_bytes());
    format!("user-{}", base32(&hash.as_ref()[..5]))
}

/// Whether the object with this name has just been created for the same form.
async fn is_repeated(
    browser: &BrowserRequest,
    name: &str,
    spec: &RevocationSpec,
) -> Result<bool, ApiFailure> {
    let found = browser.app.statuses.read_with_age(name).await;
    let found = found.map_err(|detail| ApiFailure {
        status: StatusCode::BAD_GATEWAY,
        detail,
    })?;

    Ok(found.is_some_and(|(stored, age)| stored.has_effect_of(spec) && age <= MAX_REPEAT_AGE))
}
