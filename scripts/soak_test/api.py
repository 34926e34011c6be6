"""A small client of Kubernetes' REST API for `./scripts/soak`. Polling with kubectl would take much of a core."""

import contextlib
import http.client
import json
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from scripts.soak_test.journal import require
from scripts.soak_test.machines import MASTERS, STEADY_MASTER

Json = dict[str, Any]
_METADATA_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"


class Api:
    """Calls the master that is never restarted, as the administrator whose keys are in a folder."""

    def __init__(self, keys: Path) -> None:
        self._tls = ssl.create_default_context(cafile=keys / "ca.crt")
        self._tls.load_cert_chain(keys / "client.crt", keys / "client.key")

    def call(
        self, method: str, path: str, body: Json | None = None, accept: str = "application/json"
    ) -> Json:
        """Sends one request. The body of a PATCH is a merge patch. Raises: Failed, OSError, HTTPException."""
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Content-Type": content_type, "Accept": accept, "User-Agent": "soak"}
        link = http.client.HTTPSConnection(MASTERS[STEADY_MASTER], 7070, context=self._tls, timeout=70)
        with contextlib.closing(link):
            link.request(method, path, json.dumps(body) if body else None, headers)
            response = link.getresponse()
            text = response.read().decode()
        require(response.status < 300, f"{method} {path}: {response.status} {text:.500}")
        return json.loads(text)

    def get(self, path: str) -> Json:
        """Returns one object."""
        return self.call("GET", path)

    def items(self, path: str) -> list[Json]:
        """Returns the objects of a list."""
        return self.get(path)["items"]

    def all_metadata(self) -> Iterator[tuple[str, Json]]:
        """Yields the resource's name and the metadata of every stored object."""
        versions = [group["preferredVersion"]["groupVersion"] for group in self.get("/apis")["groups"]]
        for prefix in ("/api/v1", *(f"/apis/{each}" for each in versions if "metrics.k8s.io" not in each)):
            for resource in self.get(prefix)["resources"]:
                if "watch" in resource["verbs"]:
                    found = self.call("GET", f"{prefix}/{resource['name']}", accept=_METADATA_ONLY)
                    for item in found["items"] or []:
                        yield resource["name"], item["metadata"]


def require_condition(obj: Json, name: str = "Ready") -> None:
    """Raises Failed unless an object has this condition."""
    found = [each for each in obj.get("status", {}).get("conditions", []) if each["type"] == name]
    require(found and found[0]["status"] == "True", f"{obj['metadata']['name']} is not {name}: {found}")
