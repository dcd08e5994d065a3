//! Parses and compares the server URLs of kubeconfigs.

use url::Url;

/// Parses a server URL as kubectl does: `https://` is optional.
pub fn server_url(text: &str) -> Option<Url> {
    let url = Url::parse(text).ok().filter(Url::has_host);
    url.or_else(|| Url::parse(&format!("https://{text}")).ok())
}

/// Whether two URLs refer to the same server after normalization.
pub fn same_url(url: &str, other: &str) -> bool {
    let parts = |text| {
        let url = server_url(text)?;
        let host = url.host_str()?.trim_end_matches('.').to_owned();
        let path = url.path().trim_end_matches('/').to_owned();
        Some((
            url.scheme().to_owned(),
            host,
            url.port_or_known_default(),
            path,
        ))
    };
    url == other || parts(url).is_some_and(|url| Some(url) == parts(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_normalized_urls() {
        let url = "https://issuer.example.com";
        for other in [
            "https://issuer.example.com/",
            "https://issuer.example.com:443",
            "https://Issuer.Example.com.",
            "HTTPS://issuer.example.com:443/",
            "issuer.example.com",
            "issuer.example.com:443",
        ] {
            assert!(same_url(url, other) && same_url(other, url), "{other}");
        }
        for other in [
            "https://issuer.example.com:6443",
            "http://issuer.example.com",
            "https://issuer.example.com/path",
            "https://example.com",
            "",
        ] {
            assert!(!same_url(url, other), "{other}");
        }
    }
}
