//! Runs kubectl, so that the operator's own kubeconfig applies and kubectl's messages are shown.

use std::io::Write as _;
use std::time::Duration;

use gatepass_api::revocation::Revocation;
use gatepass_api::revocation::stored::{StoredRevocation, is_revocation};
use serde::Deserialize as _;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use time::OffsetDateTime;

use super::{ObjectList, PROBE_PATH, Store, creation_time};
use crate::cli::ConnectionArgs;
use crate::commands::revocation::{RESOURCE, RevocationError};
use crate::kubernetes::api::revocations_path;
use crate::kubernetes::kubectl::{self, Failure, KubectlError, Show};
use crate::kubernetes::refusal::says_revoked;

pub(in crate::commands::revocation) struct Kubectl<'a> {
    connection: &'a ConnectionArgs,
    /// Whether the operator sees the objects that are created, and in which format.
    show_created: Show,
    output: Option<&'a str>,
}

impl<'a> Kubectl<'a> {
    pub(in crate::commands::revocation) fn new(connection: &'a ConnectionArgs) -> Self {
        Self {
            connection,
            show_created: Show::Messages,
            output: None,
        }
    }

    pub(in crate::commands::revocation) fn showing_created(self, output: Option<&'a str>) -> Self {
        Self {
            show_created: Show::Everything,
            output,
            ..self
        }
    }

    /// Reads those of the named revocations that exist. This needs no permission to list.
    pub(in crate::commands::revocation) async fn get(
        &self,
        names: &[String],
    ) -> Result<Vec<StoredRevocation>, RevocationError> {
        let mut flags = vec!["--ignore-not-found", "--"];
        flags.extend(names.iter().map(String::as_str));
        self.run_get(&flags, Show::Messages).await
    }

    async fn run(&self, args: &[&str], show: Show) -> Result<Vec<u8>, KubectlError> {
        kubectl::run_with_retry(self.connection, args, show).await
    }

    async fn run_get(
        &self,
        flags: &[&str],
        show: Show,
    ) -> Result<Vec<StoredRevocation>, RevocationError> {
        let args = [&["get", RESOURCE, "--output=json"], flags].concat();
        let stdout = self.run(&args, show).await?;
        if stdout.is_empty() {
            return Ok(Vec::new());
        }

        // A block must never be deleted unread, because it would then have no replacement.
        let list = kubectl::find_json(&stdout, |list| list["items"].is_array());
        let list = list.and_then(|list| ObjectList::deserialize(list).ok());
        Ok(list.ok_or(RevocationError::UnreadableOutput)?.items)
    }

    async fn run_create(
        &self,
        objects: &[Value],
        flags: &[&str],
        show: Show,
    ) -> Result<Vec<u8>, RevocationError> {
        // To validate a `List`, kubectl would download the schemas of all of the cluster's APIs.
        let objects: Vec<_> = objects.iter().map(Value::to_string).collect();

        // Pass a file instead of standard input, because kubectl needs the terminal if the operator
        // must log in first.
        let file = write_temp_file(&objects.join("\n"))?;
        let path = file.path().to_string_lossy();
        let args = [&["create", "--validate=strict", "-f", &path], flags].concat();
        Ok(self.run(&args, show).await?)
    }

    async fn run_delete(
        &self,
        names: &[String],
        flags: &[&str],
        show: Show,
    ) -> Result<Vec<u8>, KubectlError> {
        let run = async |defaults: &[&str]| {
            // kubectl's own wait confirms nothing, because it treats Forbidden as a success.
            let command = ["delete", "--wait=false"];
            let mut args = [&command, defaults, flags, &[RESOURCE, "--"]].concat();
            args.extend(names.iter().map(String::as_str));
            self.run(&args, show).await
        };

        // This flag overrides a kuberc. An old kubectl has neither.
        match run(&["--interactive=false"]).await {
            Err(error) if error.failure() == Failure::UnknownFlag => run(&[]).await,
            result => result,
        }
    }
}

impl Store for Kubectl<'_> {
    type Error = RevocationError;

    async fn create(&self, objects: &[Value], is_dry_run: bool) -> Result<(), RevocationError> {
        let output = self.output.or(is_dry_run.then_some("yaml"));
        let output = output.map(|output| format!("--output={output}"));
        let dry_run = is_dry_run.then_some("--dry-run=server");
        let flags = Vec::from_iter(dry_run.into_iter().chain(output.as_deref()));

        self.run_create(objects, &flags, self.show_created).await?;
        Ok(())
    }

    async fn server_time(&self, probe: &Revocation) -> Result<OffsetDateTime, RevocationError> {
        let flags = ["--dry-run=server", "--output=json"];
        let stdout = self
            .run_create(&[json!(probe)], &flags, Show::Messages)
            .await?;

        kubectl::find_json(&stdout, is_revocation)
            .and_then(|object| creation_time(&StoredRevocation::from_object(&object)))
            .ok_or(RevocationError::UnreadableOutput)
    }

    async fn wait_for_statuses(
        &self,
        revocations: &[Revocation],
        timeout: Duration,
    ) -> Result<(), String> {
        let timeout = format!("--timeout={}s", timeout.as_secs());
        let mut args = vec!["wait", "--for=condition=Accepted", &timeout, RESOURCE];
        args.extend(revocations.iter().map(|it| it.metadata.name.as_str()));

        // This also fails if the issuer ignores a revocation. The status then says why.
        drop(self.run(&args, Show::Messages).await);
        Ok(())
    }

    async fn read(&self, name: &str) -> Result<Option<StoredRevocation>, String> {
        let get = ["get", RESOURCE, name, "--output=json"];
        let stdout = self.run(&get, Show::Messages).await.unwrap_or_default();
        Ok(serde_json::from_slice(&stdout).ok())
    }

    async fn list(&self) -> Result<Vec<StoredRevocation>, RevocationError> {
        self.run_get(&[], Show::Messages).await
    }

    async fn try_list(&self) -> Option<Vec<StoredRevocation>> {
        self.run_get(&[], Show::Login).await.ok()
    }

    async fn delete(&self, names: &[String]) -> Result<Vec<String>, RevocationError> {
        self.run_delete(names, &[], Show::Everything).await?;
        Ok(names.to_vec())
    }

    async fn existing(&self, mut names: Vec<String>) -> Result<Vec<String>, RevocationError> {
        let flags = ["--dry-run=server", "--ignore-not-found", "--output=name"];
        let stdout = self.run_delete(&names, &flags, Show::Messages).await?;

        let found = String::from_utf8_lossy(&stdout);
        names.retain(|name| {
            let suffix = format!("/{name}");
            found.lines().any(|line| line.ends_with(&suffix))
        });
        Ok(names)
    }

    async fn may_list(&self) -> bool {
        let get = ["get", "--raw", &revocations_path("?limit=1")];
        self.run(&get, Show::Messages).await.is_ok()
    }

    async fn refuses_credential(&self) -> bool {
        let result = self.run(&["get", "--raw", PROBE_PATH], Show::Nothing).await;
        matches!(result, Err(KubectlError::Failed(stderr)) if says_revoked(&stderr))
    }
}

fn write_temp_file(document: &str) -> Result<NamedTempFile, RevocationError> {
    let file_error = |source| RevocationError::File {
        path: std::env::temp_dir(),
        source,
    };
    let mut file = tempfile::Builder::new()
        .prefix("revocation-")
        .suffix(".json")
        .tempfile()
        .map_err(file_error)?;
    write!(file, "{document}").map_err(file_error)?;
    Ok(file)
}
