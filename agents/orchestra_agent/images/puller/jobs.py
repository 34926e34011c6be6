"""The puller's main loop, and its protocol with the agent.

The agent sends requests to standard input and reads replies from standard output. Each is a line of JSON,
whose field `job` has the number of the job. There are two kinds of job.

A *pull* takes these steps:

1. The agent sends these fields:
   - `pull`: the image name;
   - `masters` and `tls_files`: the masters' addresses, and the TLS settings for connecting to them;
   - `registries`: the path of the file that configures registry mirrors;
   - `secrets`: the content of each pull secret, by the digest of that content;
   - `known`: the id of the image that the node already has under that name, if any;
   - `only_masters`: do not ask any registry but the masters';
   - `only_folders`: the same, and also treat any image but a pushed folder as missing. A node without Linux
     namespaces sets it, because it can run no other images.
2. The puller resolves the name, and replies with the image's `id` and its `parts`: the names of all files and
   folders that the pull may create in the store. If the name still resolves to `known`, `parts` is empty and
   the pull ends. If only the masters may be asked and they lack the image, the reply has no `id`. If asking
   them fails under `only_folders`, the reply has the error's text in `unanswered`, and no `id` either.
3. If the agent lacks the image, it protects the parts from garbage collection, and sends `peers`: the URLs of
   other nodes that have the layers. The puller downloads the layers, and sends `progress` meanwhile.

A *flatten* job merges an image's layers into one directory tree. The request has the layers' paths in
`flatten`, and a folder name in `key`. The result is written to STORE/flat/KEY.

Each request also has the node's disk eviction `thresholds`: the bytes and the inodes that must stay free. On
success, a job's last reply has only the field `job`. On failure it has `error`, and `is_full` if the disk is
full. The agent ends every job with `cancel`, even a finished one.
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
from typing import Final

from orchestra.aio.waiting import in_thread, spawn
from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import DiskBudget
from orchestra.images.distribution.client import RegistryClient
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci import labels
from orchestra.images.oci.errors import STORAGE_FAILURE, FormatError
from orchestra.images.oci.platforms import platform_of
from orchestra.images.oci.references import parse_reference
from orchestra_agent.images.contract import ImageFailure
from orchestra_agent.images.layout import FILES_FOLDER, METADATA_FILE, ImageStoreLayout, list_entries
from orchestra_agent.images.puller import stacks
from orchestra_agent.images.puller.layers import CONCURRENT_LAYERS_MAX, LayerFetcher
from orchestra_agent.images.puller.limits import MOUNTED_LAYERS_MAX
from orchestra_agent.images.puller.plans import PullPlan, check_manifest, make_pull_plan
from orchestra_agent.images.puller.sources import PullSource, masters_source, registry_sources
from orchestra_agent.images.puller_process import LINE_BYTES_MAX, PullerMessage
from orchestra_agent.node.program_platform import own_target
from orchestra_agent.node.tree_removal import remove_tree

# An image's lowest layers are flattened into this subfolder of its record, if it has too many layers to
# mount, or layers with stand-ins for whiteouts.
_LOWEST_LAYERS_FOLDER: Final = "lowest"
_PROGRESS_INTERVAL_S: Final = 0.25
_RESOLVE_TIMEOUT_S: Final = 120


def _reply(job: int, **message: object) -> None:
    # If the agent has exited, standard input is closed too, and that ends this process.
    with suppress(BrokenPipeError):
        print(json.dumps({"job": job, **message}), flush=True)


class JobRunner:
    """Runs each request of the agent, a pull or a flatten job, in its own task."""

    def __init__(self, root: Path) -> None:
        self._layout = ImageStoreLayout(root)
        self._disk_budget = DiskBudget(root)
        self._layers = LayerFetcher(self._layout, self._disk_budget)
        # Both by job number. A future in `_peers` gets its result when the agent sends `peers`.
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._peers: dict[int, asyncio.Future[list[str]]] = {}
        self._build_locks: defaultdict[Path, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def serve(self) -> None:
        """Reads and runs requests until standard input is closed."""
        # Any staged folders were left unfinished by an earlier puller.
        self._layout.discard(list_entries(self._layout.staging))
        loop = asyncio.get_running_loop()
        requests = asyncio.StreamReader(LINE_BYTES_MAX)
        # Each layer blocks a thread while it waits for its download. The downloads need more threads for DNS.
        loop.set_default_executor(ThreadPoolExecutor(CONCURRENT_LAYERS_MAX + 8))
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(requests), sys.stdin)
        while True:
            line = await requests.readline()
            if not line.endswith(b"\n"):
                break
            request = json.loads(line)
            job = request["job"]
            if "cancel" in request:
                self._tasks.pop(job).cancel()
                del self._peers[job]
            elif "peers" in request:
                self._peers[job].set_result(request["peers"])
            else:
                self._peers[job] = loop.create_future()
                self._tasks[job] = spawn(self._run(job, request), "pull")

    async def _run(self, job: int, request: PullerMessage) -> None:
        self._disk_budget.thresholds = request["thresholds"]
        try:
            if "pull" in request:
                await self._pull(job, request)
            else:
                flatten = partial(stacks.flatten, request["flatten"], check=self._disk_budget.check)
                await self._build(self._layout.flat / request["key"], flatten)
            _reply(job)
        except OrchestraError as error:
            _reply(job, error=str(error)[:2000])
        except OSError as error:
            is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
            why = str(error)
            if is_full:
                why = f"{error.strerror}; `orchestra image prune` removes unused images"
            elif error.errno in (errno.EPERM, errno.EOPNOTSUPP):
                why += "; put the agent's --data-dir on ext4, XFS or Btrfs, which can hold every kind of file"
            _reply(job, error=f"{STORAGE_FAILURE} {self._layout.root}: {why}", is_full=is_full)
        except Exception as error:  # noqa: BLE001 - The agent waits for an answer.
            traceback.print_exc()
            _reply(job, error=f"pulling has failed unexpectedly, see the agent's log: {error!r:.300}")

    async def _pull(self, job: int, request: PullerMessage) -> None:
        """Pulls an image from the masters, or else from the first mirror or registry that supplies it."""
        reference = parse_reference(request["pull"])
        errors: list[str] = []
        if not reference.host and request["masters"]:
            source = masters_source(reference, request["masters"], request["tls_files"])
            async with RegistryClient(source.endpoints) as registry:
                try:
                    plan = await _ask_masters(registry, source)
                except ImageFailure as error:
                    if not request["only_folders"]:
                        raise
                    _reply(job, unanswered=str(error))
                    return
                if plan and (
                    not request["only_folders"] or plan.config.labels.get(labels.BASE) == labels.NODE
                ):
                    _report_resolved(job, plan, source)
                    await self._fetch(job, plan, registry, source)
                    return
            errors.append(f"the masters have no {reference}")
        if request["only_masters"] or request["only_folders"]:
            return
        plan = None
        # The outer loop tries each mirror, and finally the registry itself. The inner loop tries each set of
        # credentials for that server, and finally none.
        for sources in registry_sources(
            reference.qualified(), Path(request["registries"]), request["secrets"], errors
        ):
            async for source in sources:
                try:
                    async with RegistryClient(source.endpoints) as registry:
                        if plan is None and await _is_unchanged(registry, source, request["known"]):
                            _reply(
                                job, id=request["known"], parts=[], secret=source.secret, from_masters=False
                            )
                            return
                        # If a mirror fails half way, the next one supplies the rest of the same image.
                        if plan is None:
                            plan = await _resolve(registry, source)
                            _report_resolved(job, plan, source)
                        await self._fetch(job, plan, registry, source)
                        return
                except (RegistryError, FormatError) as error:
                    errors.append(source.explain(error))
                    # Other credentials would not help with a malformed image, a network error or a server
                    # error, so go on to the next mirror.
                    if not isinstance(error, RegistryError) or error.is_transient:
                        break
        raise ImageFailure("; ".join(dict.fromkeys(errors)))

    async def _fetch(self, job: int, plan: PullPlan, registry: RegistryClient, source: PullSource) -> None:
        """Waits for the agent's list of peers, fetches the missing layers, and writes the image's record."""
        peers = await self._peers[job]
        missing = [layer for layer in plan.layers if not self._layers.has(layer)]
        total = sum(layer.blob.size for layer in missing)
        tasks = [asyncio.create_task(self._layers.ensure(each, registry, source, peers)) for each in missing]
        try:
            pending = set(tasks)
            reported = -1
            while pending:
                done, pending = await asyncio.wait(
                    pending, timeout=_PROGRESS_INTERVAL_S, return_when="FIRST_EXCEPTION"
                )
                for task in done:
                    task.result()
                if (arrived := sum(map(self._layers.downloaded_bytes, missing))) > reported:
                    reported = arrived
                    _reply(job, progress=(arrived, total))
        finally:
            for task in tasks:
                task.cancel()
            # The wait is shielded, because a second cancellation would leave the tasks' threads running.
            await asyncio.shield(asyncio.gather(*tasks, return_exceptions=True))
        await self._build(self._layout.records / plan.key, partial(self._write_record, plan))

    def _write_record(self, plan: PullPlan, top_layer: Path) -> None:
        """Writes the image's metadata file into its unfinished record folder, the parent of `top_layer`.

        If needed, it also creates `top_layer`, an extra layer that corrects the metadata of directories.
        For example, a layer whose archive has tmp/x but no entry for tmp is unpacked with a default mode for
        tmp. Overlayfs would show that mode, instead of the mode 1777 that /tmp has in a lower layer.
        """
        stack = [stacks.read_layer(self._layout.layers / layer.key) for layer in plan.layers]
        layers = [layer.files for layer in stack]
        record = self._layout.records / plan.key
        flattened_count = max((at for at, layer in enumerate(stack, 1) if layer.has_stand_ins), default=0)
        if len(layers) > MOUNTED_LAYERS_MAX:
            flattened_count = max(flattened_count, len(layers) - MOUNTED_LAYERS_MAX + 1)
        if flattened_count:
            stacks.flatten(
                list(map(str, layers[:flattened_count])),
                top_layer.with_name(_LOWEST_LAYERS_FOLDER),
                self._disk_budget.check,
            )
            layers[:flattened_count] = [record / _LOWEST_LAYERS_FOLDER]
        if stacks.make_directory_fixup_layer(stack, top_layer):
            layers.append(record / FILES_FOLDER)
        metadata = {
            "id": plan.id,
            "parts": plan.parts,
            "config": asdict(plan.config),
            "layers": [str(each.relative_to(self._layout.root)) for each in layers],
            "size_bytes": sum(layer.size_bytes for layer in stack),
        }
        top_layer.with_name(METADATA_FILE).write_text(json.dumps(metadata))

    async def _build(self, target: Path, fill: Callable[[Path], None]) -> None:
        """Builds the folder `target` in the staging area and renames it into place, unless it exists.

        `fill` runs in a thread and writes the content. It gets the path of the staged folder's subfolder for
        unpacked files, FILES_FOLDER.
        """
        async with self._build_locks[target]:
            if target.exists():
                return
            staged = self._layout.stage()
            try:
                await in_thread(fill, staged / FILES_FOLDER)
                self._layout.publish(staged, target)
            finally:
                await in_thread(remove_tree, staged)


def _report_resolved(job: int, plan: PullPlan, source: PullSource) -> None:
    """Reports to the agent which image the name has resolved to: step 2 of a pull.

    `secret` is the digest of the pull secret that was used. `base` is "node" for a pushed folder.
    """
    _reply(
        job,
        id=plan.id,
        key=plan.key,
        parts=plan.parts,
        secret=source.secret,
        from_masters=source.is_masters_registry,
        base=plan.config.labels.get(labels.BASE),
        health_check=asdict(plan.health_check),
    )


async def _ask_masters(registry: RegistryClient, source: PullSource) -> PullPlan | None:
    """Resolves an image name at the cluster registry. Returns None only if it answers that there is none.

    Any other failure ends the pull. Falling back to docker.io could run an unrelated image of the same name.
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


async def _is_unchanged(registry: RegistryClient, source: PullSource, local_id: str) -> bool:
    """Returns whether the reference still names the image whose id is `local_id`.

    It asks only for the manifest's digest, with a HEAD request, to save the registry's rate limit.
    """
    if not local_id:
        return False
    try:
        digest = await registry.manifest_digest(source.repository, source.reference.version)
    except RegistryError as error:
        if error.is_transient:
            raise
        # The caller goes on with a GET request, whose response has a body that explains the error.
        return False
    return local_id == f"{source.reference.name}@{digest}"


async def _resolve(registry: RegistryClient, source: PullSource) -> PullPlan:
    platform = platform_of(os.uname().machine)
    try:
        async with asyncio.timeout(_RESOLVE_TIMEOUT_S):
            # `own_target()` adds this node's Python version and C library to the choice of the image's
            # variant.
            digest, manifest = await registry.resolve(
                source.repository, source.reference.version, platform, own_target()
            )
            check_manifest(manifest)
            config = await registry.read_blob(source.repository, manifest.config)
    except TimeoutError:
        raise RegistryError(
            f"{source.endpoints[0].url} sends no manifest in {_RESOLVE_TIMEOUT_S} s"
        ) from None
    return make_pull_plan(f"{source.reference.name}@{digest}", manifest, config, platform)
