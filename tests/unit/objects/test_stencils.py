"""A template writes what the plain encoder writes, or declines."""

import json
import random

import pytest

from orchestra.objects.codec import schema_of, served_json, text
from orchestra.objects.codec.encode import compact
from orchestra.objects.codec.json_templates import make_template
from orchestra.objects.kinds import KINDS
from orchestra.pb import PARSE_ERRORS, core, meta
from tests.unit.objects.test_any_object import fill


def plain(message_type):
    return lambda data: compact(served_json(message_type.FromString(data)))


def template_for(sample):
    return make_template(schema_of(type(sample)), sample.SerializeToString(), plain(type(sample)))


def metadata(name="web-1", seconds=1_800_000_000, raw=b'{"f:a": {}}', **more):
    entry = {"manager": "100%s", "fieldsV1": {"Raw": raw}}
    return meta.ObjectMeta(
        name=name, labels={"a%b": name}, creationTimestamp={"seconds": seconds}, managedFields=[entry], **more
    )


@pytest.mark.parametrize(
    ("other", "fits"),
    [
        (metadata(name="%b %d"), True),
        (metadata(seconds=1_900_000_000), True),
        (metadata(raw=b'{"f:\xc3\xa9":{}}'), True),
        (metadata(raw=b'{}, "b": 12'), True),
        (metadata(raw=b"null       "), False),
        (metadata(raw=b'"\\ud800"   '), False),
        (metadata(name='a","b'), False),
        (metadata(name="web\\1"), False),
        (metadata(name="web\n1"), False),
        (metadata(name="web\xe9"), False),
        (metadata(name="web-", generation=1), False),
    ],
)
def test_a_message_of_the_same_length(other, fits):
    data = other.SerializeToString()
    assert len(data) == metadata().ByteSize()
    assert template_for(metadata()).fill(data) == (plain(meta.ObjectMeta)(data) if fits else None)


@pytest.mark.parametrize("key", ["\ue0000\ue001", "\ue0001\ue001"])
def test_a_key_that_looks_like_a_marker_stays_text(key):
    assert template_for(meta.ObjectMeta(name="a", uid="b", labels={key: ""})) is None


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.kind)
def test_any_changed_byte_is_written_rightly_or_declined(kind):
    rng, write = random.Random(kind.number), plain(kind.message)
    fitted = 0
    for _ in range(3):
        fill(sample := kind.new(), rng)
        sample.metadata.name, sample.metadata.uid = "a", "b"
        data, template = sample.SerializeToString(), template_for(sample)
        for at in rng.choices(range(len(data)), k=100) if template else ():
            changed = data[:at] + bytes([rng.choice((rng.randrange(256), 0x61))]) + data[at + 1 :]
            if (written := template.fill(changed)) is not None:
                assert written == write(changed)
                fitted += 1
    assert fitted


def test_the_pods_of_a_workload_need_no_step_for_each_field():
    memory = text._cache_budget
    # It forgets all that other tests have left.
    memory.keep({}, 0, 0, text.MEMORY_BYTES_MAX)

    def misses(numbers):
        before = memory.misses
        for number in numbers:
            pod = core.Pod(metadata=metadata(f"web-{number}", 1_800_000_000 + number))
            pod.spec.containers.add(name="web").volumeMounts.add(name=f"token-{number}")
            pod.status.conditions.add(type="Ready", lastTransitionTime={"seconds": 1_800_000_000 + number})
            assert json.loads(text.json_of(core.Pod, pod.SerializeToString())) == served_json(pod)
        return (memory.misses - before) / len(numbers)

    first, later = misses(range(100, 100 + text.MISFITS_BEFORE_TEMPLATE)), misses(range(200, 300))
    assert first > 12
    assert later == 6, "each of a pod's three parts counts twice"


def test_pods_of_one_length_with_different_layouts_do_not_fill_the_caches():
    memory = text._cache_budget
    memory.keep({}, 0, 0, text.MEMORY_BYTES_MAX)
    pods = [
        core.Pod(metadata={"name": "web"}, spec={"nodeName": node}, status={"hostIP": address})
        for node, address in (("n9", "10.0.0.10"), ("n10", "10.0.0.9"))
    ]
    sizes = []
    for pod in pods * 10:
        assert json.loads(text.json_of(core.Pod, pod.SerializeToString())) == served_json(pod)
        sizes.append(memory.size)
    assert sizes[-1] == sizes[10]


def test_damaged_metadata_is_refused_however_often_it_comes():
    rng, data = random.Random(0), metadata().SerializeToString()
    for _ in range(2000):
        at = rng.randrange(len(data))
        changed = data[:at] + bytes([rng.randrange(256)]) + data[at + 1 :]
        try:
            expected = served_json(meta.ObjectMeta.FromString(changed))
        except PARSE_ERRORS:
            with pytest.raises(PARSE_ERRORS):
                text.json_of(meta.ObjectMeta, changed)
        else:
            assert json.loads(text.json_of(meta.ObjectMeta, changed)) == expected
