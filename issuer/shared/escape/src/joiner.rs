//! The zero-width joiners, which Persian, Sinhala, Hindi and other languages need in their spelling.

use icu_properties::CodePointMapData;
use icu_properties::props::{CanonicalCombiningClass, JoiningType};

const NON_JOINER: char = '\u{200c}';
const JOINER: char = '\u{200d}';

/// The zero-width non-joiner and joiner.
pub const JOINERS: [char; 2] = [NON_JOINER, JOINER];

/// Whether the joiner at `offset` changes the shape of the letters around it, by the rules of
/// RFC 5892, appendices A.1 and A.2. Anywhere else, it would make two names look the same.
pub(crate) fn affects_shape(text: &str, offset: usize) -> bool {
    let (before, rest) = text.split_at(offset);
    if before.ends_with(is_virama) {
        return true;
    }

    let Some(after) = rest.strip_prefix(NON_JOINER) else {
        return false;
    };
    nearest_letter_joins(before.chars().rev(), JoiningType::LeftJoining)
        && nearest_letter_joins(after.chars(), JoiningType::RightJoining)
}

fn is_virama(c: char) -> bool {
    CodePointMapData::<CanonicalCombiningClass>::new().get(c) == CanonicalCombiningClass::Virama
}

fn nearest_letter_joins(chars: impl Iterator<Item = char>, side: JoiningType) -> bool {
    chars
        .map(|c| CodePointMapData::<JoiningType>::new().get(c))
        .find(|joining| *joining != JoiningType::Transparent)
        .is_some_and(|joining| joining == side || joining == JoiningType::DualJoining)
}

#[cfg(test)]
mod tests {
    use crate::{check_typed_name, is_one_line};

    #[test]
    fn accepts_joiners_that_spelling_needs() {
        for name in [
            "برنامه\u{200c}نویسان",
            "خانه\u{654}\u{200c}ام",
            "ශ්\u{200d}රී",
            "क्\u{200c}ष",
            "അവന്\u{200d}",
        ] {
            assert_eq!(check_typed_name(name), Ok(()));
        }
    }

    #[test]
    fn rejects_joiners_without_a_visible_effect() {
        for name in [
            "ad\u{200c}min",
            "ad\u{200d}min",
            "\u{200c}نویسان",
            "برنامه\u{200c}",
            "برنامه\u{200d}نویسان",
            "برنامه\u{200c}\u{200c}نویسان",
            "کار\u{200c}بر",
            "क्\u{200d}\u{200d}ष",
        ] {
            let error = check_typed_name(name).unwrap_err();
            assert!(error.contains("invisible character"), "{error}");
        }
    }

    #[test]
    fn joiners_cannot_extend_a_stack_of_marks() {
        assert!(!is_one_line(&format!("क{}", "\u{94d}\u{200d}".repeat(5))));
    }
}
