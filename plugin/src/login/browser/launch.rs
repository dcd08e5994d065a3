//! Opens the login page with a program.

use std::{io, path::Path};

use url::Url;

use crate::system::browse;

/// Opens an https URL with the configured program, else with the first in the variable `BROWSER` that works, else with the desktop's
/// default browser. No shell reads the URL.
pub(super) fn open(configured: Option<&[String]>, variable: Option<&str>, url: &Url) -> io::Result<()> {
    if url.scheme() != "https" {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "a login page must be https",
        ));
    }
    if let Some([program, arguments @ ..]) = configured {
        return browse(program, arguments, url.as_str());
    }
    let mut named = variable.into_iter().flat_map(|variable| variable.split(':'));
    let opens = |command: &str| match words(command, url.as_str()).as_slice() {
        [program, arguments @ .., last] => browse(program, arguments, last).is_ok(),
        _ => false,
    };
    match named.any(opens) {
        true => Ok(()),
        false => open::that_detached(url.as_str()),
    }
}

/// The words of a command in `BROWSER`, as xdg-open and Python read it: the URL takes the place of `%s`, or comes last.
fn words(command: &str, url: &str) -> Vec<String> {
    let mut words: Vec<_> = match Path::new(command).is_file() {
        // The path may have blanks.
        true => vec![command.to_owned()],
        false => command.split_whitespace().map(str::to_owned).collect(),
    };
    if command.contains("%s") {
        for word in &mut words {
            *word = word.trim_matches(['"', '\'']).replace("%s", url);
        }
    } else if !words.is_empty() {
        words.push(url.to_owned());
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_but_https_reaches_a_browser() {
        let command = ["/nonexistent".to_owned()];
        for url in ["http://idp.example/", "file:///etc/passwd", "javascript:alert(1)"] {
            let error = open(Some(&command), None, &Url::parse(url).unwrap()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "{url}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn the_first_program_in_the_variable_that_works_gets_the_url() {
        use std::{fs, process::Command};

        let dir = tempfile::tempdir().unwrap();
        let (program, opened) = (dir.path().join("my browser"), dir.path().join("opened"));
        // Another process writes it. If this one did, a child of another test could have it open, and then it cannot be started.
        let script = dir.path().join("script");
        fs::write(
            &script,
            format!("#!/bin/sh\necho \"$*\" >'{}'\n", opened.display()),
        )
        .unwrap();
        let installed = Command::new("install").args([&script, &program]).status();
        assert!(installed.unwrap().success());
        let short = dir.path().join("browser");
        std::os::unix::fs::symlink(&program, &short).unwrap();
        let (program, short) = (program.display(), short.display());
        let url = "https://idp.example/?a=%73&b=$(id)";
        for (variable, expected) in [
            (program.to_string(), url.to_owned()),
            (format!("{short} --new-window"), format!("--new-window {url}")),
            (format!("{short} '--app=%s' -x"), format!("--app={url} -x")),
            (format!("/nonexistent %s::false:{short}"), url.to_owned()),
        ] {
            open(None, Some(&variable), &Url::parse(url).unwrap()).unwrap();
            assert_eq!(
                fs::read_to_string(&opened).unwrap().trim(),
                expected,
                "{variable}"
            );
            fs::remove_file(&opened).unwrap();
        }
    }
}
