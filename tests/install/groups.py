"""The groups of tests, each with the directories under target/ that `component` installs for it.

`packages` has their Debian packages.
"""

COMPONENTS: dict[str, tuple[str, ...]] = {
    "chart": ("helm3", "helm4"),
    "node": (
        "crds",
        "headlamp",
        "helm3",
        "helm4",
        "k9s",
        "kubernetes/1.37",
        "nanoidp",
        "nginx",
        "registry",
        "releases",
        "seaweedfs",
        "signers",
        "traefik",
    ),
    "tools": (
        "age",
        "helm3",
        "helm4",
        "k9s",
        "keycloak",
        "kubeadm",
        "kubelogin",
        "nanoidp",
        "nginx",
        "nodejs26",
        "opentofu",
        "prometheus",
        "registry",
        "signers",
        "terraform-provider-2",
        "traefik",
    ),
    "platforms": (),
    "release": ("helm3", "helm4", "krew", "nanoidp", "releases", "userlands"),
}
