"""Installs etcd, kube-apiserver and kubectl, and links them as target/kubernetes/default."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

from .sources import TARGET, SetupError, from_archive, from_conda, link, output_of, remove, run_script, say

DIRECTORY = TARGET / "kubernetes"
DEFAULT = DIRECTORY / "default"
NEWEST = DIRECTORY / "1.37"
PREBUILT_VERSION = "1.34"
OLDEST_VERSION = "1.30"

# The versions that all tests pass with. An older etcd cannot report watch progress, and an older
# API server reads no UID from a certificate.
PROGRAMS = {"etcd": (3, 5, 13), "kube-apiserver": (1, 33, 0), "kubectl": (1, 33, 0)}


def install() -> None:
    link(DEFAULT, from_environment() or from_path() or download(PREBUILT_VERSION) or build())


def install_oldest() -> None:
    if not download(OLDEST_VERSION):
        raise SetupError(f"Kubernetes {OLDEST_VERSION} is missing: install setup-envtest or micromamba")


def link_newest() -> None:
    link(TARGET / "node", NEWEST if is_complete(NEWEST) else DEFAULT)


def is_complete(directory: Path) -> bool:
    return all(os.access(directory / program, os.X_OK) for program in PROGRAMS)


def version_of(program: Path) -> tuple[int, ...]:
    """Returns an empty tuple if the program does not run on this machine."""
    arguments = ["version", "--client"] if program.name == "kubectl" else ["--version"]
    found = re.search(r"(\d+)\.(\d+)\.(\d+)", output_of(program, *arguments))
    return tuple(map(int, found.groups())) if found else ()


def from_environment() -> Path | None:
    assets = os.environ.get("KUBEBUILDER_ASSETS")
    if not assets:
        return None

    if not is_complete(Path(assets)):
        raise SetupError(f"KUBEBUILDER_ASSETS lacks one of {', '.join(PROGRAMS)}: add it, or unset the variable")
    return Path(assets)


def from_path() -> Path | None:
    directory = DIRECTORY / "installed"
    for program, minimum in PROGRAMS.items():
        found = shutil.which(program)
        if not found or version_of(Path(found)) < minimum:
            return None

        directory.mkdir(exist_ok=True)
        link(directory / program, Path(found))
    return directory


def download(version: str) -> Path | None:
    directory = DIRECTORY / version
    if is_complete(directory):
        return directory

    remove(directory)
    for candidate in candidates(version):
        if all(version_of(candidate / program) for program in PROGRAMS):
            link(directory, candidate)
            return directory
        say(f"the programs in {candidate} do not run on this machine")
    return None


def candidates(version: str) -> Iterator[Path]:
    """Downloads from one source after the other, for as long as the caller asks for more."""
    if shutil.which("setup-envtest"):
        say(f"downloading Kubernetes {version} with setup-envtest")
        if path := output_of("setup-envtest", "use", "-p", "path", f"{version}.x"):
            yield Path(path)

    packages = [f"kubernetes-server={version}", f"kubernetes-client={version}", "etcd"]
    for prefix in from_conda(DIRECTORY / f"conda-{version}", *packages):
        disable_watch_list(prefix / "bin/kube-apiserver")
        yield prefix / "bin"

    for directory in from_archive(f"kubernetes-{version}"):
        yield directory / "envtest"


def disable_watch_list(api_server: Path) -> None:
    """conda-forge's etcd 3.4.16 cannot report watch progress, for which WatchList would wait."""
    binary = shlex.quote(str(api_server.rename(api_server.with_suffix(".bin"))))
    api_server.write_text(f'#!/bin/sh\nexec {binary} --feature-gates=WatchList=false "$@"\n')
    api_server.chmod(0o755)


def build() -> Path:
    if not shutil.which("go"):
        raise SetupError(
            "no Kubernetes control plane could be downloaded. You can also set KUBEBUILDER_ASSETS "
            "to the directory of one, or install Go 1.26 to build one"
        )

    run_script("component", "kubernetes/control-plane")
    return DIRECTORY / "control-plane"
