"""A ReplicaSet's plan from counts equals its plan from all pods."""

import random
from dataclasses import replace

from orchestra.control.controllers.workloads.plans import replica_sets
from orchestra.control.controllers.workloads.plans.replica_sets import ReplicasObserved
from orchestra.control.controllers.workloads.replica_sets import PodCounter
from orchestra.informers import BY_CONTROLLER, controller_uids
from orchestra.informers.cache import ObjectCache
from orchestra.objects.pods.network import ZONE_LABEL
from tests.unit.control.controllers.workloads.plans.test_replica_sets import S, owner, pod


def outcome(observed):
    plan = replica_sets.plan(replace(observed, pods=sorted(observed.pods, key=str)), 105 * S)
    return replace(
        plan, active=(), actions=replace(plan.actions, ownership=replace(plan.actions.ownership, owned=()))
    )


def test_counts_give_the_same_plan_wherever_they_are_used():
    rng, cache, compared = random.Random(1), ObjectCache(), 0
    cache.add_index(BY_CONTROLLER, controller_uids)
    counter = PodCounter(cache)
    for step in range(1100):
        made = pod(
            name := rng.choice("abcde"),
            of=rng.choice(("web-uid", "web-uid", "other")),
            app=rng.choice(("web",) * 9 + ("other",)),
            phase=rng.choice(("Running", "Running", "Failed")),
            leaving=rng.random() < 0.2,
            ready_at=rng.choice((100, None)),
        )
        if step // 100 % 2:
            made.metadata.labels["tier"] = "front"
        made.metadata.labels[ZONE_LABEL] = "ab"[step % 2]
        cache.put(("default", name), made if rng.random() < 0.8 else None)
        wanted, held = owner(rng.randrange(6), min_ready=rng.choice((0, 0, 10))), rng.randrange(2)
        if step % 7 == 0:
            wanted.spec.template.metadata.labels[ZONE_LABEL] = "a"
        if (counted := counter.count("web-uid", 3)) and replica_sets.needs_only_counts(wanted, counted[0]):
            compared += 1
            whole = ReplicasObserved(wanted, cache.by_index(BY_CONTROLLER, "web-uid"), None, held)
            assert outcome(ReplicasObserved(wanted, counted[1], None, held, counted[0])) == outcome(whole)
    assert compared > 200
