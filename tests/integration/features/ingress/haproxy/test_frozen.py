"""A HAProxy whose master process hangs, while its worker keeps answering."""

import asyncio
import signal

from tests.integration.features.ingress.haproxy.rig import Rig, host, rule
from tests.waiting import until


async def test_a_proxy_with_a_frozen_master_does_not_count_as_serving(rig: Rig) -> None:
    await rig.services("web")
    await rig.apply(host("a.example", rule("/", "web")))
    rig.process.send_signal(signal.SIGSTOP)

    async def probe() -> bool | None:
        try:
            async with asyncio.timeout(0.2):
                return await rig.proxy.serves()
        except TimeoutError:
            return None

    assert not await probe()
    # The unanswered probes fill the socket's backlog, which must count as a failed probe too.
    await until(probe, lambda serves: serves is False)
    rig.process.send_signal(signal.SIGCONT)
    await until(rig.proxy.serves)
