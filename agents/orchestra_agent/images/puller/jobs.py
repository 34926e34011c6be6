"""The puller's main loop, which carries out the orders that the agent sends to its standard input.

A pull has two steps. The puller says which image the reference names, and what it consists of. If the agent
lacks the image, it protects these parts from removal and answers with peers; then the puller fetches them.
"""

import asyncio
import errno
import json
import os
import sys
import traceback
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any, Final

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import DiskBudget
from orchestra.images.distribution.client import Registry
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci import labels
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.platforms import platform_of
from orchestra.images.oci.references import parse_reference
from orchestra_agent.images.contract import ImageFailure
from orchestra_agent.images.layout import FACTS, FILES, Layout, entries
from orchestra_agent.images.puller import stacks
from orchestra_agent.images.puller.layers import LAYERS_AT_ONCE, Layers
from orchestra_agent.images.puller.limits import MOUNTED_LAYERS_MAX
from orchestra_agent.images.puller.plans import Plan, check_manifest, plan_of
from orchestra_agent.images.puller.sources import Source, masters_source, registry_sources
from orchestra_agent.images.puller_process import LINE_BYTES_MAX, Message
from orchestra_agent.node.program_platform import own_target
from orchestra_agent.node.tree_removal import remove_tree

# The folder of a record that stands for the lowest layers of an image that has too many to mount.
_LOWEST: Final = "lowest"
_PROGRESS_S: Final = 0.25
_RESOLVE_TIMEOUT_S: Final = 120


def _say(job: int, **message: Any) -> None:
    # If the agent has gone, the input ends too, and that ends this process.
    with suppress(BrokenPipeError):
        print(json.dumps({"job": job, **message}), flush=True)


class Jobs:
    """Runs each order of the agent, a pull or a flattening, as a task of its own."""

    def __init__(self, root: Path) -> None:
        self._layout = Layout(root)
        self._room = DiskBudget(root)
        self._layers = Layers(self._layout, self._room)
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._peers: dict[int, asyncio.Future[list[str]]] = {}
        self._building: defaultdict[Path, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def serve(self) -> None:
        """Reads and carries out orders until standard input ends."""
        self._layout.discard(entries(self._layout.staging))
        loop = asyncio.get_running_loop()
        orders = asyncio.StreamReader(LINE_BYTES_MAX)
        # Threads that wait for a download must leave some for the name look-ups of that download.
        loop.set_default_executor(ThreadPoolExecutor(LAYERS_AT_ONCE + 8))
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
        while (line := await orders.readline()).endswith(b"\n"):
            order = json.loads(line)
            job = order["job"]
            if "cancel" in order:
                self._tasks.pop(job).cancel()
                del self._peers[job]
            elif "peers" in order:
                self._peers[job].set_result(order["peers"])
            else:
                self._peers[job] = loop.create_future()
                self._tasks[job] = loop.create_task(self._run(job, order))

    async def _run(self, job: int, order: Message) -> None:
        self._room.thresholds = order["thresholds"]
        try:
            if "pull" in order:
                await self._pull(job, order)
            else:
                flatten = partial(stacks.flatten, order["flatten"], check=self._room.check)
                await self._build(self._layout.flat / order["key"], flatten)
            _say(job)
        except OrchestraError as error:
            _say(job, error=str(error)[:2000])
        except OSError as error:
            is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
            why = f"{error.strerror}; `orchestra image prune` removes unused images" if is_full else error
            _say(job, error=f"cannot store the image in {self._layout.root}: {why}", is_full=is_full)
        except Exception as error:  # noqa: BLE001 - The agent waits for an answer.
            traceback.print_exc()
            _say(job, error=f"pulling has failed unexpectedly, see the agent's log: {error!r:.300}")

    async def _pull(self, job: int, order: Message) -> None:
        reference = parse_reference(order["pull"])
        errors: list[str] = []
        if not reference.host and order["masters"]:
            source = masters_source(reference, order["masters"], order["tls_files"])
            async with Registry(source.endpoints) as registry:
                try:
                    plan = await _ask_masters(registry, source)
                except ImageFailure as error:
                    if not order["only_folders"]:
                        raise
                    _say(job, unanswered=str(error))
                    return
                if plan and (not order["only_folders"] or plan.config.labels.get(labels.BASE) == labels.NODE):
                    _offer(job, plan, source)
                    await self._fetch(job, plan, registry, source)
                    return
            errors.append(f"the masters have no {reference}")
        if order["only_masters"] or order["only_folders"]:
            return
        plan = None
        for sources in registry_sources(
            reference.qualified(), Path(order["registries"]), order["secrets"], errors
        ):
            async for source in sources:
                try:
                    async with Registry(source.endpoints) as registry:
                        if plan is None and await _is_unchanged(registry, source, order["known"]):
                            _say(job, id=order["known"], parts=[], secret=source.secret, from_masters=False)
                            return
                        # If a mirror fails half way, the next one supplies the rest of the same image.
                        if plan is None:
                            plan = await _resolve(registry, source)
                            _offer(job, plan, source)
                        await self._fetch(job, plan, registry, source)
                        return
                except (RegistryError, FormatError) as error:
                    errors.append(source.explain(error))
                    if not isinstance(error, RegistryError) or error.is_transient:
                        break
        raise ImageFailure("; ".join(dict.fromkeys(errors)))

    async def _fetch(self, job: int, plan: Plan, registry: Registry, source: Source) -> None:
        peers = await self._peers[job]
        missing = [layer for layer in plan.layers if not self._layers.has(layer)]
        total = sum(layer.blob.size for layer in missing)
        tasks = [asyncio.create_task(self._layers.ensure(each, registry, source, peers)) for each in missing]
        try:
            pending = set(tasks)
            reported = -1
            while pending:
                done, pending = await asyncio.wait(
                    pending, timeout=_PROGRESS_S, return_when="FIRST_EXCEPTION"
                )
                for task in done:
                    task.result()
                if (arrived := sum(map(self._layers.arrived, missing))) > reported:
                    reported = arrived
                    _say(job, progress=(arrived, total))
        finally:
            for task in tasks:
                task.cancel()
            # The wait is shielded, because a second cancellation would leave the tasks' threads running.
            await asyncio.shield(asyncio.gather(*tasks, return_exceptions=True))
        await self._build(self._layout.records / plan.key, partial(self._describe, plan))

    def _describe(self, plan: Plan, top: Path) -> None:
        stack = [stacks.read_layer(self._layout.layers / layer.key) for layer in plan.layers]
        layers = [layer.files for layer in stack]
        record = self._layout.records / plan.key
        if len(layers) > MOUNTED_LAYERS_MAX:
            lowest = len(layers) - MOUNTED_LAYERS_MAX + 1
            stacks.flatten(list(map(str, layers[:lowest])), top.with_name(_LOWEST), self._room.check)
            layers[:lowest] = [record / _LOWEST]
        if stacks.restore_parents(stack, top):
            layers.append(record / FILES)
        facts = {
            "id": plan.id,
            "parts": plan.parts,
            "config": asdict(plan.config),
            "layers": [str(each.relative_to(self._layout.root)) for each in layers],
            "size_bytes": sum(layer.size_bytes for layer in stack),
        }
        top.with_name(FACTS).write_text(json.dumps(facts))

    async def _build(self, target: Path, fill: Callable[[Path], None]) -> None:
        async with self._building[target]:
            if target.exists():
                return
            staged = self._layout.stage()
            try:
                await in_thread(fill, staged / FILES)
                self._layout.publish(staged, target)
            finally:
                await in_thread(remove_tree, staged)


def _offer(job: int, plan: Plan, source: Source) -> None:
    _say(
        job,
        id=plan.id,
        key=plan.key,
        parts=plan.parts,
        secret=source.secret,
        from_masters=source.is_masters,
        base=plan.config.labels.get(labels.BASE),
    )


async def _ask_masters(registry: Registry, source: Source) -> Plan | None:
    """Resolves a reference at the masters. Returns None only if they say that they lack the image.

    Any other failure ends the pull, because a stranger's image may have the same name at docker.io.
    """
    try:
        return await _resolve(registry, source)
    except RegistryError as error:
        if error.status == 404 and error.path.endswith(f"/manifests/{source.reference.version}"):
            return None
        raise ImageFailure(
            f"cannot get it from the masters: {error}. "
            f"For the public image of that name, write {source.reference.qualified()}"
        ) from error


async def _is_unchanged(registry: Registry, source: Source, known: str) -> bool:
    """Returns whether the reference still names the image whose id is `known`.

    It asks only for the manifest's digest, which spares the registry's rate limit.
    """
    if not known:
        return False
    try:
        digest = await registry.manifest_digest(source.repository, source.reference.version)
    except RegistryError as error:
        if error.is_transient:
            raise
        # The caller goes on with a GET, whose answer also says what is wrong.
        return False
    return known == f"{source.reference.name}@{digest}"


async def _resolve(registry: Registry, source: Source) -> Plan:
    platform = platform_of(os.uname().machine)
    try:
        async with asyncio.timeout(_RESOLVE_TIMEOUT_S):
            digest, manifest = await registry.resolve(
                source.repository, source.reference.version, platform, own_target()
            )
            check_manifest(manifest)
            config = await registry.read_blob(source.repository, manifest.config)
    except TimeoutError:
        raise RegistryError(
            f"{source.endpoints[0].url} sends no manifest in {_RESOLVE_TIMEOUT_S} s"
        ) from None
    return plan_of(f"{source.reference.name}@{digest}", manifest, config, platform)
