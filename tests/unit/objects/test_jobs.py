"""The rules of Jobs and CronJobs, and sets of indexes."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.lifecycle import prepare_create, prepare_update
from orchestra.objects.generic.validation import validate_create, validate_update
from orchestra.objects.kinds import CRON_JOB, JOB, Kind
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.indexes import Indexes
from tests.unit.store.samples import sample

INDEXED = {"completionMode": "Indexed", "completions": 3}
PLACED = {"template": {"spec": {"nodeSelector": {"disk": "fast"}}}}


def written(kind: Kind, name: str = "work", **spec: Any) -> Any:
    obj = sample(kind, "work")
    obj.metadata.name = name
    obj.spec.MergeFrom(type(obj.spec)(**spec))
    set_defaults(obj)
    return obj


def stored(kind: Kind, **spec: Any) -> Any:
    return prepare_create(written(kind, **spec), now_ns=0, uid="u1", name_suffix="")


@given(st.sets(st.integers(0, 20)), st.sets(st.integers(0, 20)), st.integers(0, 22))
def test_indexes_behave_as_sets(one: set[int], other: set[int], limit: int) -> None:
    left, right = Indexes.parse(str(Indexes.of(one))), Indexes.of(other)
    assert {index for index in range(22) if index in left | right} == one | other
    assert left.overlap_count(right) == len(one & other)
    assert list(left.missing(limit)) == sorted(set(range(limit)) - one)
    assert len(left.below(limit)) == len(one & set(range(limit)))


@pytest.mark.parametrize(
    ("kind", "spec", "field"),
    [
        (JOB, {"parallelism": -1}, "parallelism"),
        (JOB, {"name": "a" * 64}, "name"),
        (JOB, {"name": "a.b", **INDEXED}, "name"),
        (JOB, {"template": {"spec": {"restartPolicy": "Always"}}}, "restartPolicy"),
        (JOB, {"selector": {"matchLabels": {"app": "work"}}}, "selector"),
        (JOB, {"manualSelector": True}, "selector"),
        (JOB, {"completionMode": "Indexed", "parallelism": 2}, "completions"),
        (JOB, {"backoffLimitPerIndex": 1}, "backoffLimitPerIndex"),
        (JOB, {**INDEXED, "maxFailedIndexes": 1}, "backoffLimitPerIndex"),
        (JOB, {**INDEXED, "successPolicy": {"rules": [{"succeededIndexes": "2,1"}]}}, "succeededIndexes"),
        (JOB, {**INDEXED, "successPolicy": {"rules": [{"succeededIndexes": "1-3"}]}}, "succeededIndexes"),
        (JOB, {**INDEXED, "successPolicy": {"rules": [{"succeededCount": 4}]}}, "succeededCount"),
        (JOB, {"podFailurePolicy": {"rules": [{"action": "Ignore"}]}}, "rules[0]"),
        (CRON_JOB, {"schedule": "TZ=UTC 0 0 * * *"}, "schedule"),
        (CRON_JOB, {"timeZone": "Berlin"}, "timeZone"),
        (CRON_JOB, {"name": "a" * 53}, "name"),
    ],
)
def test_a_mistake_is_one_violation(kind: Kind, spec: dict[str, Any], field: str) -> None:
    assert [each.path.rpartition(".")[2] for each in validate_create(stored(kind, **spec))] == [field]


@pytest.mark.parametrize(
    ("before", "change", "refused"),
    [
        ({}, {}, []),
        ({}, {"completions": 2}, ["spec.completions"]),
        (INDEXED, {"completions": 2, "parallelism": 2}, []),
        ({}, {"completionMode": "Indexed"}, ["spec.completionMode"]),
        ({}, PLACED, ["spec.template"]),
        ({"suspend": True}, PLACED, []),
    ],
)
def test_what_an_update_may_change(
    before: dict[str, Any], change: dict[str, Any], refused: list[str]
) -> None:
    old = stored(JOB, **before)
    new = prepare_update(written(JOB, **before | change), old, subresource="", now_ns=0)
    assert [each.path for each in validate_update(new, old)] == refused


def test_a_copy_of_a_job_selects_its_own_pods() -> None:
    again = prepare_create(stored(JOB), now_ns=0, uid="u2", name_suffix="")
    assert not validate_create(again)
    assert again.spec.selector.matchLabels == {jobs.UID_LABEL: "u2"}
