//! Subject IDs and session IDs. They are hashes, so every replica derives the same values.

use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::{Encoding, Specification};

/// RFC 4648 base32, lower case, unpadded.
pub fn base32(bytes: &[u8]) -> String {
    static ENCODING: std::sync::LazyLock<Encoding> = std::sync::LazyLock::new(|| {
        let mut specification = Specification::new();
        specification
            .symbols
            .push_str("abcdefghijklmnopqrstuvwxyz234567");
        specification
            .encoding()
            .expect("the alphabet has 32 distinct symbols")
    });

    ENCODING.encode(bytes)
}

/// Passes each field to `feed`, preceded by its length as 4 big-endian bytes, so that no two lists
/// of fields produce the same bytes.
pub(crate) fn length_prefixed<'a>(
    fields: impl IntoIterator<Item = &'a str>,
    mut feed: impl FnMut(&[u8]),
) {
    for field in fields {
        // Fields come from requests of at most 256 KiB and from the configuration.
        let length = u32::try_from(field.len()).expect("a field is far shorter than 4 GiB");
        feed(&length.to_be_bytes());
        feed(field.as_bytes());
    }
}

pub(crate) fn hash(fields: &[&str]) -> String {
    let mut context = Context::new(&SHA256);
    length_prefixed(fields.iter().copied(), |bytes| context.update(bytes));
    base32(&context.finish().as_ref()[..16])
}

/// Identifies one user at one identity provider. It does not change when the user is renamed.
pub fn subject_id(issuer: &str, subject: &str) -> String {
    hash(&[issuer, subject])
}

/// Identifies one login to one cluster. `nonce` is the value of
/// [`Binding::nonce`](crate::token::binding::Binding::nonce).
pub fn session_id(cluster_id: &str, issuer: &str, subject: &str, nonce: &str) -> String {
    let login = hash(&[cluster_id, issuer, subject, nonce]);
    format!("{}-{login}", subject_id(issuer, subject))
}

#[cfg(test)]
mod tests;
