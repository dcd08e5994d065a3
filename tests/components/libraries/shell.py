"""Runs `sh -c SCRIPT python-terminal` in a terminal with the official Python client, then pipes a script to `sh -s python-pipe`.

Usage: shell.py POD TERMINAL_SCRIPT PIPED_SCRIPT. Prints what each of the two sessions received, as a JSON array.
"""

import json
import sys

from kubernetes import client, config, stream
from kubernetes.stream.ws_client import RESIZE_CHANNEL, WSClient


def connect(pod: str, command: list[str], *, tty: bool) -> WSClient:
    execute = client.CoreV1Api().connect_get_namespaced_pod_exec
    options = {"stdin": True, "stdout": True, "stderr": not tty, "tty": tty}
    return stream.stream(execute, pod, "default", command=command, binary=True, _preload_content=False, **options)


def read(shell: WSClient, until: bytes | None = None) -> bytes:
    received = b""
    while shell.is_open() and not (until and until in received):
        received += shell.read_stdout(timeout=1)
    return received + shell.read_stdout(timeout=0)


def main(pod: str, terminal_script: str, piped_script: str) -> None:
    config.load_kube_config()
    terminal = connect(pod, ["sh", "-c", terminal_script, "python-terminal"], tty=True)
    received = read(terminal, b"resize now")
    terminal.write_channel(RESIZE_CHANNEL, json.dumps({"Width": 120, "Height": 40}))
    received += read(terminal, b"Password: ")
    terminal.write_stdin("hunter2\n")
    received += read(terminal)

    pipe = connect(pod, ["sh", "-s", "python-pipe"], tty=False)
    pipe.write_stdin(piped_script)
    print(json.dumps([received.decode(), read(pipe).decode()]))


main(*sys.argv[1:])
