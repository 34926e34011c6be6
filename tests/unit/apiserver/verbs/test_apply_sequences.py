"""Sequences of writes by several managers end as they did on kube-apiserver 1.34.3, run without controllers.

Each sequence in the file is a line with its name and kind, and then a line for each write with what Kubernetes
made of it: the code, the message of a refusal, whether anything was stored, the owners and the object.
"""

import json
from pathlib import Path
from typing import Any

import pytest

from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.base.errors import ApiError, NotFound
from orchestra.objects.codec import from_json, to_json
from orchestra.objects.codec.encode import served_json
from orchestra.objects.kinds import BY_NAME, Kind
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.objects.patches import merge_patch
from orchestra.pb import autoscaling

CODES = {"BadRequest": 400, "NotFound": 404, "Conflict": 409, "Invalid": 422}
IDENTITY = ("name", "namespace", "uid", "resourceVersion", "creationTimestamp", "generation", "managedFields")


def sequences() -> list[Any]:
    found: list[Any] = []
    for line in (Path(__file__).parents[3] / "testdata/apply/sequences.jsonl").read_text().splitlines():
        row = json.loads(line)
        if "op" in row:
            found[-1].values[1].append(row)
        else:
            found.append(pytest.param(row, [], id=row["name"]))
    return found


def decoded(message: Any, data: dict[str, Any]) -> Any:
    obj, violations = from_json(message, data)
    assert not violations
    return obj


async def write(objects: ObjectStore, kind: Kind, place: tuple[str, str], step: dict[str, Any]) -> int:
    op, body, sub, dry = step["op"], step["body"], step.get("sub", ""), step.get("dry", False)
    version = step.get("version", kind.api_version)
    group, _, short = version.rpartition("/")
    how = WriteOptions(
        step["manager"],
        kubernetes_wording=True,
        subresource_writes_metadata=True,
        resource=objects.kinds.find(group, short, kind.plural),
    )
    if op in ("merge", "json", "strategic"):
        await objects.patch(kind, *place, op, json.dumps(body).encode(), subresource=sub, write_options=how)
        return 200
    metadata = {"name": place[1], **body.get("metadata", {})}
    whole = {**body, "metadata": {key: one for key, one in metadata.items() if (key, one) != ("name", None)}}
    if op == "apply":
        stated = ("autoscaling/v1", "Scale") if sub == "scale" else (version, kind.kind)
        whole = {"apiVersion": stated[0], "kind": stated[1], **whole}
        _, created = await objects.server_apply(
            kind,
            *place,
            whole,
            force=step.get("force", False),
            subresource=sub,
            dry_run=dry,
            write_options=how,
        )
        return 201 if created else 200
    if op == "create":
        await objects.create(decoded(kind.message, whole), write_options=how)
        return 201
    if sub == "scale":
        await objects.update_scale(kind, decoded(autoscaling.Scale, whole), write_options=how)
        return 200
    if op == "update":
        whole = merge_patch(to_json(with_expanded_fields(await objects.get(kind, *place))), body)
    await objects.update(decoded(kind.message, whole), write_options=how)
    return 200


def owners(obj: dict[str, Any]) -> dict[str, Any]:
    found = {}
    for entry in obj["metadata"].get("managedFields", ()):
        words = entry["manager"], entry["operation"], entry["apiVersion"], entry.get("subresource")
        found[" ".join(filter(None, (*words, "untimed" * ("time" not in entry))))] = entry["fieldsV1"]
    return found


def content(kind: Kind, obj: dict[str, Any]) -> dict[str, Any]:
    metadata = {key: one for key, one in obj["metadata"].items() if key not in IDENTITY}
    return served_json(decoded(kind.message, {**obj, "metadata": metadata}))


@pytest.mark.parametrize(("head", "steps"), sequences())
async def test_sequence(objects: ObjectStore, head: dict[str, str], steps: list[dict[str, Any]]) -> None:
    kind = BY_NAME[head["kind"]]
    place = "default" * kind.namespaced, head["name"]
    live: dict[str, Any] = {}
    for number, step in enumerate(steps):
        where = f"step {number}: {step['op']} by {step['manager']}"
        try:
            code, message = await write(objects, kind, place, step), ""
        except ApiError as error:
            code, message = CODES[error.reason], error.message
        # A manifest that does not fit its kind is the client's mistake, which Kubernetes answers with 500.
        assert code == (400 if step["code"] == 500 else step["code"]), (where, message)
        assert message == step.get("message", message), where
        before = live
        try:
            live = to_json(kind.message.FromString(await objects.get_encoded(kind, *place)))
        except NotFound:
            live = {}
        assert (live != before) == step["wrote"], where
        if "owners" in step:
            assert owners(live) == step["owners"], where
        if "object" in step:
            assert content(kind, live) == content(kind, step["object"]), where
