//! The page's filter, which ignores case and accents. The page runs no script, so the issuer
//! applies it.

use icu_normalizer::DecomposingNormalizerBorrowed;
use icu_normalizer::properties::CanonicalCombiningClassMapBorrowed;
use unicase::UniCase;

pub(super) struct Filter {
    pub(super) text: String,
    folded: String,
}

impl Filter {
    pub(super) fn new(text: &str) -> Self {
        let text = text.trim();
        Self {
            text: text.to_owned(),
            folded: fold(text),
        }
    }

    /// Whether one of the fields contains the filter.
    pub(super) fn matches<'a>(&self, fields: impl IntoIterator<Item = &'a String>) -> bool {
        let mut fields = fields.into_iter();
        self.folded.is_empty() || fields.any(|field| fold(field).contains(&self.folded))
    }
}

fn fold(text: &str) -> String {
    let decomposed = DecomposingNormalizerBorrowed::new_nfkd().normalize(text);
    let mut folded = UniCase::new(decomposed).to_folded_case();

    let combining_classes = CanonicalCombiningClassMapBorrowed::new();
    folded.retain(|character| combining_classes.get_u8(character) == 0);
    folded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_case_and_accents() {
        for (filter, name, is_match) in [
            ("jose", "José", true),
            ("Jose\u{301}", "josé", true),
            ("ibrahim", "İbrahim", true),
            ("WEISS", "Weiß", true),
            ("οδυσσευς", "ΟΔΥΣΣΕΎΣ", true),
            ("jose", "Josh", false),
        ] {
            let matches = Filter::new(filter).matches([&name.to_owned()]);
            assert_eq!(matches, is_match, "{filter} {name}");
        }
    }
}
