"""The pure functions of verbs."""

from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.printing.structured import manifest
from orchestra.cli.resources import from_flags
from orchestra.cli.verbs.edit import (
    _read_saved_file,
    editor_command,
    patch_between,
    with_header,
    without_header,
)
from orchestra.cli.verbs.label import KeyEdits, _merge_patch_for, split_names_and_edits
from orchestra.cli.verbs.wait import parse_condition
from orchestra.objects.syntax.yaml_writer import yaml_text
from orchestra.objects.workloads.revisions import (
    current_replica_set,
    deployment_rollout_status,
    owned_replica_sets,
)
from orchestra.objects.workloads.templates import same_template
from orchestra.pb import apps
from tests.unit.cli.written import obj


@pytest.mark.parametrize(
    ("words", "named", "edits"),
    [
        ("pod a x=1", ["pod", "a"], KeyEdits({"x": "1"}, ())),
        ("pod/a x=1 y-", ["pod/a"], KeyEdits({"x": "1"}, ("y",))),
        ("pod a x= example.com/y-", ["pod", "a"], KeyEdits({"x": ""}, ("example.com/y",))),
        ("pod a x=a=b", ["pod", "a"], KeyEdits({"x": "a=b"}, ())),
        ("pods x-", ["pods"], KeyEdits({}, ("x",))),
    ],
)
def test_label_arguments(words: str, named: list[str], edits: KeyEdits) -> None:
    assert split_names_and_edits(words.split(), "label") == (named, edits)


@pytest.mark.parametrize("words", ["pod a x=1 b", "pod a x=1 x=2", "pod a x=1 x-"])
def test_wrong_label_arguments(words: str) -> None:
    with pytest.raises(UsageError):
        split_names_and_edits(words.split(), "label")


def test_patch_has_only_the_changed_labels() -> None:
    edits = KeyEdits({"a": "1", "b": "2"}, ("c", "d"))
    assert _merge_patch_for(edits, {"a": "1", "c": "x"}, False) == {"b": "2", "c": None}
    with pytest.raises(OrchestraError, match=r"'a' already has a value \(0\), and --overwrite is false"):
        _merge_patch_for(edits, {"a": "0"}, False)
    assert _merge_patch_for(edits, {"a": "0"}, True) == {"a": "1", "b": "2"}


def deployment(status: str, generation: int = 2, replicas: int = 3) -> apps.Deployment:
    made: apps.Deployment = obj(f"""
        apiVersion: apps/v1
        kind: Deployment
        metadata: {{name: web, generation: {generation}, uid: u}}
        spec:
          replicas: {replicas}
          selector: {{matchLabels: {{app: web}}}}
          template: {{metadata: {{labels: {{app: web}}}}, spec: {{containers: [{{name: a}}]}}}}
        status: {status}
    """)
    return made


WAITING = 'Waiting for deployment "web" rollout to finish: '


@pytest.mark.parametrize(
    ("status", "said", "done"),
    [
        ("{observedGeneration: 1}", "Waiting for deployment spec update to be observed...", False),
        ("{}", "Waiting for deployment spec update to be observed...", False),
        (
            "{observedGeneration: 2, updatedReplicas: 1}",
            f"{WAITING}1 out of 3 new replicas have been updated...",
            False,
        ),
        (
            "{observedGeneration: 2, updatedReplicas: 3, replicas: 5}",
            f"{WAITING}2 old replicas are pending termination...",
            False,
        ),
        (
            "{observedGeneration: 2, updatedReplicas: 3, replicas: 3, availableReplicas: 2}",
            f"{WAITING}2 of 3 updated replicas are available...",
            False,
        ),
        (
            "{observedGeneration: 2, updatedReplicas: 3, replicas: 3, availableReplicas: 3}",
            'deployment "web" successfully rolled out',
            True,
        ),
    ],
)
def test_rollout_status_line(status: str, said: str, done: bool) -> None:
    assert deployment_rollout_status(deployment(status)) == (said, done)


def test_exceeded_deadline_fails_the_rollout() -> None:
    made = deployment(
        "{observedGeneration: 2, conditions: [{type: Progressing, status: 'False', "
        "reason: ProgressDeadlineExceeded}]}"
    )
    with pytest.raises(ValueError, match='deployment "web" exceeded its progress deadline'):
        deployment_rollout_status(made)


def replica_set(name: str, revision: str, image: str = "", owner: str = "u") -> apps.ReplicaSet:
    made: apps.ReplicaSet = obj(f"""
        apiVersion: apps/v1
        kind: ReplicaSet
        metadata:
          name: {name}
          annotations: {{deployment.kubernetes.io/revision: "{revision}"}}
          ownerReferences: [{{apiVersion: apps/v1, kind: Deployment, name: web, uid: {owner}, controller:
          true}}]
        spec:
          selector: {{matchLabels: {{app: web}}}}
          template:
            metadata: {{labels: {{app: web, pod-template-hash: {name}}}}}
            spec: {{containers: [{{name: a{", image: " + image if image else ""}}}]}}
    """)
    return made


def test_owned_replica_sets_are_sorted_by_revision() -> None:
    sets = [replica_set("c", "10", "x"), replica_set("b", "9"), replica_set("a", "1", owner="other")]
    web = deployment("{}")
    own = owned_replica_sets(web, sets)
    assert [found.metadata.name for found in own] == ["b", "c"]
    newest = current_replica_set(web, own)
    assert newest is not None
    assert newest.metadata.name == "b"
    assert same_template(own[0].spec.template, web.spec.template)
    assert not same_template(own[1].spec.template, web.spec.template)


@pytest.mark.parametrize(
    ("wanted", "holds"),
    [
        ("condition=Available", True),
        ("condition=available=TRUE", True),
        ("condition=Available=False", False),
        ("condition=Other", False),
        ("jsonpath={.status.replicas}=3", True),
        ("jsonpath={.status.replicas}=4", False),
        ("jsonpath={.status.replicas}", True),
        ("jsonpath={.status.nope}", False),
    ],
)
def test_wait_conditions(wanted: str, holds: bool) -> None:
    made = deployment("{replicas: 3, observedGeneration: 2, conditions: [{type: Available, status: 'True'}]}")
    assert parse_condition(wanted)(made) is holds


def test_a_condition_of_an_older_generation_does_not_count() -> None:
    made = deployment("{observedGeneration: 1, conditions: [{type: Available, status: 'True'}]}")
    assert not parse_condition("condition=Available")(made)


@pytest.mark.parametrize("wanted", ["", "condition", "condition=", "jsonpath=x", "jsonpath={.a}x", "other=1"])
def test_wrong_wait_conditions(wanted: str) -> None:
    with pytest.raises(UsageError):
        parse_condition(wanted)


def test_edit_sends_only_the_changes() -> None:
    shown = manifest(deployment("{}"))
    edited = deployment("{}", replicas=5)
    edited.spec.template.spec.containers.add(name="b")
    patch = patch_between(shown, edited)
    assert patch["spec"]["replicas"] == 5
    assert [c["name"] for c in patch["spec"]["template"]["spec"]["containers"]] == ["b"]
    assert patch_between(shown, deployment("{}")) == {}


def test_editor_shows_instructions_and_mistakes() -> None:
    text = with_header("a: 1\n# mine\n", ["one\ntwo"])
    assert "# one\n# two\n#\na: 1\n" in text
    assert without_header(text) == "a: 1\n# mine\n"


def test_choice_of_the_editor() -> None:
    assert editor_command({"EDITOR": "code --wait", "VISUAL": ""}) == ["code", "--wait"]
    assert editor_command({"EDITOR": "a", "KUBE_EDITOR": "b", "ORCHESTRA_EDITOR": "c d"}) == ["c", "d"]


@pytest.mark.parametrize(
    ("image", "name"),
    [("nginx", "nginx"), ("a.b:5000/x/My_App:1.2", "my-app"), ("x/y@sha256:00", "y")],
)
def test_container_name_of_an_image(image: str, name: str) -> None:
    assert from_flags.container_name_for_image(image) == name


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ("plain", "a: plain\n"),
        ("1", 'a: "1"\n'),
        ("true", 'a: "true"\n'),
        ("yes", 'a: "yes"\n'),
        ("", 'a: ""\n'),
        ("null", 'a: "null"\n'),
        ("x: y", "a: 'x: y'\n"),
        ("one\ntwo\n", "a: |\n  one\n  two\n"),
        ("one\ntwo", "a: |-\n  one\n  two\n"),
        ("é", "a: é\n"),
        (5, "a: 5\n"),
        ([], "a: []\n"),
        ({}, "a: {}\n"),
        (["x"], "a:\n- x\n"),
        ("w " * 100 + "w", "a: " + "w " * 100 + "w\n"),
    ],
)
def test_yaml_is_written_as_kubectl_writes_it(value: object, text: str) -> None:
    assert yaml_text({"a": value}) == text


def test_an_edited_file_is_not_cut_off(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    file = tmp_path / "web.yaml"
    file.write_bytes(b"#" * (9 << 20))
    with pytest.raises(OrchestraError, match="larger than 8 MiB"):
        _read_saved_file(file)
