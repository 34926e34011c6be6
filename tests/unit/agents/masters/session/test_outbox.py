"""The agent's queue of events: when they are sent, and which are dropped in a burst."""

import asyncio

from orchestra.control.agents.reports.events import EVENTS_MAX
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.masters.session.outbox import AgentOutbox


async def accepted_reasons(outbox: AgentOutbox) -> list[str]:
    """Sends everything, and returns the reasons of the events that a master reads."""
    reasons: list[str] = []

    async def write(message: wire.AgentMessage) -> None:
        reasons.extend(each.reason for each in message.event_report.events[:EVENTS_MAX])

    await outbox.send(write)
    return reasons


async def test_events_before_a_start_wait_for_the_next_message() -> None:
    changed = asyncio.Event()
    outbox = AgentOutbox(changed)
    for reason in ("Pulled", "Created"):
        outbox.record(core.Event(type="Normal", reason=reason))
    assert outbox.has_events
    assert not changed.is_set()
    outbox.record(core.Event(type="Normal", reason="Started"))
    assert changed.is_set()
    assert await accepted_reasons(outbox) == ["Pulled", "Created", "Started"]


async def test_a_burst_of_normal_events_drops_no_warning() -> None:
    outbox = AgentOutbox(asyncio.Event())
    outbox.record(core.Event(type="Warning", reason="FailedMount"))
    for _ in range(600):
        outbox.record(core.Event(type="Normal", reason="Started"))
    outbox.record(core.Event(type="Warning", reason="Unhealthy"))
    assert await accepted_reasons(outbox) == ["FailedMount", *["Started"] * 510, "Unhealthy"]


async def test_a_queue_full_of_warnings_keeps_the_newest() -> None:
    outbox = AgentOutbox(asyncio.Event())
    for number in range(600):
        outbox.record(core.Event(type="Warning", reason=str(number)))
    outbox.record(core.Event(type="Normal", reason="Started"))
    assert await accepted_reasons(outbox) == [str(number) for number in range(88, 600)]


async def test_send_returns_although_reports_keep_arriving() -> None:
    changed = asyncio.Event()
    outbox = AgentOutbox(changed)
    outbox.report(wire.PodReport(uid="a"))
    changed.clear()
    messages: list[wire.AgentMessage] = []

    async def write(message: wire.AgentMessage) -> None:
        messages.append(message)
        if len(messages) < 100:
            outbox.report(wire.PodReport(uid="a"))

    await outbox.send(write)
    assert len(messages) == 1
    assert changed.is_set()
