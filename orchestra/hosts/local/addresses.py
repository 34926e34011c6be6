"""Reserves loopback addresses and ports for a cluster that runs on one machine, as in `orchestra up`.

Several such clusters may run at once. So each reserves an "address block", 127.77.N.0/24, in which every
master and every agent has its own address. The masters' Kubernetes APIs normally listen on 127.0.0.1 instead
(see `api_addresses`).
"""

import json
import random
import socket
from collections import deque
from collections.abc import Collection
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from orchestra.base.errors import OrchestraError

# The default port of a master's API.
DEFAULT_PORT = 7070
# The number of address blocks, which limits how many clusters run at once.
_BLOCK_COUNT = 200
# The last byte of an agent's address is this plus the agent's number. The masters have 1 to MASTERS_MAX.
_AGENT_ADDRESS_OFFSET = 10
MASTERS_MAX = 7
# The port for Raft traffic between masters. It is below the ephemeral range, so that no outgoing connection
# takes it while a master restarts.
PEER_PORT = 7071
# The port of each master's etcd-compatible API.
ETCD_PORT = 2379
# The load balancer in front of the masters' APIs listens on this port plus the block's number, if it is free.
BALANCER_PORT = 7200
# Free ports are picked from this range. It is above Linux's ephemeral range, in which an outgoing connection
# could take a port before its server binds it.
_PORT_RANGE = range(61_000, 65_536)
# How many random ports of that range are tried.
_TRIES = 100
# The ports that were picked recently. They are not picked again, as they look free until their servers start.
_recently_picked: deque[int] = deque(maxlen=1024)
# This file in the data directory records the number of masters and their address block.
_MASTERS_FILE = "masters.json"


@dataclass(frozen=True, slots=True)
class AddressBlock:
    """The addresses <prefix>.<number>.0/24, reserved for this cluster while `lock` is open."""

    number: int
    lock: socket.socket
    prefix: str = "127.77"

    def address(self, agent: int) -> str:
        """The address of agent 1, 2, …"""
        return f"{self.prefix}.{self.number}.{_AGENT_ADDRESS_OFFSET + agent}"

    def master_address(self, master: int) -> str:
        """The address at which master 1, 2, … serves the other masters, and its etcd-compatible API."""
        return f"{self.prefix}.{self.number}.{master}"


def reserve_block(wanted: int | None = None, *, is_persistent: bool = False) -> AddressBlock:
    """Reserves an unused address block, or exactly the block `wanted`.

    `is_persistent` says that the cluster will need the same block after a restart. It then gets a random
    block. Other clusters take the lowest free one, so a random one is probably still free at the restart.

    Raises: OrchestraError if the wanted block, or every block, is taken.
    """
    numbers = [*range(_BLOCK_COUNT)] if wanted is None else [wanted]
    if is_persistent:
        random.shuffle(numbers)
    for number in numbers:
        lock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            # An abstract socket name: the kernel releases it when the process ends.
            lock.bind(f"\0orchestra-block-{number}")
        except OSError:
            lock.close()
            continue
        return AddressBlock(number, lock)
    if wanted is not None:
        raise OrchestraError(
            f"another cluster on this machine uses the addresses 127.77.{wanted}.0/24 of this cluster's "
            "masters: stop it first"
        )
    raise OrchestraError(f"{_BLOCK_COUNT} clusters run on this machine already: stop one with Ctrl-C")


def is_free(port: int) -> bool:
    """Whether the number is a valid port, and nothing listens there on 127.0.0.1."""
    return port < _PORT_RANGE.stop and free_port(port) == port


def free_port(preferred: int = 0) -> int:
    """Returns `preferred` if it is not 0 and nothing listens there, and otherwise another free port."""
    others = (port for port in random.sample(_PORT_RANGE, _TRIES) if port not in _recently_picked)
    # As a last resort, port 0 lets the kernel choose.
    for port in chain([preferred] if preferred else [], others, [0]):
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            found: int = probe.getsockname()[1]
            _recently_picked.append(found)
            return found
    raise OrchestraError("no port is free on 127.0.0.1")


def free_ports(count: int) -> list[int]:
    """Returns `count` distinct free ports."""
    found: set[int] = set()
    while len(found) < count:
        found.add(free_port())
    return list(found)


def reserve_for_masters(data_dir: Path, masters: int) -> AddressBlock:
    """Reserves an address block for the cluster with this data directory and this number of masters.

    In a multi-master cluster, the masters save each other's Raft addresses on disk. So such a cluster gets
    the same block as in its last run.

    Raises: OrchestraError if the directory has another number of masters.
    """
    path = data_dir / _MASTERS_FILE
    try:
        saved = json.loads(path.read_text())
        count = int(saved["masters"])
        number = int(saved["block"])
    except FileNotFoundError:
        # Only a cluster of several masters has that file. So the directory either is new, or has run a single
        # master. A master writes identity.json when it first starts.
        count = 1 if (data_dir / "m1" / "identity.json").exists() else 0
        number = None
    except (ValueError, KeyError, TypeError) as error:
        raise OrchestraError(
            f"{path}: cannot be read ({error}): restore it, or use another directory"
        ) from error
    if count and count != masters:
        noun = "masters" if count > 1 else "master"
        raise OrchestraError(
            f"{data_dir}: has a cluster of {count} {noun}: use --masters={count}, or another directory"
        )
    if masters == 1:
        return reserve_block()
    block = reserve_block(number, is_persistent=True)
    if number is None:
        path.write_text(json.dumps({"masters": masters, "block": block.number}) + "\n")
    return block


def balancer_address(block: AddressBlock, masters: Collection[str]) -> str:
    """Returns the address for the load balancer in front of the masters with these API addresses.

    The port is derived from the block, so that it stays the same when the cluster is restarted.
    """
    preferred = BALANCER_PORT + block.number
    is_taken_by_master = f"127.0.0.1:{preferred}" in masters
    return f"127.0.0.1:{free_port(preferred=0 if is_taken_by_master else preferred)}"


def api_addresses(block: AddressBlock, masters: int, port: int, *, exact: bool) -> dict[str, str]:
    """Returns the API address of each master by name: consecutive ports on 127.0.0.1, starting at `port`.

    If `port` is 0 or a port is taken, it chooses other addresses. With `exact`, a taken port raises
    OrchestraError instead.
    """
    names = [f"m{number}" for number in range(1, masters + 1)]
    wanted = dict(zip(names, range(port, port + masters), strict=True))
    taken = [each for each in wanted.values() if not is_free(each)] if port else []
    if taken and exact:
        raise OrchestraError(f"port {taken[0]} on 127.0.0.1 is taken: use another --port, or leave it out")
    if masters == 1:
        return {"m1": f"127.0.0.1:{free_port(port)}"}
    if port and not taken:
        return {name: f"127.0.0.1:{each}" for name, each in wanted.items()}
    # The block is reserved for this cluster, so the default port is free on its addresses.
    return {name: f"{block.master_address(number)}:{DEFAULT_PORT}" for number, name in enumerate(names, 1)}
