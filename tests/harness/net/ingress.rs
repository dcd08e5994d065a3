//! Real reverse proxies in front of the issuer.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use crate::net::http::free_port;
use crate::net::pki::TestCa;
use crate::system::paths::{haproxy, nginx, traefik};
use crate::system::process::{ManagedProcess, StopSignal, until, write_atomically};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    Traefik,
    Nginx,
    Haproxy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Terminates TLS, verifies the issuer's certificate, pools its connections, and sends
    /// `X-Forwarded-For`.
    Terminate,
    /// Passes TLS through, after a PROXY protocol header.
    Passthrough,
}

#[derive(Clone, Copy, Debug)]
pub struct IngressConfig<'a> {
    pub product: Product,
    pub mode: Mode,
    /// Directives for nginx's `server` block, or options for HAProxy's `server` line.
    pub extra: &'a str,
    /// Whether a terminating nginx forwards `Upgrade`.
    pub upgrades: bool,
}

/// A running proxy. Its connections to the issuer come from 127.0.0.1.
pub struct Ingress {
    pub port: u16,
    /// The CA of the certificate that the proxy presents when it terminates TLS, in PEM.
    pub public_ca: String,
    _process: ManagedProcess,
}

/// The ports of the proxy and the issuer.
#[derive(Clone, Copy)]
struct Ports {
    port: u16,
    upstream: u16,
}

impl IngressConfig<'_> {
    pub fn new(product: Product, mode: Mode) -> Self {
        Self {
            product,
            mode,
            extra: "",
            upgrades: true,
        }
    }

    fn configure_traefik(self, dir: &Path, Ports { port, upstream }: Ports) -> Command {
        let routes = match self.mode {
            Mode::Terminate => json!({
                "tls": {"stores": {"default": {"defaultCertificate": {
                    "certFile": "public.crt",
                    "keyFile": "public.key",
                }}}},
                "http": {
                    "routers": {"issuer": {
                        "rule": "Host(`localhost`)",
                        "service": "issuer",
                        "tls": {},
                    }},
                    "serversTransports": {"issuer": {
                        "serverName": "localhost",
                        "rootCAs": ["backend-ca.crt"],
                    }},
                    "services": {"issuer": {"loadBalancer": {
                        "servers": [{"url": format!("https://127.0.0.1:{upstream}")}],
                        "serversTransport": "issuer",
                    }}},
                },
            }),
            Mode::Passthrough => json!({"tcp": {
                "routers": {"issuer": {
                    "rule": "HostSNI(`localhost`)",
                    "service": "issuer",
                    "tls": {"passthrough": true},
                }},
                "serversTransports": {"issuer": {"proxyProtocol": {"version": 2}}},
                "services": {"issuer": {"loadBalancer": {
                    "servers": [{"address": format!("127.0.0.1:{upstream}")}],
                    "serversTransport": "issuer",
                }}},
            }}),
        };
        write_atomically(&dir.join("routes.yaml"), &format!("{routes:#}"));
        let mut command = Command::new(traefik());
        command
            .arg(format!("--entryPoints.main.address=127.0.0.1:{port}"))
            .args([
                "--providers.file.filename=routes.yaml",
                "--providers.file.watch=false",
                "--global.checkNewVersion=false",
                "--global.sendAnonymousUsage=false",
            ]);
        command
    }

    fn configure_nginx(self, dir: &Path, Ports { port, upstream }: Ports) -> Command {
        let (program, extra) = (nginx(), self.extra);
        let upgrade = if self.upgrades { "$http_upgrade" } else { "''" };
        let section = match self.mode {
            Mode::Terminate => {
                let temp_paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
                    .map(|kind| format!("{kind}_temp_path .;"));
                format!(
                    "http {{
  access_log off;
  {}
  map {upgrade} $connection_upgrade {{ default upgrade; '' ''; }}
  upstream issuer {{ server 127.0.0.1:{upstream}; keepalive 8; }}
  server {{
    listen 127.0.0.1:{port} ssl http2;
    ssl_certificate public.crt;
    ssl_certificate_key public.key;
    {extra}
    location / {{
      proxy_pass https://issuer;
      proxy_http_version 1.1;
      proxy_ssl_protocols TLSv1.3;
      proxy_ssl_verify on;
      proxy_ssl_name localhost;
      proxy_ssl_trusted_certificate backend-ca.crt;
      proxy_set_header Upgrade {upgrade};
      proxy_set_header Connection $connection_upgrade;
      proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
      proxy_buffering off;
      proxy_buffer_size 96k;
      proxy_buffers 4 96k;
      proxy_read_timeout 1h;
    }}
  }}
}}",
                    temp_paths.join(" ")
                )
            }
            Mode::Passthrough => format!(
                "stream {{ server {{ listen 127.0.0.1:{port}; proxy_pass 127.0.0.1:{upstream}; \
                 proxy_protocol on; {extra} }} }}"
            ),
        };
        let module: PathBuf = program.with_file_name("../lib/nginx/modules/ngx_stream_module.so");
        let config = format!(
            "load_module {};\ndaemon off;\n\
             master_process off;\npid nginx.pid;\n\
             error_log stderr;\nevents {{}}\n\
             {section}\n",
            module.display()
        );
        write_atomically(&dir.join("nginx.conf"), &config);
        let mut command = Command::new(program);
        command
            .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
            .arg(dir);
        command
    }

    fn configure_haproxy(self, dir: &Path, Ports { port, upstream }: Ports) -> Command {
        let extra = self.extra;
        let section = match self.mode {
            Mode::Terminate => format!(
                "mode http
  bind 127.0.0.1:{port} ssl crt public.pem alpn h2,http/1.1
  option forwardfor
  http-reuse always
  server issuer 127.0.0.1:{upstream} ssl ca-file backend-ca.crt verifyhost localhost alpn h2 {extra}"
            ),
            Mode::Passthrough => {
                format!("bind 127.0.0.1:{port}\n  server issuer 127.0.0.1:{upstream} send-proxy-v2 \
                         {extra}")
            }
        };
        // Use one thread, because each HAProxy thread keeps its own pool of connections to the
        // issuer.
        let config = format!(
            "global\n  nbthread 1\n  maxconn 200\n\
             listen issuer\n  timeout connect 1m\n  timeout client 1h\n  timeout server 1h\n  \
             {section}\n"
        );
        write_atomically(&dir.join("haproxy.cfg"), &config);
        let mut command = Command::new(haproxy());
        command.args(["-f", "haproxy.cfg"]);
        command
    }
}

impl Ingress {
    /// Starts a proxy for the issuer at the port `upstream`. `backend_ca` is the CA of the issuer's
    /// serving certificate. The proxy's files and log are in `dir`.
    pub fn start(dir: &Path, config: IngressConfig<'_>, upstream: u16, backend_ca: &str) -> Self {
        std::fs::create_dir_all(dir).expect("the test directory is writable");
        let (ca, port) = (TestCa::new("public CA"), free_port());
        let public_identity = ca.server();
        public_identity.write(dir, "public");
        write_atomically(
            &dir.join("public.pem"),
            &(public_identity.certificate + &public_identity.key),
        );
        write_atomically(&dir.join("backend-ca.crt"), backend_ca);
        let ports = Ports { port, upstream };
        let mut command = match config.product {
            Product::Traefik => config.configure_traefik(dir, ports),
            Product::Nginx => config.configure_nginx(dir, ports),
            Product::Haproxy => config.configure_haproxy(dir, ports),
        };
        let log = dir.join("proxy.log");
        let mut process = ManagedProcess::spawn(
            "the proxy",
            command.current_dir(dir),
            &log,
            None,
            StopSignal::Kill,
        );
        until("the proxy listens", || {
            assert!(
                process.exit_status().is_none(),
                "the proxy exited: see {}",
                log.display()
            );
            TcpStream::connect(("127.0.0.1", port)).ok()
        });
        Self {
            port,
            public_ca: ca.pem(),
            _process: process,
        }
    }
}
