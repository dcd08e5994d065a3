//! Fake identity providers and clients that sign tokens, proofs and CSRs, either valid or
//! deliberately invalid. Keys are generated at run time.
//!
//! Apart from [`quorum`], this crate uses no product code, so it is an independent implementation
//! of the protocol:
//!
//! ```
//! use serde_json::json;
//!
//! let idp = fakes::Idp::new("https://idp.test");
//! let session = fakes::ClientSession::new(1_790_000_000);
//! let token = idp.sign("RS256", &json!({"iss": "https://idp.test", "sub": "alice", "nonce": session.nonce()}));
//! let csr = fakes::csr(fakes::CsrKey::P256);
//! let body = json!({"idToken": token, "csr": csr}).to_string();
//! let proof = session.proof("https://issuer.test/v1/certificates", "cluster-1", body.as_bytes(), 1_790_000_001);
//! assert_eq!(proof.split('.').count(), 3);
//! ```

mod csr;
pub mod generated;
mod idp;
mod jose;
mod login;
pub mod quorum;

pub use csr::{CsrKey, csr, csr_der, pem};
pub use idp::{Idp, SigningKey};
pub use jose::{b64, compact, sha256, unb64, unsigned};
pub use login::{ClientSession, SessionKey, nonce, salt};
