"""Reading manifests of static pods."""

from pathlib import Path

import pytest

from orchestra.hosts.static_pods import read_static_pod
from orchestra.objects.pods.static_pods import MIRROR, is_static, mirror_of, mirrored_hash
from orchestra.pb import core

POD = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: a, command: [x]}]}\n"


def test_static_pod_has_the_nodes_name_and_a_hash(tmp_path: Path) -> None:
    (tmp_path / "web.yaml").write_text(POD)
    pod = read_static_pod(tmp_path / "web.yaml", "hash", "n1")
    assert isinstance(pod, core.Pod)
    meta = pod.metadata
    assert (meta.name, meta.namespace, meta.uid, pod.spec.nodeName) == ("web-n1", "default", "hash", "n1")
    # The node sets the defaults that otherwise the API server sets.
    assert pod.spec.restartPolicy == "Always"
    assert (is_static(pod), mirrored_hash(pod)) == (True, "")
    mirror = mirror_of(pod)
    assert (is_static(mirror), mirrored_hash(mirror), mirror.metadata.uid) == (False, "hash", "")
    assert MIRROR not in pod.metadata.annotations


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("half a fi", "bad.yaml:1"),
        (POD + "---\n" + POD, "must contain exactly one Pod"),
        ("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: s}\n", "must contain exactly one Pod"),
        (POD.replace("name: a", "name: A_B"), "spec.containers[0].name"),
        ("", "must contain exactly one Pod"),
        (
            POD.replace("name: web", "name: web, annotations: {orchestra.dev/exposur: private}"),
            'did you mean "orchestra.dev/exposure"?',
        ),
    ],
)
def test_mistakes_have_a_path_and_a_line(tmp_path: Path, text: str, says: str) -> None:
    path = tmp_path / "bad.yaml"
    path.write_text(text)
    found = read_static_pod(path, "hash", "n1")
    assert isinstance(found, str)
    assert says in found
    assert str(path) in found


def test_missing_file_is_reported(tmp_path: Path) -> None:
    assert "No such file" in str(read_static_pod(tmp_path / "none", "hash", "n1"))
