"""Reserves loopback addresses and ports for a local cluster of `orchestra up`."""

import json
import random
import socket
from collections import deque
from collections.abc import Collection
from itertools import chain
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass

DEFAULT_PORT = 7070
BLOCKS = 200
# The last byte of addresses: masters have 1 to 7, agents 11 and above.
AGENTS_FROM = 10
MASTERS_MAX = 7
# Below the ephemeral ports, so that no other program has the port when a master restarts.
PEER_PORT = 7071
ETCD_PORT = 2379
# The load balancer of the cluster with address block N prefers this port plus N.
BALANCER_PORT = 7200
# Above the ephemeral ports of Linux, which another program could take before the bind.
_OWN_PORTS = range(61_000, 65_536)
_TRIES = 100
# The ports that were drawn last. They look free until their servers have started.
_drawn: deque[int] = deque(maxlen=1024)
# In the data directory: the number of masters and their address block.
_KEPT = "masters.json"


@dataclass(frozen=True, slots=True)
class Block:
    """The loopback addresses 127.77.<number>.0/24, reserved for this cluster while `lock` is open."""

    number: int
    lock: socket.socket

    def address(self, agent: int) -> str:
        """The address of agent 1, 2, …"""
        return f"127.77.{self.number}.{AGENTS_FROM + agent}"

    def master_address(self, master: int) -> str:
        """The address of master 1, 2, … for its peers and for etcd's API."""
        return f"127.77.{self.number}.{master}"


def reserve_block(wanted: int | None = None, *, to_be_kept: bool = False) -> Block:
    """Reserves an unused address block, or exactly the block `wanted`.

    to_be_kept: the cluster will need the same block after a restart. A random one is unlikely to be taken
    then.
    Raises: OrchestraError if the block, or every block, is taken.
    """
    numbers = [*range(BLOCKS)] if wanted is None else [wanted]
    if to_be_kept:
        random.shuffle(numbers)
    for number in numbers:
        lock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            # An abstract socket name: the kernel releases it when the process ends.
            lock.bind(f"\0orchestra-block-{number}")
        except OSError:
            lock.close()
            continue
        return Block(number, lock)
    if wanted is not None:
        raise OrchestraError(
            f"another cluster on this machine uses the addresses 127.77.{wanted}.0/24 of this cluster's "
            "masters: stop it first"
        )
    raise OrchestraError(f"{BLOCKS} clusters run on this machine already: stop one with Ctrl-C")


def is_free(port: int) -> bool:
    """Whether the port exists, and nothing listens there on 127.0.0.1."""
    return port < _OWN_PORTS.stop and free_port(port) == port


def free_port(preferred: int = 0) -> int:
    """`preferred` if nothing listens there, else another free port."""
    others = (port for port in random.sample(_OWN_PORTS, _TRIES) if port not in _drawn)
    for port in chain([preferred] if preferred else [], others, [0]):
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            found: int = probe.getsockname()[1]
            _drawn.append(found)
            return found
    raise OrchestraError("no port is free on 127.0.0.1")


def free_ports(count: int) -> list[int]:
    """Different free ports."""
    found: set[int] = set()
    while len(found) < count:
        found.add(free_port())
    return list(found)


def reserve_for_masters(data_dir: Path, masters: int) -> Block:
    """Reserves an address block for a cluster; the same one as before for masters in the data directory.

    Raises: OrchestraError if the directory has another number of masters.
    """
    kept = data_dir / _KEPT
    try:
        saved = json.loads(kept.read_text())
        count, number = int(saved["masters"]), int(saved["block"])
    except FileNotFoundError:
        count = int((data_dir / "m1" / "identity.json").exists())
        number = None
    except (ValueError, KeyError, TypeError) as error:
        raise OrchestraError(
            f"{kept}: cannot be read ({error}): restore it, or use another directory"
        ) from error
    if count and count != masters:
        raise OrchestraError(
            f"{data_dir}: has a cluster of {count} master{'s' * (count > 1)}: use --masters={count}, "
            "or another directory"
        )
    if masters == 1:
        return reserve_block()
    block = reserve_block(number, to_be_kept=True)
    if number is None:
        kept.write_text(json.dumps({"masters": masters, "block": block.number}) + "\n")
    return block


def balancer_address(block: Block, masters: Collection[str]) -> str:
    """The address in front of these masters. It follows the block, which a restarted cluster keeps."""
    preferred = BALANCER_PORT + block.number
    is_of_master = f"127.0.0.1:{preferred}" in masters
    return f"127.0.0.1:{free_port(0 if is_of_master else preferred)}"


def api_addresses(block: Block, masters: int, port: int, *, exact: bool) -> dict[str, str]:
    """The API addresses of m1, m2, …: on 127.0.0.1 from `port` on, or other free ones.

    exact: raises OrchestraError if a port is taken.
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
    # In the reserved block no port is taken.
    return {name: f"{block.master_address(at)}:{DEFAULT_PORT}" for at, name in enumerate(names, 1)}
