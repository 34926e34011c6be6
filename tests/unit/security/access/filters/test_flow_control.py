"""Priority and fairness on virtual time: classes, seats, queues, and the sharing of the loop."""

import asyncio
import copy
import gc
import time
import weakref
from contextlib import suppress
from functools import partial

import pytest

from orchestra.aio.long_work import CURRENT_FLOW_ACCOUNT
from orchestra.base.errors import TooManyRequests
from orchestra.objects.kinds import FLOW_SCHEMA
from orchestra.objects.policies.flow_defaults import DEFAULT_FLOW_SCHEMAS, DEFAULT_PRIORITY_LEVELS
from orchestra.pb import flowcontrol
from orchestra.security.access.filters import flow_control
from orchestra.security.auth.flows.fair_queuing import LIGHT_SEATS
from orchestra.security.auth.model import UNSECURED, Attributes, User, node_user, service_account_user

GET = Attributes("get", "", "pods", "default", "web")
LEASE = Attributes("update", "coordination.k8s.io", "leases", "kube-system", "l")
HOT, QUIET = service_account_user("a", "hot"), service_account_user("b", "quiet")
ANN = User("ann", ("system:authenticated",))


class Cache(list):
    def subscribe(self, handler):
        pass

    def list(self):
        return self


def control(*more):
    """Flow control with the default objects, and with a level and a schema for each (user, limited)."""
    schemas, levels = Cache(DEFAULT_FLOW_SCHEMAS.values()), Cache(DEFAULT_PRIORITY_LEVELS.values())
    for user, limited in more:
        schema = copy.deepcopy(DEFAULT_FLOW_SCHEMAS["global-default"])
        schema.metadata.name = schema.spec.priorityLevelConfiguration.name = user.name
        schema.spec.matchingPrecedence = 50
        del schema.spec.rules[0].subjects[:]
        schema.spec.rules[0].subjects.add(kind="User", user={"name": user.name})
        schemas.append(schema)
        if limited is not None:
            spec = {"type": "Limited", "limited": limited}
            levels.append(flowcontrol.PriorityLevelConfiguration(metadata={"name": user.name}, spec=spec))
    made = flow_control.FlowControl()
    made.attach(lambda kind: schemas if kind is FLOW_SCHEMA else levels)
    return made


def queuing(shares=1, length=2, **more):
    response = {"type": "Queue", "queuing": {"queues": 1, "handSize": 1, "queueLengthLimit": length}}
    return {"nominalConcurrencyShares": shares, "limitResponse": response, **more}


# One share is 3 of the 600 seats.
REJECTING = {"nominalConcurrencyShares": 1, "limitResponse": {"type": "Reject"}}


def ask(flows, user, serve, asked=GET):
    async def run():
        return await flows.run(flows.classify(user, asked), user, asked, serve)

    return asyncio.create_task(run())


async def outcomes(flows, user, count, seconds=0.1, asked=GET):
    """Sends requests at once. Returns when each began, in tenths of a second, or "429"."""
    start = time.monotonic()

    async def serve():
        began = round((time.monotonic() - start) * 10)
        # It is never idle for a second.
        for _ in range(round(seconds * 10)):
            await asyncio.sleep(0.1)
        return began

    ends = await asyncio.gather(
        *(ask(flows, user, serve, asked) for _ in range(count)), return_exceptions=True
    )
    return ["429" if isinstance(each, TooManyRequests) else each for each in ends]


@pytest.mark.parametrize(
    ("user", "asked", "schema"),
    [
        (UNSECURED, GET, "exempt"),
        (ANN, GET, "global-default"),
        (ANN, Attributes("get", path="/livez/ping"), "probes"),
        (ANN, Attributes("get", path="/livezz"), "global-default"),
        (HOT, LEASE, "service-accounts"),
        (service_account_user("kube-system", "x"), LEASE, "system-leader-election"),
        (
            service_account_user("kube-system", "x"),
            LEASE._replace(namespace=""),
            "kube-system-service-accounts",
        ),
        (service_account_user("kube-systems", "x"), LEASE, "service-accounts"),
        (node_user("n"), Attributes("patch", "", "nodes", subresource="status"), "system-node-high"),
        (node_user("n"), Attributes("get", "", "nodes", subresource="proxy"), "system-nodes"),
        (User("join"), GET, "global-default"),
    ],
)
def test_the_first_matching_schema_classifies(user, asked, schema):
    # Ann's own schema names a level that does not exist.
    assert control((ANN, None)).classify(user, asked).schema == schema


async def test_a_level_rejects_or_queues_beyond_its_seats():
    flows = control((HOT, REJECTING), (QUIET, queuing(borrowingLimitPercent=0)))
    for _ in range(2):
        assert await outcomes(flows, HOT, 4) == [0, 0, 0, "429"]
        assert await outcomes(flows, QUIET, 6) == [0, 0, 0, 1, 1, "429"]
    assert await outcomes(flows, QUIET, 4, seconds=16) == [0, 0, 0, "429"]
    assert await outcomes(flows, HOT, 9, asked=GET._replace(verb="watch")) == [0] * 9


async def test_a_level_borrows_up_to_its_limit():
    flows = control((HOT, queuing(borrowingLimitPercent=100)), (QUIET, queuing()))
    assert await outcomes(flows, HOT, 7) == [0] * 6 + [1]
    assert await outcomes(flows, QUIET, LIGHT_SEATS + 1) == [0] * LIGHT_SEATS + [1]


async def test_a_full_queue_is_one_flows_own_and_an_operators_start_fits_into_it():
    flows = control()
    hot, quiet = await asyncio.gather(outcomes(flows, HOT, 400), outcomes(flows, QUIET, 200))
    assert (hot.count("429"), quiet.count("429"), quiet[0]) == (400 - 300 - LIGHT_SEATS, 0, 0)


async def test_requests_that_wait_for_something_else_give_up_their_seats():
    async def hang(tells):
        if tells:
            CURRENT_FLOW_ACCOUNT.get().release_seat()
        await asyncio.Event().wait()

    flows = control((HOT, REJECTING), (QUIET, queuing(borrowingLimitPercent=0)))
    hanging = [ask(flows, HOT, partial(hang, True)) for _ in range(20)]
    hanging += [ask(flows, QUIET, partial(hang, False)) for _ in range(3)]
    await asyncio.sleep(0)
    assert await outcomes(flows, HOT, 1) == [0]
    assert 9 <= (await outcomes(flows, QUIET, 1))[0] <= 12
    assert all(each.cancel() for each in hanging)
    await asyncio.wait(hanging)
    assert await outcomes(flows, HOT, 4) == [0, 0, 0, "429"]


class Busy:
    """Callers whose steps take virtual time, as if they computed."""

    def __init__(self, flows):
        self.flows, self.used, self.tasks = flows, {}, []

    async def serve(self, user, steps, seconds):
        for _ in range(steps):
            await asyncio.sleep(0)
            asyncio.get_running_loop().compute(seconds)
            self.used[user] = self.used.get(user, 0) + seconds

    def start(self, user, connections):
        async def again():
            while True:
                await ask(self.flows, user, partial(self.serve, user, 10, 0.005))

        self.tasks += [asyncio.create_task(again()) for _ in range(connections)]

    async def stop(self):
        for task in self.tasks:
            task.cancel()
        await asyncio.wait(self.tasks)
        assert not self.flows.pacing.waiting


async def test_a_hot_loop_leaves_the_loop_to_a_quiet_caller():
    busy = Busy(control())
    busy.start(HOT, 200)
    await asyncio.sleep(1)
    start, used, longest = time.monotonic(), busy.used[HOT], 0
    for _ in range(50):
        began = time.monotonic()
        await ask(busy.flows, QUIET, partial(busy.serve, QUIET, 10, 0.0001))
        longest = max(longest, time.monotonic() - began)
        await asyncio.sleep(0.03)
    assert longest < 0.02
    assert 0.45 < (busy.used[HOT] - used) / (time.monotonic() - start) < 0.65
    await busy.stop()


async def test_busy_flows_share_by_their_levels_and_not_by_their_connections():
    other = service_account_user("c", "hot")
    busy = Busy(control((ANN, queuing(shares=50, length=50))))
    for user, connections in ((HOT, 200), (other, 5), (ANN, 5)):
        busy.start(user, connections)
    await asyncio.sleep(10)
    await busy.stop()
    assert busy.used[HOT] == pytest.approx(busy.used[other], rel=0.1)
    assert busy.used[HOT] + busy.used[other] == pytest.approx(2 * busy.used[ANN], rel=0.25)


async def test_a_failed_request_frees_its_data_without_the_cycle_collector():
    flows, body, loop = control(), Cache(), asyncio.get_running_loop()
    kept = weakref.ref(body)

    def failing_step():
        step = loop.create_future()
        loop.call_soon(step.set_exception, ValueError())
        return step

    async def serve(data):
        await failing_step()

    request = flows.run(flows.classify(ANN, GET), ANN, GET, partial(serve, body))
    del body
    gc.disable()
    try:
        with suppress(ValueError):
            await request
        await asyncio.sleep(0)
        assert kept() is None
    finally:
        gc.enable()
