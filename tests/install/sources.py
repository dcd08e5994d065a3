"""The sources of components: package managers, and the makers' archives in archives.txt."""

from __future__ import annotations

import hashlib
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / "target"


class SetupError(Exception):
    """Says what could not be installed, and what to do next."""


def say(message: str) -> None:
    print(f"setup: {message}", file=sys.stderr, flush=True)


def output_of(*command: str | Path) -> str:
    """Returns a command's output, which is empty if the command is missing or fails."""
    try:
        return subprocess.check_output(command, stderr=subprocess.DEVNULL, text=True).strip()
    except (OSError, subprocess.CalledProcessError):
        return ""


def run_logged(log: Path, *command: str | Path, cwd: Path = ROOT) -> bool:
    with log.open("w") as file:
        status = subprocess.call(command, cwd=cwd, stdout=file, stderr=file)

    if status != 0:
        say(f"{command[0]} failed: see {log.relative_to(ROOT)}")
    return status == 0


def run_script(name: str, *arguments: str) -> None:
    if subprocess.call([ROOT / "tests/install" / name, *arguments]) != 0:
        raise SetupError(f"tests/install/{name} failed: see its messages above")


def remove(path: Path) -> None:
    if path.is_symlink():
        path.unlink()
    elif path.exists():
        shutil.rmtree(path)


def link(name: Path, destination: Path) -> None:
    """Publishes a component. Tests use only such links, so they never see a partial installation."""
    destination = destination.resolve()
    if name.resolve() != destination:
        remove(name)
        name.symlink_to(destination)


def from_conda(prefix: Path, *packages: str) -> Iterator[Path]:
    """Yields an environment from each available conda installer that succeeds."""
    for installer in filter(shutil.which, ("micromamba", "mamba", "conda")):
        say(f"downloading {' '.join(packages)} with {installer}")
        remove(prefix)
        options = ["--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]
        if run_logged(Path(f"{prefix}.log"), installer, "create", *options, "--prefix", prefix, *packages):
            yield prefix


def from_archive(component: str) -> Iterator[Path]:
    """Yields the top directory of the official archive, if one exists and can be downloaded."""
    machine = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
    directory = TARGET / "archives" / component

    for line in (ROOT / "tests/install/archives.txt").read_text().splitlines():
        if line.startswith(f"{component} {sys.platform}-{machine} "):
            url, checksum = line.split()[2:]
            if download_and_unpack(url, checksum, directory):
                yield directory


def download_and_unpack(url: str, checksum: str, directory: Path) -> bool:
    name = url.rpartition("/")[2]
    if mirror := os.environ.get("DOWNLOAD_MIRROR"):
        url = f"{mirror.rstrip('/')}/{name}"

    remove(directory)
    directory.mkdir(parents=True)
    archive = directory / name

    say(f"downloading {url}")
    curl = ["curl", "--fail", "--location", "--progress-bar", "--output", str(archive)]
    limits = ["--connect-timeout", "15", "--speed-time", "30", "--retry", "2"]
    try:
        if subprocess.call([*curl, *limits, "--url", url]) != 0:
            say(f"the download failed. Check the network, or set DOWNLOAD_MIRROR to a URL that has {name}")
            return False

        verify(archive, url, checksum)
        return subprocess.call(["tar", "-xzof", archive, "-C", directory, "--strip-components=1"]) == 0
    finally:
        archive.unlink(missing_ok=True)


def verify(archive: Path, url: str, checksum: str) -> None:
    algorithm, expected = checksum.split(":")
    if hashlib.new(algorithm, archive.read_bytes()).hexdigest() != expected:
        raise SetupError(
            f"{url} does not match its checksum in tests/install/archives.txt, and was discarded. "
            "Try again, or set DOWNLOAD_MIRROR to another source"
        )
