"""The program in the test image: `probe.py STEP...`. It reports the steps that fail, and exits with 0.

The report is a line for each failure, and then the line "done". It goes to the volume, and becomes the
termination message. The image has only the modules that this file imports.
"""

import os
import socket
import sys
import time

VOLUME = "/volume"
# A file in the volume.
REPORT = "report"
DONE = "done"
# A Service gets its rules and its DNS name a moment after its pod has started.
_PATIENCE_SECONDS = 20
_ADVICE = "look for a firewall, or a NetworkPolicy in kube-system"


def _connect(host: str, port: int) -> str:
    """Resolves a Service's name, and connects to it. Returns what has failed, or ""."""
    try:
        # Bytes, because a str needs the codec idna.
        family, kind, _, _, address = socket.getaddrinfo(host.encode(), port, 0, socket.SOCK_STREAM)[0]
    except OSError as error:
        return f"the cluster's DNS does not resolve {host} ({error.strerror}): {_ADVICE}"
    connection = socket.socket(family, kind)
    try:
        connection.settimeout(2)
        connection.connect(address)
    except OSError as error:
        return f"the Service {host} does not answer at {address[0]} ({error.strerror or error}): {_ADVICE}"
    finally:
        connection.close()
    return ""


def _reach(host: str, port: int) -> str:
    deadline = time.monotonic() + _PATIENCE_SECONDS
    while True:
        problem = _connect(host, port)
        if not problem or time.monotonic() > deadline:
            return problem
        time.sleep(0.2)


def _listen(port: int) -> socket.socket:
    """Listens on all IP families of the pod. The kernel completes connections without `accept`."""
    try:
        listener = socket.socket(socket.AF_INET6)
        listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    except OSError:
        listener = socket.socket(socket.AF_INET)
    listener.bind(("", port))
    listener.listen()
    return listener


def main(steps: list[str]) -> None:
    """Checks the root and the volume. A step is listen=PORT or connect=HOST:PORT."""
    problems = []
    listeners = []
    if os.path.exists("/bin/sh"):
        problems.append("the container sees the node's files instead of its image")
    for step in steps:
        action, _, value = step.partition("=")
        host, _, port = value.rpartition(":")
        if action == "listen":
            listeners.append(_listen(int(port)))
        elif problem := _reach(host, int(port)):
            problems.append(problem)
    try:
        with open(f"{VOLUME}/{REPORT}", "w", encoding="utf-8") as file:
            file.write("\n".join([*problems, DONE]))
    except OSError as error:
        problems.append(f"the volume cannot be written ({error.strerror})")
    with open("/dev/termination-log", "w", encoding="utf-8") as file:
        file.write("\n".join([*problems, DONE]))


if __name__ == "__main__":
    main(sys.argv[1:])
