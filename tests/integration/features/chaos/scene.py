"""What the tests of faults share: pods that show whether they run, and ways to look at the cluster."""

import contextlib
import os
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

from orchestra.base.errors import ApiError
from orchestra.client import Client
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core
from orchestra.pb.faults_v1_pb2 import Fault, FaultSpec, InjectRequest
from orchestra_agent.volumes import freezer
from tests.integration.clusters import until_objects
from tests.waiting import until

# No test waits for this deadline.
LONG_SECONDS = 600


def request(kind: str, seconds: float = LONG_SECONDS, **fields: object) -> InjectRequest:
    """`fields` are those of the request and of its spec."""
    own = {name: fields.pop(name) for name in list(fields) if name in InjectRequest.DESCRIPTOR.fields_by_name}
    return InjectRequest(spec=FaultSpec(kind=kind, **fields), duration_ms=round(seconds * 1000), **own)


@contextlib.asynccontextmanager
async def injected(client: Client, kind: str, **fields: object) -> AsyncIterator[Fault]:
    """Injects a fault, and undoes it at the end of the block unless it has ended."""
    fault = await client.faults.inject(request(kind, **fields))
    try:
        assert fault.state == Fault.ACTIVE
        yield fault
    finally:
        ended = await client.faults.undo(fault.id)
    assert ended.state == Fault.ENDED


async def until_ended(client: Client, fault: Fault) -> Fault:
    async def look() -> Fault:
        return next(each for each in await client.faults.list() if each.id == fault.id)

    return await until(look, lambda found: found.state == Fault.ENDED)


def processes(*words: str) -> list[int]:
    """The processes whose arguments include all the words."""
    found = []
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            if set(words) <= set(Path("/proc", pid, "cmdline").read_text(errors="replace").split("\0")):
                found.append(int(pid))
    return found


def holder_of(data_dir: Path, fault: Fault) -> int:
    (pid,) = processes(str(data_dir / "faults" / fault.id))
    return pid


def state_of(pid: int) -> str:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]


def is_frozen(pid: int) -> bool:
    """Whether a process is stopped, or in a frozen cgroup."""
    freezer_file = freezer.freezer_file_of(pid)
    return state_of(pid) == "T" or bool(freezer_file and freezer.is_frozen(freezer_file))


def fault_tables(*prefix: str) -> list[str]:
    """`prefix` is a command that runs nft on another machine."""
    tables = subprocess.run([*prefix, "nft", "list", "tables"], check=True, capture_output=True, text=True)
    return [line for line in tables.stdout.splitlines() if "orchestra-fault" in line]


def sleeper(node: str, mark: str) -> core.Pod:
    """A pod whose process has `mark` as an argument."""
    pod = core.Pod()
    pod.metadata.name = node
    pod.spec.nodeName = node
    pod.spec.terminationGracePeriodSeconds = 0
    pod.spec.containers.add(name="main", command=["python3", "-c", "import signal; signal.pause()", mark])
    return pod


async def until_ready(client: Client, node: str, *, ready: bool = True) -> None:
    await until_objects(
        client,
        NODE,
        "",
        lambda nodes: any(it.metadata.name == node and is_ready(it) == ready for it in nodes.values()),
    )


async def until_pod_runs(client: Client, node: str, mark: str) -> int:
    """Starts the node's sleeper if it has none, and returns its pid."""
    await until_ready(client, node)
    if not any(pod.metadata.name == node for pod in (await client.list(POD, "default")).items):
        await client.create(sleeper(node, mark))
    (pid,) = await until(lambda: processes(mark))
    return pid


async def until_masters_are_back(client: Client) -> None:
    """Waits until a fault of the leader leaves a majority again."""
    await until(
        lambda: client.faults.inject(request("FREEZE", leader=True, dry_run=True)), retry_on=(ApiError,)
    )
