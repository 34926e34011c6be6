"""The cluster of `./scripts/conformance --nfs` as its user sees it: through kubectl, and by SSH on the nodes.

`steps.py` uses it. The node n1 is also the NFS server.
"""

import json
import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from scripts.harness.tour import expect
from scripts.official.images import names_of
from scripts.virtual.image import run
from scripts.virtual.machine import HOST, POLL_SECONDS

NODES = ("n1", "n2")
SERVER_NODE = "n1"
SERVER_ADDRESS = "192.168.77.11"
EXPORT = "/srv/share"
CLAIM = "shared"
# A node may take minutes to unpack the driver's images.
_WAIT_SECONDS = 1200


def until(problem: str, holds: Callable[[], object]) -> None:
    """Waits for a condition. Raises: Failed."""
    deadline = time.monotonic() + _WAIT_SECONDS
    while not holds():
        expect(time.monotonic() < deadline, f"{problem} after {_WAIT_SECONDS} s")
        time.sleep(POLL_SECONDS)


class Site:
    """The running cluster. `driver` is the folder with the driver's manifests. All methods raise Failed."""

    def __init__(self, driver: Path) -> None:
        self.driver = driver
        self._machines = Path(os.environ["ORCHESTRA_VMS"])

    def on(self, node: str, script: str) -> str:
        """Runs a script as root on a node, and returns its output."""
        return run("ssh", "-F", str(self._machines / node / "ssh_config"), HOST, script).strip()

    def on_server(self, script: str) -> str:
        """Runs a script in the folder that the driver has made for the claim on the NFS server."""
        return self.on(SERVER_NODE, f"cd {EXPORT}/pvc-* && {script}")

    def in_pod(self, pod: str, script: str) -> str:
        """Runs a script in a pod, and returns its output."""
        return run("kubectl", "exec", pod, "--", "/bin/sh", "-ec", script).strip()

    def get(self, name: str, path: str, *flags: str) -> str:
        """Returns a JSONPath of an object such as pod/web, or "" if there is no such object."""
        return run("kubectl", "get", name, "--ignore-not-found", f"--output=jsonpath={{{path}}}", *flags)

    def wait(self, condition: str, *words: str) -> None:
        """Runs `kubectl wait`."""
        run("kubectl", "wait", f"--for={condition}", f"--timeout={_WAIT_SECONDS}s", *words)

    def create(self, manifest: Mapping[str, object]) -> None:
        """Creates an object."""
        self.apply(json.dumps(manifest))

    def apply(self, text: str) -> None:
        """Applies manifests in YAML or JSON."""
        file = self._machines / "manifests.yaml"
        file.write_text(text)
        run("kubectl", "apply", f"--filename={file}")

    def start_pod(
        self,
        name: str,
        node: str,
        script: str = "exec sleep 86400",
        *,
        mount: Mapping[str, str] | None = None,
        **spec: object,
    ) -> None:
        """Starts a pod, and waits until it is ready. With `mount`, it has the claim; `spec` has further fields."""
        container: dict[str, object] = {
            "name": "main",
            "image": names_of("busybox")[0],
            "command": ["/bin/sh", "-ec", script],
        }
        if mount is not None:
            container["volumeMounts"] = [{"name": "data", **mount}]
            spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": CLAIM}}]
        spec |= {
            "nodeSelector": {"kubernetes.io/hostname": node},
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "containers": [container],
        }
        self.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
        self.wait("condition=Ready", f"pod/{name}")
