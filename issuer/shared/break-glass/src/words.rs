//! Verification words, which encode the hash of a request or a kit so that two users can compare it
//! in a call.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use bip39::Language;

/// The leading bits of a SHA-256 hash, as words from the BIP-39 English list, at eleven bits per
/// word.
///
/// A request has six words (66 bits), which resists second-preimage attacks. A kit has twelve (132
/// bits), which also resists collision attacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Words<const N: usize = 6>([u16; N]);

impl<const N: usize> Words<N> {
    pub fn from_hash(hash: &[u8; 32]) -> Self {
        Self(std::array::from_fn(|word| {
            (0..11).fold(0, |bits, bit| {
                let position = word * 11 + bit;
                bits << 1 | u16::from(hash[position / 8] >> (7 - position % 8) & 1)
            })
        }))
    }

    /// Whether `typed` consists of these words, with any separators. A word may be cut to four or
    /// more letters, because its first four are unique in the BIP-39 list.
    pub fn matches(&self, typed: &str) -> bool {
        let typed = typed.to_lowercase();
        let typed = typed.split(|c: char| !c.is_alphabetic());
        let typed: Vec<_> = typed.filter(|word| !word.is_empty()).collect();
        let is_match = |(word, typed): (&u16, &&str)| {
            let word = Language::English.word_list()[usize::from(*word)];
            word == *typed || (typed.len() >= 4 && word.starts_with(typed))
        };
        typed.len() == N && self.0.iter().zip(&typed).all(is_match)
    }
}

impl<const N: usize> fmt::Display for Words<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = Language::English.word_list();
        let words = self.0.map(|word| list[usize::from(word)]);
        f.write_str(&words.join(" "))
    }
}

/// SHA-256 of the concatenated parts. Callers that need a domain separator pass it as the first
/// part.
pub fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let hash = digest(&SHA256, &parts.concat());
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_eleven_bits_per_word() {
        assert_eq!(
            Words::<6>::from_hash(&[0; 32]).to_string(),
            "abandon abandon abandon abandon abandon abandon"
        );
        assert_eq!(
            Words::<6>::from_hash(&[255; 32]).to_string(),
            "zoo zoo zoo zoo zoo zoo"
        );
        let mut hash = [0; 32];
        // Bit 10 ends the first word, bit 65 ends the sixth, and bit 66 is unused.
        (hash[1], hash[8]) = (0b0010_0000, 0b0110_0000);
        assert_eq!(
            Words::<6>::from_hash(&hash).to_string(),
            "ability abandon abandon abandon abandon ability"
        );
    }

    #[test]
    fn matches_words_by_four_letter_prefix() {
        let words = Words::<2>([2, 19]);
        assert_eq!(words.to_string(), "able act");
        for typed in ["able act", " ABLE  act ", "1. able, 2. act."] {
            assert!(words.matches(typed), "{typed}");
        }
        for typed in [
            "",
            "able",
            "abl act",
            "able ac",
            "able action",
            "able act act",
            "act able",
            "abler act",
        ] {
            assert!(!words.matches(typed), "{typed}");
        }
        assert!(Words::<1>([0]).matches("aban"));
    }
}
