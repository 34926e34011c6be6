"""Runs the test pod on this machine, as a static pod.

A static pod needs no rights in the cluster, and no quota or webhook can refuse it. The node's own certificate
serves only to read its Node, and the mirror pod that says why a pod does not start.
"""

import asyncio
import contextlib
import fcntl
import json
import os
import secrets
import shutil
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.errors import Forbidden, NotFound, OrchestraError
from orchestra.client import Client
from orchestra.client.credentials import Credentials
from orchestra.hosts.node_check import pods, probe
from orchestra.hosts.node_check.image import build_image, serving
from orchestra.hosts.node_check.pods import NAME, NAMESPACE, Manifest, NodeReport
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.network import NO_RANGE, POD_NETWORK
from orchestra.pb import core
from orchestra_agent.masters.identity.files import IdentityFiles

_POLL_SECONDS: Final = 0.2
_CALL_SECONDS: Final = 10.0
# How long a new node may take to set up its pod network, and a stopped pod to disappear.
_SETTLE_SECONDS: Final = 15.0


class PodDidNotRun(OrchestraError):
    """A test pod has failed, or has not finished in time."""


class AgentFlags(NamedTuple):
    """The flags of the node's agent that the check has to know."""

    data_dir: Path
    manifest_dir: Path
    local_master: str
    ignores_images: bool


async def check_node(
    flags: AgentFlags, routing_limitations: Callable[[], list[str]], seconds: float, keep_seconds: int
) -> NodeReport:
    """Runs the test pod, for at most `seconds`. The node keeps the test image for `keep_seconds` afterwards.

    Raises: OrchestraError if the node runs no pod at all; OSError.
    """
    identity = IdentityFiles(flags.data_dir)
    state = identity.load_state()
    if not state.name or not state.masters:
        raise OrchestraError("the agent has not joined a cluster: see `orchestra service logs agent`")
    tls = identity.load_tls()
    credentials = Credentials(tls.authorities, tls.certificate, tls.key)
    masters = ",".join(filter(None, (flags.local_master, state.masters)))
    with _locked(flags.data_dir):
        async with Client(masters, credentials=credentials, retry_seconds=_CALL_SECONDS) as client:
            return await _NodeCheck(client, state.name, flags, routing_limitations, seconds).run(keep_seconds)


@contextlib.contextmanager
def _locked(data_dir: Path) -> Iterator[None]:
    """Waits for another check, which uses the same files."""
    descriptor = os.open(IdentityFiles(data_dir).folder, os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


class _NodeCheck:
    def __init__(
        self,
        client: Client,
        node: str,
        flags: AgentFlags,
        routing_limitations: Callable[[], list[str]],
        seconds: float,
    ) -> None:
        self._client = client
        self._node = node
        self._routing_limitations = routing_limitations
        self._seconds = seconds
        # The paths are fixed, so that a check replaces what a killed one has left.
        self._manifest = flags.manifest_dir / f"{NAME}.json"
        self._folder = flags.data_dir / NAME
        self._ignores_images = flags.ignores_images

    async def run(self, keep_seconds: int) -> NodeReport:
        before = pods.lacking_conditions(await self._settled_node())
        report = await self._check(before, keep_seconds)
        # After a restart of the agent, the first conditions may have been those of its previous run.
        after = pods.lacking_conditions(await self._settled_node())
        return report if after.keys() == before.keys() else await self._check(after, keep_seconds)

    async def _check(self, lacking: Mapping[str, str], keep_seconds: int) -> NodeReport:
        """Tests all that the node claims to have. `lacking` is the result of `pods.lacking_conditions`."""
        limitations = [*lacking.values(), *await asyncio.to_thread(self._routing_limitations)]
        if self._ignores_images:
            limitations.append("it runs no images: the agent runs with --images=ignore")
        elif "PodsIsolated" not in lacking:
            has_network = POD_NETWORK not in lacking
            try:
                with serving(build_image(keep_seconds)) as image:
                    name = _new_name()
                    manifest = pods.static_pod(name, image, str(self._folder), has_network=has_network)
                    found = await self._run_pod(name, manifest)
                return NodeReport([*limitations, *found], image, has_services=has_network and not found)
            except PodDidNotRun as error:
                limitations.append(f"a test pod with an image does not run: {error}")
        try:
            name = _new_name()
            await self._run_pod(name, pods.static_pod_without_image(name, str(self._folder)))
        except PodDidNotRun as error:
            raise OrchestraError(f"the node runs no pod: {error}") from None
        return NodeReport(limitations)

    async def _settled_node(self) -> core.Node:
        """Returns the Node, when it has tried to set up its pod network."""
        now = asyncio.get_running_loop().time
        deadline = now() + _SETTLE_SECONDS
        while True:
            node = await self._client.get(NODE, "", self._node)
            if now() > deadline or not any(NO_RANGE in each.message for each in node.status.conditions):
                return node
            await asyncio.sleep(_POLL_SECONDS)

    async def _run_pod(self, name: str, manifest: Manifest) -> list[str]:
        """Runs a static pod, removes it, and returns the limitations that it has found.

        Raises: PodDidNotRun.
        """
        # The agent ignores a file whose name begins with a dot.
        partial = self._manifest.with_name(f".{NAME}")
        try:
            shutil.rmtree(self._folder, ignore_errors=True)
            self._folder.mkdir()
            # The pod is not root. The data directory keeps the machine's other users out.
            self._folder.chmod(0o777)
            partial.write_text(json.dumps(manifest))
            partial.replace(self._manifest)
            return await self._wait_for_report(name)
        finally:
            partial.unlink(missing_ok=True)
            self._manifest.unlink(missing_ok=True)
            shutil.rmtree(self._folder, ignore_errors=True)
            for _ in range(int(_SETTLE_SECONDS / _POLL_SECONDS)):
                if await self._mirror_pod(name) is None:
                    break
                await asyncio.sleep(_POLL_SECONDS)

    async def _wait_for_report(self, name: str) -> list[str]:
        now = asyncio.get_running_loop().time
        deadline = now() + self._seconds
        report = self._folder / probe.REPORT
        while now() < deadline:
            await asyncio.sleep(_POLL_SECONDS)
            # The pod is read first: if it has ended, its report is complete.
            pod = await self._mirror_pod(name) or core.Pod()
            found = pods.probe_limitations(report.read_text()) if report.exists() else None
            if found is not None:
                return found
            if why := pods.why_stuck(pod):
                raise PodDidNotRun(why)
            if pod.status.phase == "Succeeded":
                raise PodDidNotRun("what it writes does not reach its volume")
        raise PodDidNotRun(
            f"it has not finished after {self._seconds:g}s: see `orchestra service logs agent`"
        )

    async def _mirror_pod(self, name: str) -> core.Pod | None:
        try:
            return await self._client.get(POD, NAMESPACE, f"{name}-{self._node}")
        except (Forbidden, NotFound):
            # A node may not ask for a pod that is not its own, which includes one that does not exist.
            return None


def _new_name() -> str:
    return f"{NAME}-{secrets.token_hex(3)}"
