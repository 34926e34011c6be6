"""A program that reads the manifests of static pods for an agent, so that the agent's memory stays small.

It reads JSON with the node's name and the pods' uids by path, and writes JSON with the pod or the error for
each path.
"""

import base64
import json
import sys
from pathlib import Path
from typing import Final

from orchestra.base.startup.garbage_collection import skip_last_collections
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.manifests import load_documents
from orchestra.objects.pods.static_pods import FROM_FILE, HASH, SOURCE
from orchestra.pb import core

BYTES_MAX: Final = 1 << 20


def read(path: Path, uid: str, node: str) -> core.Pod | str:
    """Returns the pod of a manifest as the node runs it, or an error message."""
    try:
        data = path.read_bytes()
    except OSError as error:
        return f"{path}: {error.strerror}"
    if len(data) > BYTES_MAX:
        return f"{path}: is larger than 1 MiB, the limit for a static pod's manifest"
    found = load_documents(data, str(path))
    if found.problems:
        return "; ".join(map(str, found.problems))
    if len(found.objects) != 1 or not isinstance(found.objects[0].obj, core.Pod):
        return f"{path}: must contain exactly one Pod"
    asked = found.objects[0].obj
    pod = core.Pod(metadata=asked.metadata, spec=asked.spec)
    meta = pod.metadata
    meta.uid = uid
    meta.generation = 1
    meta.name = f"{meta.name}-{node}"
    meta.namespace = meta.namespace or "default"
    meta.annotations[HASH] = uid
    meta.annotations[SOURCE] = FROM_FILE
    pod.spec.nodeName = node
    set_defaults(pod)
    wrong = [each for each in validate_create(pod) if not each.lenient]
    return f"{path}: " + "; ".join(map(str, wrong)) if wrong else pod


def main() -> None:
    """Reads the input, and writes the output."""
    asked = json.load(sys.stdin)
    answers = {}
    for path, uid in asked["uids"].items():
        found = read(Path(path), uid, asked["node"])
        if isinstance(found, str):
            answers[path] = ["", found]
        else:
            answers[path] = [base64.b64encode(found.SerializeToString()).decode(), ""]
    json.dump(answers, sys.stdout)


if __name__ == "__main__":
    skip_last_collections()
    main()
