"""Installs the identity provider in target/idp, and Node.js in target/nodejs if it needs one."""

from __future__ import annotations

import json
import os
import shutil
from itertools import chain

from .sources import ROOT, TARGET, SetupError, from_archive, from_conda, link, output_of, remove, run_logged, say

NODEJS = TARGET / "nodejs"


def install(only_provider: bool) -> None:
    # The harness searches in the same order: see tests/harness/system/paths.rs.
    os.environ["PATH"] = f"{NODEJS / 'bin'}{os.pathsep}{os.environ['PATH']}"
    if not has_suitable_nodejs():
        install_nodejs()

    install_packages(only_provider)


def has_suitable_nodejs() -> bool:
    """oidc-provider calls URL.parse, which Node.js has from 20.18 and 22.1."""
    return output_of("node", "-p", "typeof URL.parse") == "function" and bool(shutil.which("npm"))


def install_nodejs() -> None:
    say("the identity provider needs a recent Node.js with npm, which will be kept in target/")
    remove(NODEJS)

    for candidate in chain(from_conda(TARGET / "conda-nodejs", "nodejs=22"), from_archive("nodejs")):
        link(NODEJS, candidate)
        if has_suitable_nodejs():
            return

        remove(NODEJS)
        say(f"the programs in {candidate} do not run on this machine")

    raise SetupError("no Node.js could be downloaded. You can also install Node.js 22 and npm yourself")


def install_packages(only_provider: bool) -> None:
    """The other packages are a browser driver and client libraries, which are much larger."""
    source, directory = ROOT / "tests/components/idp", TARGET / "idp"
    stamp = directory / "installed-from.json"
    everything = (source / "package-lock.json").read_bytes()
    wanted = b"only the provider of " + everything if only_provider else everything
    if stamp.exists() and stamp.read_bytes() in (everything, wanted):
        return

    say("installing the identity provider's npm packages")
    directory.mkdir(exist_ok=True)
    stamp.unlink(missing_ok=True)
    for name in ("package-lock.json", ".npmrc"):
        shutil.copyfile(source / name, directory / name)

    package = json.loads((source / "package.json").read_text())
    if only_provider:
        package["dependencies"] = {"oidc-provider": package["dependencies"]["oidc-provider"]}
    (directory / "package.json").write_text(json.dumps(package))

    if not run_logged(TARGET / "npm.log", "npm", "ci", "--ignore-scripts", cwd=directory):
        raise SetupError("the identity provider is not installed. Check the network, or set npm_config_registry")
    stamp.write_bytes(wanted)
