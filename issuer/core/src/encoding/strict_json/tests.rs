use proptest::prelude::*;

use super::*;

#[test]
fn parses_valid_json_like_serde_json() {
    for text in [
        "{}",
        r#" {"a":[1,-2,0.5,null,true,"é\u0000",{"b":{}}]} "#,
        r#"{"":18446744073709551615}"#,
    ] {
        let expected: Value = serde_json::from_str(text).unwrap();
        assert_eq!(
            Value::Object(parse_object(text.as_bytes()).unwrap()),
            expected
        );
    }
}

#[test]
fn reports_each_json_error() {
    let nested_arrays =
        |levels: usize| format!("{{\"a\":{}{}}}", "[".repeat(levels), "]".repeat(levels));
    let array_of_length = |count: usize| format!("{{\"a\":[{}]}}", vec!["0"; count].join(","));
    for (text, expected) in [
        (String::new(), Some(Error::Syntax)),
        ("{\"a\":1".into(), Some(Error::Syntax)),
        ("{}x".into(), Some(Error::Syntax)),
        ("{\"a\":1e999}".into(), Some(Error::Syntax)),
        ("{\"a\":NaN}".into(), Some(Error::Syntax)),
        ("{\"a\":\"\u{1}\"}".into(), Some(Error::Syntax)),
        ("{'a':1}".into(), Some(Error::Syntax)),
        ("\u{feff}{}".into(), Some(Error::Syntax)),
        (r#"{"a":"\ud800"}"#.into(), Some(Error::Syntax)),
        ("[]".into(), Some(Error::NotAnObject)),
        ("1".into(), Some(Error::NotAnObject)),
        (r#"{"a":1,"a":1}"#.into(), Some(Error::Duplicate)),
        (r#"{"a":1,"\u0061":2}"#.into(), Some(Error::Duplicate)),
        (
            r#"{"x":[{"a":1,"b":2,"a":3}]}"#.into(),
            Some(Error::Duplicate),
        ),
        (nested_arrays(31), None),
        (nested_arrays(32), Some(Error::TooDeep)),
        (nested_arrays(100_000), Some(Error::TooDeep)),
        (array_of_length(10_000), None),
        (array_of_length(10_001), Some(Error::ListTooLong)),
    ] {
        assert_eq!(
            parse_object(text.as_bytes()).err(),
            expected,
            "{}",
            &text[..text.len().min(40)]
        );
    }
    assert_eq!(parse_object(b"{\"a\":\"\xff\"}"), Err(Error::Syntax));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn accepted_bytes_match_serde_json(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(members) = parse_object(&bytes) {
            prop_assert_eq!(
                serde_json::from_slice::<Value>(&bytes).unwrap(),
                Value::Object(members)
            );
        }
    }

    #[test]
    fn accepted_json_like_text_matches_serde_json(
        text in r#"\{("[ab\\u]{0,2}":[\[\]{}0-9a",]{0,9},?){0,3}\}"#,
    ) {
        if let Ok(members) = parse_object(text.as_bytes()) {
            prop_assert_eq!(
                serde_json::from_str::<Value>(&text).unwrap(),
                Value::Object(members)
            );
        }
    }
}
