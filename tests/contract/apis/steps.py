"""The steps that several files of the contract take, on objects of any kind."""

import itertools
import json
from collections.abc import Iterable, Iterator
from typing import Any

import pytest

from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import IP_ADDRESS, KINDS, NAMESPACE, Kind
from tests.contract.apis.object_api import ObjectApi
from tests.unit.store.samples import NAMED_BY_SPEC

# The name of an IPAddress is an address. The conformance tests run every verb on it.
_KINDS = [kind for kind in KINDS if kind not in (IP_ADDRESS, *NAMED_BY_SPEC)]
_REMOTE_APIS = ("grpc", "json", "protobuf")


def _kinds_and_apis() -> Iterator[object]:
    """Yields the pytest parameters for each pair of a kind and an API.

    The fixture `api` is the API under test: the object store itself, gRPC, or REST with JSON or protobuf.
    The logic that depends on the kind is in the object store, which the three remote APIs call. So CI
    tests each kind against the object store and one remote API, and the other pairs are marked exhaustive.
    """
    for kind, chosen in zip(_KINDS, itertools.cycle(_REMOTE_APIS)):
        for api_name in ("store", *_REMOTE_APIS):
            marks = () if api_name in ("store", chosen) else pytest.mark.exhaustive
            yield pytest.param(api_name, kind, id=f"{api_name}-{kind.plural}", marks=marks)


EVERY_KIND_ON_TWO_APIS = pytest.mark.parametrize(("api", "kind"), list(_kinds_and_apis()), indirect=["api"])
EVERY_KIND = pytest.mark.parametrize("kind", [pytest.param(kind, id=kind.plural) for kind in _KINDS])
# For what Kubernetes' REST API leaves to its clients, or answers in another way.
NOT_OVER_REST = pytest.mark.parametrize("api", ["store", "grpc"], indirect=True)


def is_rest(api: ObjectApi) -> bool:
    """Whether the API follows Kubernetes even where gRPC keeps what its releases did."""
    return getattr(api, "is_rest", False)


def place(kind: Kind) -> str:
    """Returns the namespace of the kind's samples."""
    return "default" if kind.namespaced else ""


def names(objects: Iterable[Any]) -> list[str]:
    return [obj.metadata.name for obj in objects]


def own_labels(obj: Any) -> dict[str, str]:
    """Returns the labels without the one that the server gives to every Namespace."""
    return {key: value for key, value in obj.metadata.labels.items() if key != "kubernetes.io/metadata.name"}


def annotated(obj: Any, **annotations: str) -> Any:
    """Returns a copy of the object that has these annotations too."""
    copy = copy_of(obj)
    copy.metadata.annotations.update(annotations)
    return copy


async def change_metadata(api: ObjectApi, kind: Kind, name: str, **metadata: dict[str, str]) -> Any:
    """Merges labels or annotations into a stored object."""
    return await api.patch(kind, place(kind), name, json.dumps({"metadata": metadata}).encode(), "merge")


async def remove(api: ObjectApi, kind: Kind, name: str) -> Any:
    """Deletes an object and returns its last state. For a Namespace it also does the controller's part."""
    obj, removed = await api.delete(kind, place(kind), name)
    assert removed == (kind is not NAMESPACE), f"{kind.kind} {name}: removed is {removed}"
    if removed:
        return obj
    assert obj.status.phase == "Terminating", obj.status
    finalized = copy_of(obj)
    finalized.spec.ClearField("finalizers")
    return await api.update(finalized, subresource="finalize")
