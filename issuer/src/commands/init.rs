//! The `init` command: writes an initial configuration with its keys and certificates.

mod addresses;
mod apiserver;
mod cluster;
mod template;

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use addresses::Addresses;
use aws_lc_rs::rand::SecureRandom;
pub use cluster::ClusterError;
use gatepass_api::ApiServer;
use gatepass_core::timestamp::Timestamp;
use gatepass_text::Reader;

use crate::ca::keys::{self, GenerateError, OutputFile};
use crate::ca::pki;
use crate::cli::InitArgs;
use crate::config::kubeconfig::setup_line;
use crate::config::{InvalidSetting, RuntimeConfig};

#[derive(Debug, thiserror::Error)]
pub enum InitError {
    #[error("{0} is not empty, and `init` never overwrites files: choose another --dir")]
    NotEmpty(PathBuf),
    #[error("{0}: {1}")]
    Io(PathBuf, io::Error),
    /// The `--idp-ca` file does not contain valid PEM certificates.
    #[error("{}: expected PEM-encoded X.509 certificates", .0.display())]
    NoCertificate(PathBuf),
    #[error(transparent)]
    Generate(#[from] GenerateError),
    #[error("failed to start the async runtime: {0}")]
    Runtime(io::Error),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("these options produce an invalid configuration: {0}")]
    Options(InvalidSetting),
}

/// The subdirectory of `--dir` for the API server's files.
const API_SERVER_DIR: &str = "apiserver";
const API_SERVER_CA: &str = "api-server-ca.crt";
/// The file for the issuer's own kubeconfig.
const ISSUER_KUBECONFIG: &str = "issuer.kubeconfig";

/// Values that `init` derives or discovers.
struct Discovered {
    cluster_id: String,
    addresses: Addresses,
    /// The API server to write into users' kubeconfigs.
    api_server: Option<ApiServer>,
    idp_ca: Option<String>,
    /// The groups that `init` bound to `cluster-admin`.
    admin_groups: Vec<&'static str>,
}

/// Writes all files and returns the next steps for the operator.
pub fn init(
    options: &InitArgs,
    now: Timestamp,
    random: &dyn SecureRandom,
) -> Result<String, InitError> {
    if fs::read_dir(&options.dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(InitError::NotEmpty(options.dir.clone()));
    }
    let idp_ca = options.idp_ca.as_deref().map(read_ca_bundle).transpose()?;
    let cluster_id = keys::unique_name(&options.cluster, random)?;
    let addresses = Addresses::new(options);
    let mut outputs = keys::generate(&addresses.webhook_host_port(), now, random)?;
    let admin_kubeconfig = options.kubeconfig.as_deref();
    let cluster = admin_kubeconfig
        .map(|file| Ok::<_, InitError>(run_blocking(cluster::prepare(file, options, now))??));
    let cluster = cluster.transpose()?;

    outputs.extend(apiserver::files(options, cluster.as_ref()));
    if options.gateway {
        outputs.retain(|output| {
            !output.name.starts_with(API_SERVER_DIR) && !output.name.starts_with("webhook")
        });
    }
    let mut api_server = None;
    let mut admin_groups = Vec::new();
    if let Some(cluster) = cluster {
        admin_groups = cluster.admin_groups;
        outputs.push(OutputFile::secret(ISSUER_KUBECONFIG, cluster.kubeconfig));
        if !options.gateway {
            let ca = cluster.api_server.certificate_authority.clone();
            outputs.extend(ca.map(|ca| OutputFile::public(API_SERVER_CA, ca)));
            api_server = Some(cluster.api_server);
        }
    }
    if let Some(url) = &options.api_server {
        api_server = Some(ApiServer {
            url: url.clone(),
            certificate_authority: api_server.and_then(|server| server.certificate_authority),
        });
    }
    let discovered = Discovered {
        cluster_id,
        addresses,
        api_server,
        idp_ca,
        admin_groups,
    };
    // Write issuer.yaml last, so that its presence shows that all other files were written.
    outputs.push(OutputFile::public(
        "issuer.yaml",
        template::render(options, &discovered),
    ));
    write_files(&options.dir, &outputs)?;
    match RuntimeConfig::load(&options.dir.join("issuer.yaml"), now) {
        Ok(RuntimeConfig { cluster, .. }) => {
            let line = setup_line(&cluster.url, cluster.issuer_ca.as_deref());
            Ok(template::next_steps(options, &discovered, &line))
        }
        // The generated configuration does not load, so an option has an invalid value.
        Err(error) => {
            // Keep the directory itself: it may be a symlink or may have existed before.
            for output in &outputs {
                drop(fs::remove_file(options.dir.join(output.name)));
            }
            drop(fs::remove_dir(options.dir.join(API_SERVER_DIR)));
            Err(InitError::Options(error.problem))
        }
    }
}

/// Runs a future on a new Tokio runtime. Runtimes cannot be nested, so async code can call `init`
/// only without `--kubeconfig`, which is the only option that needs a runtime.
fn run_blocking<T>(future: impl Future<Output = T>) -> Result<T, InitError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    Ok(runtime.map_err(InitError::Runtime)?.block_on(future))
}

fn read_ca_bundle(path: &Path) -> Result<String, InitError> {
    let text = Reader::SMALL
        .lossy()
        .read(path)
        .map_err(|error| InitError::Io(path.to_owned(), error))?;
    pki::extract_certificates(text.as_bytes())
        .ok_or_else(|| InitError::NoCertificate(path.to_owned()))
}

fn write_files(dir: &Path, outputs: &[OutputFile]) -> Result<(), InitError> {
    let io_error = |path: &Path| {
        let path = path.to_owned();
        move |error| InitError::Io(path, error)
    };
    for output in outputs {
        let path = dir.join(output.name);
        let parent = path.parent().expect("the path is inside `dir`");
        let mut dir_builder = fs::DirBuilder::new();
        dir_builder.recursive(true).mode(0o700);
        dir_builder.create(parent).map_err(io_error(parent))?;
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(output.mode)
            .open(&path)
            .map_err(io_error(&path))?;
        file.write_all(output.content.as_bytes())
            .and_then(|()| file.sync_all())
            .map_err(io_error(&path))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
