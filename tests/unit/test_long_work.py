"""The parts that keep long work off the event loop: interruptible JSON, and caches that threads share."""

import contextvars
import json
import sys

import pytest

from orchestra.base import large_json
from orchestra.base.errors import TooLarge
from orchestra.base.memo import RecursiveMemo
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, YIELD_HOOK, estimate_work_bytes
from orchestra.objects.syntax.json_values import load_json

MANY = large_json.VALUES_PER_C_CALL_MAX + 1


def in_a_thread(work):
    """Runs work as `aside` would. Returns its result, and how often the interpreter could switch threads."""
    calls = 0

    def count(frame, event, argument):
        nonlocal calls
        calls += 1

    def run():
        YIELD_HOOK.set(lambda: None)
        sys.setprofile(count)
        try:
            return work()
        finally:
            sys.setprofile(None)

    return contextvars.copy_context().run(run), calls


@pytest.mark.parametrize(
    "value",
    [
        [number / 7 for number in range(MANY)],
        {"a": {f"ü{number * 7919 % MANY}": [None, True, "\n"][number % 3] for number in range(MANY)}},
    ],
    ids=["list", "map"],
)
def test_large_json_can_be_interrupted_and_is_the_same(value):
    text, calls = in_a_thread(lambda: large_json.encoder(sort_keys=True, ensure_ascii=False)(value))
    assert text == json.dumps(value, separators=(",", ":"), sort_keys=True, ensure_ascii=False)
    assert calls > MANY
    parsed, calls = in_a_thread(lambda: large_json.loads(text.encode()))
    assert parsed == value
    assert calls > MANY


@pytest.mark.parametrize("end", ["1\u0663]", "]", "1"])
def test_large_json_is_as_strict(end):
    with pytest.raises(ValueError):
        in_a_thread(lambda: large_json.loads("[" + "0," * MANY + end))


def test_too_many_values_are_refused_before_they_are_parsed():
    with pytest.raises(TooLarge):
        load_json(b"[" + b"[]," * 1000 + b"no JSON", "it", 100)
    texts = ['\\",' * 50_000, "\\", "," * 1000]
    assert load_json(json.dumps(texts).encode(), "it", 100)[0] == texts


def test_weight_counts_values_as_well_as_bytes():
    assert estimate_work_bytes(b"\x12\x00" * 1000) > OFFLOAD_THRESHOLD_BYTES
    assert estimate_work_bytes(b"[" + b"{}," * 1000) > OFFLOAD_THRESHOLD_BYTES
    assert estimate_work_bytes(b"a" * 20_000) == 20_000


def test_an_unfinished_value_is_not_published():
    def fill(key, value):
        value.append(memo[1 - key])
        # Another thread's look-up would miss, and wait for the lock.
        assert not memo

    memo = RecursiveMemo(lambda key: [], fill)
    assert memo[0][0] is memo[1]
    assert memo[1][0] is memo[0]
