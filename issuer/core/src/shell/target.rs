//! Recognizes the URLs of `exec`, `attach` and `port-forward` requests. This module must interpret
//! a URL as the API server does, or a client could open a shell that is not recorded.

use crate::policy::request_info::{RequestInfo, flag, query_pairs};

/// The kubelet's endpoints that reach a container's processes.
const KUBELET_SHELL_ENDPOINTS: [&str; 3] = ["exec", "attach", "run"];

/// The target of a request that connects to a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    Shell(Shell),
    PortForward(Pod),
    /// A path that may reach a shell by another route: through `nodes/proxy`, or after some proxy
    /// resolves its `..` segments.
    IndirectShell,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    pub namespace: String,
    pub name: String,
}

/// An `exec` or `attach` request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shell {
    pub pod: Pod,
    /// `None` selects the pod's only container.
    pub container: Option<String>,
    /// `None` for `attach`.
    pub command: Option<Vec<String>>,
    pub stdin: bool,
    pub stdout: bool,
    /// Whether the client requested a terminal. For `attach`, the kubelet ignores this and follows
    /// the container's spec.
    pub tty: bool,
}

impl Target {
    /// Returns `None` for any other request. Unlike the API server's authorizer, this skips empty
    /// segments, which a proxy may remove.
    pub fn of(request: &RequestInfo<'_>) -> Option<Self> {
        let parts: Vec<&str> = request
            .path
            .split('/')
            .filter(|part| !part.is_empty())
            .collect();

        if parts.contains(&"..") || parts.contains(&".") {
            return has_shell_endpoint(&parts).then_some(Self::IndirectShell);
        }

        let ["api", _version, ref resource @ ..] = parts[..] else {
            return None;
        };

        match *resource {
            ["nodes", _name, "proxy", ref rest @ ..] => {
                has_shell_endpoint(rest).then_some(Self::IndirectShell)
            }
            ["namespaces", namespace, "pods", name, subresource, ..] => {
                let pod = || Pod {
                    namespace: namespace.to_owned(),
                    name: name.to_owned(),
                };
                match subresource {
                    "exec" => Some(Self::Shell(Shell::new(pod(), request.query, true))),
                    "attach" => Some(Self::Shell(Shell::new(pod(), request.query, false))),
                    "portforward" => Some(Self::PortForward(pod())),
                    _ => None,
                }
            }
            _ => None,
        }
    }
}

impl Shell {
    fn new(pod: Pod, query: &str, is_exec: bool) -> Self {
        let values = |key: &'static str| {
            query_pairs(query)
                .filter(move |(name, _)| name == key)
                .map(|(_, value)| value.into_owned())
        };

        Self {
            pod,
            container: values("container").next().filter(|name| !name.is_empty()),
            command: is_exec.then(|| values("command").collect()),
            stdin: flag(query, "stdin"),
            stdout: flag(query, "stdout"),
            tty: flag(query, "tty"),
        }
    }
}

fn has_shell_endpoint(parts: &[&str]) -> bool {
    parts
        .iter()
        .any(|part| KUBELET_SHELL_ENDPOINTS.contains(part))
}

#[cfg(test)]
mod tests;
