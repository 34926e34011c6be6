"""A helper program that parses and validates the manifests of static pods.

The agent runs it as a subprocess, with `python -m`, so that the YAML parser and the validation code never
occupy the agent's own memory.

Standard input is the JSON object `{"node": NODE_NAME, "uids": {MANIFEST_PATH: POD_UID}}`. Standard output is
`{MANIFEST_PATH: [POD, ERROR]}`, where POD is a protobuf message in base64, and one of the two is empty.
"""

import base64
import json
import sys
from pathlib import Path
from typing import Final

from orchestra.base.errors import Violation
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.manifests import load_documents
from orchestra.objects.own_names.problems import problems_in
from orchestra.objects.own_names.usages import usages_in
from orchestra.objects.pods.static_pods import FROM_FILE, HASH, SOURCE
from orchestra.pb import core

_MANIFEST_BYTES_MAX: Final = 1 << 20


def read_static_pod(path: Path, uid: str, node: str) -> core.Pod | str:
    """Returns the pod of a manifest as the node will run it, or an error message.

    Like the kubelet, it appends the node's name to the pod's name, and annotates the pod with its source and
    its hash. The agent derives `uid` from the manifest's content, so the uid also serves as that hash.
    """
    try:
        data = path.read_bytes()
    except OSError as error:
        return f"{path}: {error.strerror}"
    if len(data) > _MANIFEST_BYTES_MAX:
        return f"{path}: is larger than 1 MiB, the limit for a static pod's manifest"
    loaded = load_documents(data, str(path))
    if loaded.problems:
        return "; ".join(map(str, loaded.problems))
    if len(loaded.objects) != 1 or not isinstance(loaded.objects[0].obj, core.Pod):
        return f"{path}: must contain exactly one Pod"
    manifest = loaded.objects[0].obj
    pod = core.Pod(metadata=manifest.metadata, spec=manifest.spec)
    meta = pod.metadata
    meta.uid = uid
    meta.generation = 1
    meta.name = f"{meta.name}-{node}"
    meta.namespace = meta.namespace or "default"
    meta.annotations[HASH] = uid
    meta.annotations[SOURCE] = FROM_FILE
    pod.spec.nodeName = node
    set_defaults(pod)
    errors = validate_create(pod)
    errors += (Violation(f"{each.path}[{each.key}]", why) for each, why in problems_in(pod, usages_in(pod)))
    if errors:
        return f"{path}: " + "; ".join(map(str, errors))
    return pod


def main() -> None:
    """Answers the request on standard input."""
    request = json.load(sys.stdin)
    results = {}
    for path, uid in request["uids"].items():
        pod_or_error = read_static_pod(Path(path), uid, request["node"])
        if isinstance(pod_or_error, str):
            results[path] = ["", pod_or_error]
        else:
            results[path] = [base64.b64encode(pod_or_error.SerializeToString()).decode(), ""]
    json.dump(results, sys.stdout)


if __name__ == "__main__":
    main()
