"""What Go's clients send and expect: zeros, and JSON as kube-apiserver writes it."""

import json
import random
from typing import Any

import pytest

from orchestra.base.errors import BadRequest
from orchestra.objects import intstr
from orchestra.objects.codec import Shape, from_json, schema_of, served_json, served_text, wire
from orchestra.objects.codec.wire import from_wire
from orchestra.objects.codec.zero_values import clear_zeros, keep_representation, same
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.lifecycle import prepare_create, prepare_update
from orchestra.objects.kinds import KINDS, Kind
from orchestra.objects.times import format_duration, parse_duration_ns
from orchestra.objects.workloads.templates import same_template
from orchestra.pb import PARSE_ERRORS, apps, core, custom, meta
from tests.unit.objects.test_any_object import fill
from tests.unit.store import samples

each_kind = pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.kind)


def with_zeros(original: Any) -> Any:
    """The message as a Go program encodes it: with every plain field."""
    copy = copy_of(original)
    _add_zeros(copy)
    return copy


def _add_zeros(message: Any) -> None:
    for field in schema_of(type(message)).direct.values():
        value = getattr(message, field.name)
        if field.is_list or field.is_map:
            for item in (value.values() if field.is_map else value) if field.schema else ():
                _add_zeros(item)
        elif not field.plain and not message.HasField(field.name):
            continue
        elif isinstance(value, str | bytes | int):
            setattr(message, field.name, value)
        else:
            value.SetInParent()
            if field.schema is not None:
                _add_zeros(value)
            elif field.shape is Shape.INT_OR_STRING:
                value.type, value.intVal, value.strVal = (
                    int(intstr.is_string(value)),
                    value.intVal,
                    value.strVal,
                )
            elif field.shape is Shape.QUANTITY:
                value.string = value.string or "0"


def text_of(obj: Any) -> bytes:
    return served_text(type(obj), obj.SerializeToString())


def random_object(kind: Kind, rng: random.Random) -> Any:
    obj = kind.new()
    fill(obj, rng)
    return obj


def stored_sample(kind: Kind) -> Any:
    obj = samples.sample(kind, "web")
    set_defaults(obj)
    return prepare_create(obj, now_ns=10**18, uid="u", name_suffix="")


@each_kind
@pytest.mark.parametrize("stored_with_zeros", [False, True])
def test_an_object_written_back_is_no_change(kind: Kind, stored_with_zeros: bool) -> None:
    old = with_zeros(stored_sample(kind)) if stored_with_zeros else stored_sample(kind)
    as_json, problems = from_json(kind.message, json.loads(text_of(old)))
    assert problems == []
    for body in (with_zeros(old), as_json):
        clear_zeros(body)
        set_defaults(body)
        for subresource in ("", "status") if kind.has_status else ("",):
            assert prepare_update(body, old, subresource=subresource, now_ns=2 * 10**18) == old


def test_a_new_label_leaves_the_stored_spec_and_generation() -> None:
    old = stored_sample(next(kind for kind in KINDS if kind.message is apps.Deployment))
    container = old.spec.template.spec.containers[0]
    container.workingDir = ""
    container.resources.limits["cpu"].string = "0.5"
    new = with_zeros(old)
    clear_zeros(new)
    assert new.spec != old.spec
    assert same_template(new.spec.template, old.spec.template)
    new.metadata.labels["tier"] = "front"
    updated = prepare_update(new, old, subresource="", now_ns=0)
    assert (updated.spec, updated.metadata.generation) == (old.spec, 1)
    assert updated.metadata.labels["tier"] == "front"


def test_the_zeros_of_pointers_stay() -> None:
    spec = apps.DeploymentSpec(replicas=0, paused=False)
    spec.template.spec.volumes.add(name="v").volumeSource.emptyDir.medium = ""
    spec.template.spec.securityContext.runAsUser = 0
    before = copy_of(spec)
    clear_zeros(spec)
    assert spec.HasField("replicas")
    assert not spec.HasField("paused")
    assert spec.template.spec.securityContext.HasField("runAsUser")
    assert spec.template.spec.volumes[0].volumeSource == core.VolumeSource(emptyDir={})
    assert same(spec, before)
    spec.ClearField("replicas")
    assert not same(spec, before)


@each_kind
def test_representations_never_change_the_meaning(kind: Kind) -> None:
    rng = random.Random(kind.number)
    for _ in range(4):
        one, other = random_object(kind, rng), random_object(kind, rng)
        meaning, go = served_json(one), with_zeros(one)
        assert served_json(go) == meaning
        assert same(go, one)
        assert same(one, other) == (meaning == served_json(other))
        keep_representation(go, one)
        assert go == one
        keep_representation(one, other)
        assert served_json(one) == meaning


def test_values_are_taken_as_kubernetes_takes_them() -> None:
    unknown = b"\xf8\x3f\x01"
    pod = core.Pod(metadata=meta.ObjectMeta.FromString(unknown))
    pod.metadata.creationTimestamp.CopyFrom(meta.Time(seconds=5, nanos=7))
    pod.metadata.deletionTimestamp.SetInParent()
    pod.spec.overhead["memory"].string = "1024Mi"
    clear_zeros(pod)
    assert pod == core.Pod(
        metadata={"creationTimestamp": {"seconds": 5}}, spec={"overhead": {"memory": {"string": "1Gi"}}}
    )
    pod.spec.overhead["cpu"].string = "1 core"
    with pytest.raises(BadRequest, match='"1 core" is not a quantity'):
        clear_zeros(pod)


def test_json_has_what_kube_apiserver_always_writes() -> None:
    pod = core.Pod(metadata={"name": "a", "creationTimestamp": {}})
    pod.spec.containers.add(name="c", workingDir="", tty=False)
    pod.status.conditions.add(type="Ready")
    pod.status.containerStatuses.add(name="c")
    nothing = {"state": {}, "lastState": {}, "ready": False, "restartCount": 0, "image": "", "imageID": ""}
    assert json.loads(text_of(pod)) == {
        "metadata": {"name": "a"},
        "spec": {"containers": [{"name": "c", "resources": {}}]},
        "status": {
            "conditions": [
                {"type": "Ready", "status": "", "lastProbeTime": None, "lastTransitionTime": None}
            ],
            "containerStatuses": [{"name": "c", **nothing}],
        },
    }


def outcome(encode: Any, *arguments: Any) -> Any:
    try:
        return encode(*arguments)
    except PARSE_ERRORS:
        return "damaged"


@each_kind
def test_the_text_has_the_served_json(kind: Kind) -> None:
    rng = random.Random(kind.number)
    one, other = random_object(kind, rng), random_object(kind, rng)
    # The third text is made of cached parts.
    for obj in (one, other, one):
        assert json.loads(text_of(obj)) == served_json(obj)


def test_pods_that_share_a_cached_text_keep_their_own_token_volume() -> None:
    for name in ("kube-api-access-abcde", "kube-api-access-00000", "kube-api-access-zzzzz", "data"):
        pod = core.Pod()
        pod.spec.volumes.add(name=name)
        pod.spec.containers.add(args=["kube-api-access-abcde"]).volumeMounts.add(name=name)
        # The next field's tag and length complete a name.
        pod.spec.containers.add(workingDir="kube-api-access-abc").ports.add(name="p" * 48)
        pod.spec.containers.add(workingDir="kube-api-access-xyz").ports.add(name="p" * 48)
        assert json.loads(text_of(pod)) == served_json(pod)


def test_no_text_is_taken_for_the_place_of_a_part() -> None:
    lookalike = b'"\\ud800"'
    revision = apps.ControllerRevision(data={"raw": lookalike})
    revision.metadata.annotations["a"] = lookalike.decode()
    for raw in (lookalike, b"", b'{"f:a": {}}', b"damaged"):
        revision.metadata.managedFields.add(manager="\\ud800", fieldsV1={"Raw": raw})
    for message in (revision, revision.metadata):
        assert json.loads(text_of(message)) == served_json(message)


@pytest.mark.parametrize("content", [b"", b'{"spec":{"a":"b"}}'])
def test_a_custom_objects_text_has_its_metadata_and_its_content(content: bytes) -> None:
    obj = custom.CustomObject(apiVersion="a.example/v1", kind="A", metadata={"name": "a"}, content=content)
    assert json.loads(text_of(obj)) == {"metadata": {"name": "a"}, **json.loads(content or b"{}")}


@pytest.mark.parametrize(
    "raw", [b'{\n"a": "\\ud800"}', b'{"a": NaN}', b'{"a": 1e999}', b"\xff", b'{}, "b": 1']
)
def test_raw_json_cannot_break_the_text(raw: bytes) -> None:
    written = text_of(apps.ControllerRevision(data={"raw": raw}))
    assert b"\n" not in written
    assert json.loads(written.decode())["data"] == ({"a": "\ud800"} if b"ud800" in raw else {})


def test_a_text_cut_in_the_middle_of_a_character_is_accepted() -> None:
    event = core.Event(metadata={"labels": {"a": "é!"}}, message="é!", count=300)
    data = event.SerializeToString().replace("é!".encode(), "xé".encode()[:2] + b"!")
    repaired = core.Event(metadata={"labels": {"a": "x\ufffd!"}}, message="x\ufffd!", count=300)
    assert from_wire(core.Event, data) == repaired
    with pytest.raises(PARSE_ERRORS):
        from_wire(core.Event, data + b"\x38\x00" * wire.FIELDS_MAX)


def test_damaged_bodies_only_raise_decode_errors() -> None:
    rng, data = random.Random(1), with_zeros(samples.deployment("web")).SerializeToString()
    outcomes = set()
    for _ in range(1500):
        damaged = bytearray(data[: rng.choice((len(data), rng.randrange(1, len(data))))])
        damaged[rng.randrange(len(damaged))] = rng.randrange(256)
        outcomes.add(type(outcome(from_wire, apps.Deployment, bytes(damaged))))
    assert outcomes == {apps.Deployment, str}


@pytest.mark.parametrize(
    ("ns", "written"),
    [(0, "0s"), (1500, "1.5µs"), (20 * 10**6, "20ms"), (10**10, "10s"), (-3605 * 10**9, "-1h0m5s")],
)
def test_durations(ns: int, written: str) -> None:
    assert format_duration(ns) == written
    assert parse_duration_ns(written) == ns
    with pytest.raises(ValueError, match="is not a duration"):
        parse_duration_ns(written + "x")
