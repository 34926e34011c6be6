"""What the leader says about a master that was silent."""

import os
import signal

from orchestra.hosts.local.cluster import LocalCluster
from tests.integration.clusters import patient_client
from tests.waiting import until


async def test_a_master_that_is_heard_again_has_no_problem():
    async with LocalCluster(0, masters=3, port=0) as cluster:

        async def seen(holds, running=("m1", "m2", "m3")):
            """m3 as the leader lists it, if that holds."""
            found = []
            for name in running:
                async with patient_client(cluster.servers[name]) as client:
                    found += (each for each in (await client.members()).members if each.HasField("active"))
            return [each for each in found if each.name == "m3" and holds(each)]

        pid = cluster.masters["m3"].pid
        await until(lambda: seen(lambda each: each.started))
        os.kill(pid, signal.SIGSTOP)
        try:
            await until(lambda: seen(lambda each: each.reason, ("m1", "m2")))
        finally:
            os.kill(pid, signal.SIGCONT)
        assert not (await until(lambda: seen(lambda each: each.active)))[0].reason
