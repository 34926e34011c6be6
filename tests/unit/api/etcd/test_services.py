"""Corner cases of etcd's services, called without a server."""

import asyncio
from unittest.mock import AsyncMock, Mock

from orchestra.api.etcd.handlers import CHECK_SECONDS, MethodFactory
from tests.unit.api.etcd.single_member import MEMBER_ID, SingleMember


async def test_a_stream_after_an_outage_survives_a_short_election():
    member = SingleMember()
    factory = MethodFactory(member)
    watching = asyncio.create_task(factory.watch_leader())
    context = Mock(invocation_metadata=lambda: [("hasleader", "true")], abort=AsyncMock())
    call = factory._wrap_stream(lambda *_: asyncio.Event().wait())
    for checks, is_ended in ((5, True), (1.5, False)):
        member.member_status.leader = MEMBER_ID
        stream = asyncio.create_task(call(None, context))
        await asyncio.sleep(0)
        member.member_status.leader = 0
        await asyncio.sleep(checks * CHECK_SECONDS)
        assert stream.done() == is_ended
    stream.cancel()
    watching.cancel()
