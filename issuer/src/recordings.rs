//! Session recordings at rest. The gateway writes them, and `gatepass-issuer recordings` reads
//! them.
//!
//! A recording is an asciicast v2 file that is split into segments at line boundaries. Each segment
//! is a separate file that is encrypted with age, and the first contains only the header. Segments
//! are never modified, so a recording stays readable if its replica is killed.
//!
//! | module | contents |
//! |---|---|
//! | `cast` | the plaintext: header, metadata and events |
//! | `keys` | encryption and decryption |
//! | `storage` | directories and buckets, and the names of segments in them |

pub(crate) mod cast;
pub(crate) mod keys;
pub(crate) mod storage;
