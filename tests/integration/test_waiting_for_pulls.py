"""What up and rollout status make of pods whose images are pulled."""

import asyncio
import io
from types import SimpleNamespace

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.cli.main import run
from orchestra.client.waiting.pulls import PullReporter
from orchestra.client.waiting.readiness import ROLLOUT_SECONDS, wait_for_object
from orchestra.objects.pods.images import format_pull_progress
from tests.conformance.place import message, shell, workload_manifest
from tests.integration.api_master import serving
from tests.unit.store.samples import pod
from tests.waiting import until


def waits(made, reason, text):
    del made.status.containerStatuses[:]
    state = {"waiting": {"reason": reason, "message": text}}
    made.status.containerStatuses.add(name=made.spec.containers[0].name, state=state)
    return made


def pulling(made, megabytes):
    return waits(
        made, "ContainerCreating", f'pulling image "a:1"{format_pull_progress(megabytes * 10**6, 10**8)}'
    )


def test_lines_are_few_and_starting_over_is_no_advance():
    lines, advances = [], []
    pulls = PullReporter(lines.append, lines.append, lambda: advances.append(1))
    for now, megabytes in ((0, 1), (0.5, 5), (2, 1), (3, 5), (4, 6)):
        pulls.observe(pulling(pod("a"), megabytes), now)
    for name in "ab":
        pulls.observe(waits(pod(name), "ErrImagePull", "denied"), 4)
    progress = [f'pod/a: pulling image "a:1": {each}.0 of 100.0 MB' for each in (1, 6)]
    assert (lines, len(advances)) == ([*progress, "pod/a: ErrImagePull: denied"], 3)


async def test_rollout_status_tells_the_cause_while_it_waits():
    async with serving() as master:
        await master.client.create(message(workload_manifest("Deployment", "web", 1, shell("true"))))
        made, lines = pod("web-1"), asyncio.Queue()
        made.metadata.labels["app"] = "web"
        await master.client.update(
            waits(await master.client.create(made), "ErrImagePull", "denied"), subresource="status"
        )
        words = ["--server", master.address, "rollout", "status", "deploy/web"]
        err = SimpleNamespace(write=lines.put_nowait, flush=lambda: None)
        command = asyncio.create_task(run(words, out=io.StringIO(), err=err))
        assert await until(lines.get) == "pod/web-1: ErrImagePull: denied\n"
        await master.client.delete("deployments", "default", "web")
        assert await command == 1


class SkippingLoop(asyncio.SelectorEventLoop):
    skipped = 0

    def time(self):
        return super().time() + self.skipped


def test_up_gives_up_only_when_the_pull_stands_still():
    async def main():
        async with serving() as master:
            loop, causes = asyncio.get_running_loop(), asyncio.Queue()
            made = await master.client.create(pod("a"))
            up = asyncio.create_task(wait_for_object(master.client, made, lambda _: None, causes.put_nowait))
            up.add_done_callback(causes.put_nowait)
            for step in range(4):
                made = await master.client.update(pulling(made, step), subresource="status")
                # Shows that it has seen the progress before.
                made = await master.client.update(
                    waits(made, "ErrImagePull", f"break {step}"), subresource="status"
                )
                assert await causes.get() == f"pod/a: ErrImagePull: break {step}"
                loop.skipped += ROLLOUT_SECONDS * 0.6
                await asyncio.sleep(0)
            loop.skipped += ROLLOUT_SECONDS
            with pytest.raises(OrchestraError, match="pod/a is not ready"):
                await up

    with asyncio.Runner(loop_factory=SkippingLoop) as runner:
        runner.run(main())
