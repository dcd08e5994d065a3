//! The cryptography of every TLS client and server in both programs.

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{default_provider, kx_group};

/// rustls's defaults for aws-lc-rs, with all of its ML-KEM key exchange groups.
pub fn provider() -> CryptoProvider {
    CryptoProvider {
        // A client sends two key shares: for the first post-quantum group, and for the first
        // classical one. Any other group costs a round trip.
        //
        // A server without X25519MLKEM768 may therefore select P-384 although it supports another
        // ML-KEM group. A slash in OpenSSL's list prevents that: `SecP384r1MLKEM1024/P-384`.
        kx_groups: vec![
            kx_group::X25519MLKEM768,
            kx_group::SECP256R1MLKEM768,
            kx_group::MLKEM1024,
            kx_group::MLKEM768,
            kx_group::SECP384R1,
            // rustls 0.23.49 takes this group for a classical one when it selects key shares. In an
            // earlier position, it would displace the share for servers without ML-KEM.
            kx_group::SECP384R1MLKEM1024,
            kx_group::X25519,
            kx_group::SECP256R1,
        ],
        ..default_provider()
    }
}
