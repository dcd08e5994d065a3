use gatepass_client::testing::fake_issuer::fake_server;

use super::*;

const VALID_FILE: &str = "\
clusters:
- name: prod
  url: https://prod.example.com
  caHash: sha256:0707070707070707070707070707070707070707070707070707070707070707
  labels:
    country: no
    version: 1.30
- name: dev
  url: https://dev.example.com/
";

fn parse(bytes: Vec<u8>) -> Result<Vec<Entry>, String> {
    super::parse(&READER.decode(&bytes).map_err(|error| error.to_string())?)
}

fn parse_error(text: &str) -> String {
    parse(text.into()).unwrap_err()
}

#[test]
fn reads_labels_as_written() {
    // YAML could otherwise read `no` as a boolean, and `1.30` as the number 1.3.
    let labels = [("country", "no"), ("version", "1.30")];
    let expected = [
        Entry {
            name: "prod".into(),
            url: IssuerUrl::parse("https://prod.example.com").unwrap(),
            ca_hash: Some([7; 32]),
            labels: labels.map(|(key, value)| (key.into(), value.into())).into(),
        },
        Entry {
            name: "dev".into(),
            url: IssuerUrl::parse("https://dev.example.com").unwrap(),
            ca_hash: None,
            labels: Labels::new(),
        },
    ];
    assert_eq!(parse(VALID_FILE.into()).unwrap(), expected);
}

#[test]
fn accepts_common_encodings_and_json() {
    for (form, bytes) in gatepass_text::saved_forms::of(VALID_FILE) {
        assert_eq!(parse(bytes), parse(VALID_FILE.into()), "{form}");
    }

    let json = serde_json::json!({"clusters": [
        {
            "name": "prod",
            "url": "https://prod.example.com",
            "caHash": format!("sha256:{}", "07".repeat(32)),
            "labels": {"country": "no", "version": "1.30"},
        },
        {"name": "dev", "url": "https://dev.example.com", "caHash": null, "labels": null},
    ]});
    for encoded in [
        [b"# Z\xfcrich, in Windows-1252\n", VALID_FILE.as_bytes()].concat(),
        format!("---\n{VALID_FILE}...\n").into(),
        json.to_string().into(),
        format!("{json:#}").replace("  ", "\t").into(),
    ] {
        let text = String::from_utf8_lossy(&encoded).into_owned();
        assert_eq!(parse(encoded), parse(VALID_FILE.into()), "{text}");
    }
}

#[test]
fn refuses_a_zero_byte() {
    let error = parse_error(&VALID_FILE.replace("name: dev", "name: d\0v"));
    assert!(error.contains("save the file as UTF-8"), "{error}");
}

#[test]
fn errors_name_the_line() {
    for (original, replacement, line) in [
        ("clusters:", "cluster:", 1),
        ("caHash", "cahash", 4),
        ("labels", "label", 5),
        ("name: dev", "name: prod", 8),
        ("name: dev", "name: PROD", 8),
        ("name: dev", "name: d;v", 8),
        ("name: dev", "name: d\u{200b}ev", 8),
        ("name: dev", "name: dev\n  name: test", 9),
        ("dev.example.com/", "prod.example.com/", 9),
        ("https://dev", "http://dev", 9),
        ("  url: https://dev.example.com/\n", "", 8),
        ("sha256:07", "sha256:", 4),
        ("country: no", "country: a b", 6),
        ("country: no", "a b: no", 6),
        ("version: 1.30", "country: se", 7),
        ("version: 1.30", "version: [1]", 7),
        ("- name: dev", "---\nclusters:\n- name: dev", 9),
    ] {
        let error = parse_error(&VALID_FILE.replace(original, replacement));
        assert!(
            error.contains(&format!("line {line}")),
            "{replacement:?}: {error}"
        );
    }
    let latin1 = [
        VALID_FILE.as_bytes(),
        b"- name: z\xfcrich\n  url: https://z\n",
    ]
    .concat();
    assert!(parse(latin1).unwrap_err().starts_with("line 10:"));
}

#[test]
fn truncated_file_is_not_an_empty_fleet() {
    for text in ["", "# clusters\n", "clusters:", "clusters: null", "{}"] {
        let error = parse(text.into()).unwrap_err();
        assert!(error.contains("no list of clusters"), "{error}");
    }
    assert_eq!(parse("clusters: []".into()), Ok(Vec::new()));
}

#[test]
fn limits_clusters_and_labels() {
    let entry = |n| format!("- {{name: c{n}, url: 'https://c{n}', labels: *common}}\n");
    let entries: String = (1..MAX_CLUSTERS).map(entry).collect();
    let largest_file = format!(
        "clusters:\n- {{name: c, url: 'https://c', labels: &common {{env: prod}}}}\n{entries}"
    );
    assert_eq!(
        parse(largest_file.clone().into()).unwrap().len(),
        MAX_CLUSTERS
    );
    let error_for_one_more = parse_error(&(largest_file + &entry(0)));
    assert!(
        error_for_one_more.contains("5000 clusters"),
        "{error_for_one_more}"
    );

    let labels: String = (0..MAX_LABELS).map(|n| format!("    l{n}: x\n")).collect();
    let labelled = VALID_FILE.replace("    version: 1.30\n", &labels);
    assert!(parse_error(&labelled).contains("32 labels"));
}

#[cfg(unix)]
#[test]
fn stops_reading_endless_file() {
    let error = READER.read(Path::new("/dev/zero")).unwrap_err();
    assert!(error.to_string().starts_with(&too_large_message()));
}

#[tokio::test]
async fn download_requires_trusted_server_and_success() {
    let too_long = " ".repeat(MAX_FILE_BYTES + 1);
    let responses = [
        (200, VALID_FILE),
        (404, VALID_FILE),
        (302, VALID_FILE),
        (200, &too_long),
    ];
    let server = fake_server(responses.map(|(status, body)| (status, body.into())).into());
    let url = Url::parse(&server.url).unwrap();
    let get = || download(&url, Trust::only(Some(&server.ca)));
    assert_eq!(get().await, Ok(VALID_FILE.into()));
    for status in ["404", "302"] {
        assert!(get().await.unwrap_err().contains(status));
    }
    assert_eq!(get().await, Err(too_large_message()));

    let untrusted_server = fake_server(vec![(200, VALID_FILE.into())]);
    let result = Source::parse(&untrusted_server.url)
        .unwrap()
        .read(&Settings::default())
        .await;
    assert!(matches!(result, Err(FleetError::Unreadable { .. })));
}

#[tokio::test]
async fn query_is_sent_but_redacted_in_output() {
    let server = fake_server(vec![(200, VALID_FILE.into())]);
    let source = |query| Source::parse(&format!("{}/f?{query}", server.url)).unwrap();
    let signed = source("signature=secret");
    assert!(!signed.as_str().contains("secret"), "{}", signed.as_str());
    assert_ne!(signed.as_str(), source("signature=other").as_str());

    let Source::Url { url, .. } = &signed else {
        panic!("not a URL")
    };
    download(url, Trust::only(Some(&server.ca))).await.unwrap();
    assert_eq!(server.next().path, "/f?signature=secret");
    let error = signed
        .read(&Settings::default())
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("/f?redacted-") && !error.contains("secret"),
        "{error}"
    );
}

#[test]
fn source_is_https_url_or_path() {
    for text in [
        "http://a/fleet.yaml",
        "file:///fleet.yaml",
        "https://me:secret@a/",
        "https://",
        "",
    ] {
        assert!(Source::parse(text).is_err(), "{text}");
    }
    let source = |text| Source::parse(text).unwrap();
    assert_eq!(
        source("./fleet.yaml").as_str(),
        source("fleet.yaml").as_str()
    );
    assert_eq!(source("HTTPS://A:443/f#x").as_str(), "https://a/f");
    assert!(source("https://a/f?signature=1").has_same_location("https://a/f?signature=2"));
    assert!(!source("https://a/f").has_same_location("https://a/g"));
}
