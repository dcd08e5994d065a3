"""Uses the default kubeconfig with the official Python client. Reads one command per line: `list`, `watch` or `exec POD`."""

import sys

from kubernetes import client, config, stream, watch

NAMESPACE = "default"


def run(api: client.CoreV1Api, command: str, *arguments: str) -> None:
    if command == "list":
        print("listed", *(item.metadata.name for item in api.list_namespace().items))
    elif command == "watch":
        # With a timeout, the client does not reconnect when the stream ends.
        events = watch.Watch().stream(
            api.list_namespaced_config_map, NAMESPACE, resource_version="0", timeout_seconds=3600
        )
        for event in events:
            print("event", event["object"].metadata.name)
    elif command == "exec":
        execute = api.connect_get_namespaced_pod_exec
        print("output", stream.stream(execute, arguments[0], NAMESPACE, command=["echo", "hello"], stdout=True))


def main() -> None:
    config.load_kube_config()
    api = client.CoreV1Api()
    for line in sys.stdin:
        try:
            run(api, *line.split())
        except Exception as error:  # noqa: BLE001 - the test asserts on the message
            print("failed:", error)
        print("finished")


main()
