//! The expected values were computed independently (with Python's hashlib) from the protocol
//! specification.

use super::*;

#[test]
fn subject_id_matches_test_vector() {
    assert_eq!(
        subject_id("https://idp.test", "subject-1"),
        "wgpt3ylysjjcwdof44ls52t7nq"
    );
}

#[test]
fn length_prefix_separates_fields() {
    assert_eq!(
        subject_id("https://idp.tes", "tsubject-1"),
        "xtlxqnrk2kv3jmsijmssdlqiai"
    );
}

#[test]
fn session_id_matches_test_vector() {
    let nonce = "n-0S6_WzA2MjZ0t1c2VyLWNvbW1pdG1lbnQtaGVyZQ";
    assert_eq!(
        session_id("cluster-1", "https://idp.test", "subject-1", nonce),
        "wgpt3ylysjjcwdof44ls52t7nq-nhrfgzxfee7glty55p4hlz7qhi"
    );
}
