//! Verifies the proof: a JWT that describes one request and is signed by the client's session key.
//! It is a DPoP proof (RFC 9449) with additional claims.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::ParsedPublicKey;
use data_encoding::BASE64URL_NOPAD;
use gatepass_algorithm::KeyAlgorithm;
use gatepass_api::{PROOF_TYPE, SALT_LEN, Salt, limit};
use serde_json::{Map, Value};

use crate::timestamp::Timestamp;
use crate::token::id_token::keys::ec_point;
use crate::token::jws::{self, UnverifiedJws};

/// The maximum difference between a proof's `iat` and the issuer's clock, in either direction.
const MAX_SKEW: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the request has no `DPoP` header")]
    Missing,
    #[error("the request has more than one `DPoP` header")]
    MultipleHeaders,
    #[error("the `DPoP` header is longer than 8 KiB")]
    TooLarge,
    #[error("the DPoP proof's `jti` claim is longer than 256 bytes")]
    IdTooLarge,
    #[error("the DPoP proof is malformed: {0}")]
    Malformed(#[from] jws::Error),
    #[error("the DPoP proof is malformed: the header parameter `{0}` is missing or invalid")]
    Header(&'static str),
    #[error("the DPoP proof is malformed: the claim `{0}` is missing or invalid")]
    Claim(&'static str),
    #[error("the DPoP proof is not signed by the key in its `jwk` header parameter")]
    BadSignature,
    #[error("the DPoP proof was signed for a different HTTP method (`htm` claim)")]
    WrongMethod,
    #[error("the DPoP proof was signed for a different URL (`htu` claim)")]
    WrongUrl,
    #[error("the DPoP proof was signed for a different cluster (`cluster` claim)")]
    WrongCluster,
    #[error("the DPoP proof was signed for a different request body (`body` claim)")]
    WrongBody,
    #[error(
        "the request's timestamp (`iat` in the DPoP proof) differs from the issuer's clock by more \
         than 60 s"
    )]
    NotFresh,
}

/// The request that a proof must match.
pub struct ExpectedRequest<'a> {
    pub method: &'a str,
    /// The issuer's URL.
    pub issuer: &'a str,
    /// The path relative to that URL.
    pub path: &'a str,
    pub cluster_id: &'a str,
    pub body: &'a [u8],
    pub now: Timestamp,
}

/// A well-formed proof whose signature and claims were not verified.
pub struct UnverifiedProof<'a> {
    jws: UnverifiedJws<'a>,
    algorithm: KeyAlgorithm,
    point: Vec<u8>,
    claims: UnverifiedClaims,
}

struct UnverifiedClaims {
    method: String,
    url: String,
    cluster_id: String,
    body_hash: Vec<u8>,
    issued_at: Timestamp,
    id: String,
    salt: Salt,
    wants_bearer_token: bool,
}

/// A proof that was verified against its request.
#[derive(Debug)]
pub struct VerifiedProof {
    thumbprint: String,
    point: Vec<u8>,
    salt: Salt,
    id: String,
    wants_bearer_token: bool,
}

impl<'a> UnverifiedProof<'a> {
    /// Parses the value of the header `DPoP`, of which there must be exactly one.
    pub fn from_headers(values: &[&'a str]) -> Result<Self, Error> {
        match values {
            [] => Err(Error::Missing),
            [value] => Self::parse(value),
            _ => Err(Error::MultipleHeaders),
        }
    }

    pub fn parse(text: &'a str) -> Result<Self, Error> {
        if text.len() > limit::PROOF {
            return Err(Error::TooLarge);
        }

        let jws = UnverifiedJws::parse(text)?;
        if jws.typ.as_deref() != Some(PROOF_TYPE) {
            return Err(Error::Header("typ"));
        }
        let algorithm = KeyAlgorithm::find(|algorithm| jws.alg == algorithm.jws_name())
            .ok_or(Error::Header("alg"))?;

        let point = jws
            .jwk
            .as_ref()
            .and_then(|jwk| read_point(algorithm, jwk))
            .ok_or(Error::Header("jwk"))?;
        let claims = UnverifiedClaims::read(&jws.payload)?;

        Ok(Self {
            jws,
            algorithm,
            point,
            claims,
        })
    }

    /// Verifies the signature, and that the claims match this request.
    pub fn verify(self, expected: &ExpectedRequest<'_>) -> Result<VerifiedProof, Error> {
        let key = ParsedPublicKey::new(self.algorithm.jws_verification(), &self.point)
            .map_err(|_| Error::BadSignature)?;
        key.verify_sig(self.jws.signing_input, &self.jws.signature)
            .map_err(|_| Error::BadSignature)?;

        let claims = self.claims;
        if claims.method != expected.method {
            return Err(Error::WrongMethod);
        }
        // Compare the URL byte for byte. The client uses exactly the issuer's configured URL, so
        // the normalization of RFC 9449 section 4.3 is not needed.
        if claims.url.strip_prefix(expected.issuer) != Some(expected.path) {
            return Err(Error::WrongUrl);
        }
        if claims.cluster_id != expected.cluster_id {
            return Err(Error::WrongCluster);
        }
        if claims.body_hash != digest(&SHA256, expected.body).as_ref() {
            return Err(Error::WrongBody);
        }

        if claims.issued_at.abs_diff(expected.now) > MAX_SKEW {
            return Err(Error::NotFresh);
        }

        Ok(VerifiedProof {
            thumbprint: thumbprint(self.algorithm, &self.point),
            point: self.point,
            salt: claims.salt,
            id: claims.id,
            wants_bearer_token: claims.wants_bearer_token,
        })
    }
}

impl VerifiedProof {
    /// The nonce that an ID token must carry to be bound to this proof's key and salt.
    pub fn commitment(&self) -> String {
        let preimage = self.salt.commitment_preimage(&self.thumbprint);
        BASE64URL_NOPAD.encode(digest(&SHA256, &preimage).as_ref())
    }

    /// The session key's uncompressed point.
    pub fn point(&self) -> &[u8] {
        &self.point
    }

    /// RFC 7638 thumbprint of the session key, base64url.
    pub fn thumbprint(&self) -> &str {
        &self.thumbprint
    }

    /// The time at which the login began according to the client, in Unix seconds. It is part of
    /// the [`Salt`].
    pub fn login_time(&self) -> u64 {
        self.salt.login_time()
    }

    /// The `jti` claim.
    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn wants_bearer_token(&self) -> bool {
        self.wants_bearer_token
    }
}

impl UnverifiedClaims {
    fn read(claims: &Map<String, Value>) -> Result<Self, Error> {
        let string_claim = |name: &'static str| {
            claims
                .get(name)
                .and_then(Value::as_str)
                .ok_or(Error::Claim(name))
        };
        let base64_claim = |name: &'static str| {
            jws::base64url(string_claim(name)?).map_err(|_| Error::Claim(name))
        };

        let id = string_claim("jti")?;
        if id.is_empty() {
            return Err(Error::Claim("jti"));
        }
        if id.len() > limit::JTI {
            return Err(Error::IdTooLarge);
        }

        let salt: [u8; SALT_LEN] = base64_claim("salt")?
            .try_into()
            .map_err(|_| Error::Claim("salt"))?;

        let body_hash = base64_claim("body")?;
        if body_hash.len() != SHA256.output_len() {
            return Err(Error::Claim("body"));
        }

        let method = string_claim("htm")?;
        let url = string_claim("htu")?;
        let cluster_id = string_claim("cluster")?;
        let Some(issued_at) = claims.get("iat").and_then(Value::as_i64) else {
            return Err(Error::Claim("iat"));
        };
        let wants_bearer_token = match claims.get("bearerToken") {
            Some(value) => value.as_bool().ok_or(Error::Claim("bearerToken"))?,
            None => false,
        };

        Ok(Self {
            method: method.to_owned(),
            url: url.to_owned(),
            cluster_id: cluster_id.to_owned(),
            body_hash,
            issued_at: Timestamp::from_unix(issued_at),
            id: id.to_owned(),
            salt: Salt::from(salt),
            wants_bearer_token,
        })
    }
}

/// Returns `None` unless the key is one for `algorithm`.
fn read_point(algorithm: KeyAlgorithm, jwk: &Map<String, Value>) -> Option<Vec<u8>> {
    let has_member = |name: &str, value: &str| jwk.get(name).is_some_and(|member| member == value);
    if !has_member("kty", "EC") || !has_member("crv", algorithm.curve_name()) {
        return None;
    }

    ec_point(jwk, algorithm.scalar_len())
}

/// The thumbprint of a key (RFC 7638 section 3): the required members in lexical order. It is
/// computed from the key that verified the signature, not from the JSON that was sent.
fn thumbprint(algorithm: KeyAlgorithm, point: &[u8]) -> String {
    let curve = algorithm.curve_name();
    let (x, y) = point[1..].split_at(algorithm.scalar_len());
    let [x, y] = [x, y].map(|coordinate| BASE64URL_NOPAD.encode(coordinate));

    let jwk = format!(r#"{{"crv":"{curve}","kty":"EC","x":"{x}","y":"{y}"}}"#);
    BASE64URL_NOPAD.encode(digest(&SHA256, jwk.as_bytes()).as_ref())
}

#[cfg(test)]
mod tests;
