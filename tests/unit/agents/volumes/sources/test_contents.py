"""The files of configMap, secret, downwardAPI and projected volumes."""

from typing import Any

import pytest

from orchestra.objects.codec import from_manifest
from orchestra.pb import core
from orchestra_agent.pod_model.spec.configs import Config
from orchestra_agent.pod_model.spec.environment import NodeFacts
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.sources.contents import ContentInputs, VolumeFile, contents_of

NODE = NodeFacts("n1", "127.77.0.10", 4000, 8 << 30, {})
OBJECTS: dict[tuple[str, str], Config] = {
    ("configmap", "it"): core.ConfigMap(data={"text": "a"}, binaryData={"bin": b"\xff\x00"}),
    ("secret", "it"): core.Secret(data={"word": b"sesame"}),
}


def files(**source: Any) -> dict[str, VolumeFile]:
    spec = {"containers": [{"name": "main"}], "volumes": [{"name": "v", **source}]}
    annotations = {"z": 'say "hi"\n', "a": "ü\x01"}
    metadata = {"name": "p", "labels": {"app": "web"}, "annotations": annotations}
    pod, problems = from_manifest({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    assert not problems
    assert isinstance(pod, core.Pod)
    return contents_of(
        pod.spec.volumes[0].volumeSource, ContentInputs(pod, NODE, lambda *key: OBJECTS.get(key))
    )


def test_every_key_becomes_a_file_unless_items_choose() -> None:
    assert files(configMap={"name": "it"}) == {
        "text": VolumeFile(b"a", 0o644),
        "bin": VolumeFile(b"\xff\x00", 0o644),
    }
    items = [{"key": "text", "path": "in/side", "mode": 0o400}]
    assert files(configMap={"name": "it", "items": items, "defaultMode": 0o600}) == {
        "in/side": VolumeFile(b"a", 0o400)
    }
    assert files(secret={"secretName": "it", "defaultMode": 0o440}) == {"word": VolumeFile(b"sesame", 0o440)}


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ({"configMap": {"name": "none"}}, 'configmap "none" not found'),
        ({"secret": {"secretName": "none"}}, 'secret "none" not found'),
        ({"configMap": {"name": "it", "items": [{"key": "no", "path": "no"}]}}, "non-existent key: no"),
        ({"projected": {"sources": [{"secret": {"name": "none"}}]}}, 'secret "none" not found'),
        (
            {"projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}},
            "does not support serviceAccountToken",
        ),
        (
            {"downwardAPI": {"items": [{"path": "x", "fieldRef": {"fieldPath": "spec.nope"}}]}},
            "unsupported fieldPath",
        ),
    ],
)
def test_a_missing_required_object_or_key_is_named(source: dict[str, Any], message: str) -> None:
    with pytest.raises(VolumeFailure, match=message):
        files(**source)


def test_optional_objects_may_be_missing() -> None:
    assert files(configMap={"name": "none", "optional": True}) == {}
    items = [{"key": "no", "path": "no"}, {"key": "text", "path": "text"}]
    assert set(files(configMap={"name": "it", "items": items, "optional": True})) == {"text"}


def test_labels_are_written_as_quoted_lines() -> None:
    items = [{"path": "notes", "fieldRef": {"fieldPath": "metadata.annotations"}}]
    assert files(downwardAPI={"items": items})["notes"].data.decode() == 'a="ü\\x01"\nz="say \\"hi\\"\\n"'
