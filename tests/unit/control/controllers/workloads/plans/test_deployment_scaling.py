"""The sizes of a Deployment's ReplicaSets, and its history."""

import pytest

from orchestra.control.controllers.workloads.plans import deployment_revisions, deployment_scaling
from orchestra.control.controllers.workloads.plans.deployment_scaling import ReplicaSetDraft
from orchestra.objects import intstr
from orchestra.objects.workloads.templates import HASH_LABEL, same_template
from orchestra.pb import apps, core


def deployment(
    replicas: int, surge: int | str = 0, unavailable: int | str = 0, *, kind: str = "RollingUpdate"
) -> apps.Deployment:
    made = apps.Deployment()
    made.metadata.name = "web"
    made.metadata.uid = "d-uid"
    made.spec.replicas = replicas
    made.spec.strategy.type = kind
    made.spec.strategy.rollingUpdate.maxSurge.CopyFrom(intstr.of(surge))
    made.spec.strategy.rollingUpdate.maxUnavailable.CopyFrom(intstr.of(unavailable))
    return made


def draft(size: int, *, available: int | None = None, was_max: int | None = None, desired: int | None = None,
          born: int = 0, name: str = "s") -> ReplicaSetDraft:  # fmt: skip
    made = apps.ReplicaSet()
    made.metadata.name = name
    made.metadata.creationTimestamp.seconds = born
    made.spec.replicas = size
    made.status.replicas = size
    made.status.availableReplicas = size if available is None else available
    if was_max is not None:
        made.metadata.annotations[deployment_revisions.MAX_REPLICAS] = str(was_max)
    if desired is not None:
        made.metadata.annotations[deployment_revisions.DESIRED_REPLICAS] = str(desired)
    return ReplicaSetDraft.of(made)


@pytest.mark.parametrize(
    ("replicas", "surge", "unavailable", "expected"),
    [
        (4, "25%", "25%", (1, 1)), (3, "25%", "25%", (1, 0)), (10, "25%", "25%", (3, 2)), (1, 0, 0, (0, 1)),
        (1, "0%", "50%", (0, 1)), (10, 3, 2, (3, 2)), (2, 0, 5, (0, 2)), (0, "100%", "100%", (0, 0)),
    ],
)  # fmt: skip
def test_fenceposts(
    replicas: int, surge: int | str, unavailable: int | str, expected: tuple[int, int]
) -> None:
    made = deployment(replicas, surge, unavailable)
    assert (deployment_scaling.max_surge(made), deployment_scaling.max_unavailable(made)) == expected


def test_surge_and_unavailability_are_25_percent_by_default() -> None:
    made = apps.Deployment()
    made.spec.replicas = 8
    assert (deployment_scaling.max_surge(made), deployment_scaling.max_unavailable(made)) == (2, 2)
    assert deployment_scaling.max_surge(deployment(8, 5, 5, kind="Recreate")) == 0


@pytest.mark.parametrize(
    ("wanted", "surge", "old", "new", "expected"),
    [
        (3, 1, 3, 0, 1), (3, 1, 2, 1, 2), (3, 0, 3, 0, 0), (3, 3, 3, 0, 3), (3, 1, 0, 5, 3), (3, 1, 4, 0, 0),
        (0, 1, 0, 2, 0),
    ],
)  # fmt: skip
def test_new_size(wanted: int, surge: int, old: int, new: int, expected: int) -> None:
    drafts = [draft(old, name="old"), draft(new, name="new")]
    assert deployment_scaling.new_size(deployment(wanted, surge, 1), drafts, drafts[1]) == expected


@pytest.mark.parametrize(
    ("wanted", "unavailable", "old", "new", "expected"),
    [
        # (size, available) of the old sets and the new one; sizes of the old ones after.
        (3, 0, [(3, 3)], (1, 1), [2]),
        (3, 0, [(3, 3)], (1, 0), [3]),
        (3, 1, [(3, 3)], (0, 0), [2]),
        (10, 2, [(10, 10)], (3, 0), [8]),
        # What is broken goes first, and does not count against availability.
        (3, 0, [(3, 2)], (1, 1), [2]),
        (4, 1, [(3, 0), (4, 4)], (1, 0), [0, 3]),
        # A status that has not caught up says more than there will be.
        (3, 0, [(2, 3)], (1, 1), [2]),
        (3, 3, [(3, 3)], (0, 0), [0]),
    ],
)
def test_scale_down_old(
    wanted: int, unavailable: int, old: list[tuple[int, int]], new: tuple[int, int], expected: list[int]
) -> None:
    made = [draft(size, available=ok, born=i, name=f"o{i}") for i, (size, ok) in enumerate(old)]
    deployment_scaling.scale_down_old(
        deployment(wanted, 1, unavailable), made, draft(new[0], available=new[1], name="new")
    )
    assert [found.size for found in made] == expected


@pytest.mark.parametrize(
    ("wanted", "surge", "sizes", "was_max", "expected"),
    [
        # The conformance test's own numbers: 8 of the first and 5 of the second grow with the whole.
        (30, 3, [8, 5], 13, [20, 13]),
        (5, 3, [8, 5], 13, [5, 3]),
        (0, 3, [8, 5], 13, [0, 0]),
        (10, 3, [8, 5], 13, [8, 5]),
        # What rounding leaves goes to the largest.
        (20, 0, [5, 3, 2], 10, [10, 6, 4]),
        (11, 0, [5, 3, 2], 10, [6, 3, 2]),
    ],
)
def test_scaling_in_proportion(
    wanted: int, surge: int, sizes: list[int], was_max: int, expected: list[int]
) -> None:
    made = [
        draft(size, was_max=was_max, desired=was_max - surge, born=i, name=f"s{i}", available=0)
        for i, size in enumerate(sizes)
    ]
    deployment_scaling.scale(deployment(wanted, surge, 0), made[:-1], made[-1])
    assert [found.size for found in made] == expected
    for found in made:
        assert found.changed.metadata.annotations[deployment_revisions.DESIRED_REPLICAS] == str(wanted)


def test_scaling_one_set_or_a_finished_rollout() -> None:
    only = draft(3)
    deployment_scaling.scale(deployment(7), [only], None)
    assert only.size == 7
    old, new = draft(1, name="old"), draft(7, desired=7, name="new")
    deployment_scaling.scale(deployment(7), [old], new)
    assert (old.size, new.size) == (0, 7)


def test_templates_and_their_hashes() -> None:
    one = core.PodTemplateSpec()
    one.metadata.labels["app"] = "web"
    one.spec.containers.add(name="main", image="v1")
    two = core.PodTemplateSpec()
    two.CopyFrom(one)
    two.metadata.labels[HASH_LABEL] = "abc"
    assert same_template(one, two)
    assert deployment_revisions.template_hash(one, None) == deployment_revisions.template_hash(one, None)
    assert deployment_revisions.template_hash(one, None) != deployment_revisions.template_hash(one, 1)
    two.spec.containers[0].image = "v2"
    assert not same_template(one, two)
    assert len(deployment_revisions.template_hash(one, None)) == 10


@pytest.mark.parametrize(
    ("limit", "busy", "gone"),
    [(10, [], []), (1, [], ["r1", "r2"]), (0, [], ["r1", "r2", "r3"]), (1, ["r1"], ["r2"]), (2**31 - 1, [], [])],
)  # fmt: skip
def test_history(limit: int, busy: list[str], gone: list[str]) -> None:
    made = deployment(1)
    made.spec.revisionHistoryLimit = limit
    sets = []
    for number in (3, 1, 2):
        found = draft(0, name=f"r{number}", born=number).original
        found.metadata.annotations[deployment_revisions.REVISION] = str(number)
        if found.metadata.name in busy:
            found.status.replicas = 1
        sets.append(found)
    assert [found.metadata.name for found in deployment_revisions.replica_sets_to_delete(made, sets)] == gone


def test_a_template_that_comes_back_gets_a_new_revision() -> None:
    made = deployment(1)
    made.metadata.annotations.update(
        {
            deployment_revisions.CHANGE_CAUSE: "why",
            deployment_revisions.LAST_APPLIED: "{}",
            deployment_revisions.REVISION: "2",
        }
    )
    found = draft(0).changed
    found.metadata.annotations[deployment_revisions.REVISION] = "1"
    deployment_revisions.annotate_new(made, found, 3)
    assert dict(found.metadata.annotations) == {
        deployment_revisions.CHANGE_CAUSE: "why",
        deployment_revisions.REVISION: "3",
        deployment_revisions.REVISION_HISTORY: "1",
    }


@pytest.mark.parametrize("digits", [4300, 5000])
def test_a_huge_revision_is_no_number(digits: int) -> None:
    found = draft(0).changed
    found.metadata.annotations[deployment_revisions.REVISION] = "9" * digits
    assert deployment_revisions.max_revision([found]) == 0
    deployment_revisions.annotate_new(deployment(1), found, 1)
