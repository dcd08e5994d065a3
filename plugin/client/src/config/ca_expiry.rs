//! Warns before a pinned CA certificate expires. If the CA was renewed with the same key, the issuer
//! sees no problem, but this machine still has the first certificate.

use pem::Pem;
use time::OffsetDateTime;
use x509_parser::parse_x509_certificate;

use super::trusted_issuers::TrustedIssuer;
use crate::text::escape::Escaped;

pub const HINT: &str = "run the full setup command from your platform team again, with its \
                        --ca-hash or --fleet. If this warning remains, ask them to renew the CA";

/// Returns a warning in the last tenth of the certificate's life.
pub fn warning(pins: &TrustedIssuer, now: OffsetDateTime) -> Option<String> {
    let expiry = imminent_expiry(pins.certificate_authority.as_deref()?, now)?;
    let verb = if expiry < now { "expired" } else { "expires" };

    Some(format!(
        "your copy of the CA certificate of {} {verb} on {}, and an expired CA cannot verify the \
         issuer",
        Escaped(&pins.url),
        expiry.date()
    ))
}

/// Only the certificate that expires last matters, because a bundle keeps the old CA while a new
/// one replaces it.
fn imminent_expiry(bundle: &str, now: OffsetDateTime) -> Option<OffsetDateTime> {
    let blocks = pem::parse_many(bundle).ok()?;
    let (start, end) = blocks
        .iter()
        .filter_map(validity)
        .max_by_key(|(_, end)| *end)?;

    (end - now <= (end - start) / 10).then_some(end)
}

fn validity(block: &Pem) -> Option<(OffsetDateTime, OffsetDateTime)> {
    let (_, certificate) = parse_x509_certificate(block.contents()).ok()?;
    let validity = certificate.validity();
    Some((
        validity.not_before.to_datetime(),
        validity.not_after.to_datetime(),
    ))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    fn day(number: i64) -> OffsetDateTime {
        date_time_ymd(2030, 1, 1) + time::Duration::days(number)
    }

    fn certificate(first_day: i64, last_day: i64) -> String {
        let mut params = CertificateParams::default();
        params.not_before = day(first_day);
        params.not_after = day(last_day);
        params
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
    }

    #[test]
    fn expiry_is_imminent_from_the_last_tenth() {
        let ca = certificate(0, 100);

        assert_eq!(imminent_expiry(&ca, day(89)), None);
        assert_eq!(imminent_expiry(&ca, day(90)), Some(day(100)));
        assert_eq!(imminent_expiry(&ca, day(101)), Some(day(100)));
    }

    #[test]
    fn pinned_successor_ends_the_warning() {
        let bundle = certificate(0, 100) + &certificate(80, 180);
        assert_eq!(imminent_expiry(&bundle, day(95)), None);
    }
}
