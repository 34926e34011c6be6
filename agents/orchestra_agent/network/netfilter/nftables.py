"""Runs nftables transactions, and asks the kernel what it has. All functions block."""

import errno
import os
import socket
import struct
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from orchestra.base.system import rootless
from orchestra.linux.netlink import (
    DUMP,
    NETFILTER,
    Netlink,
    Request,
    decode_attributes,
    encode_attribute,
    iter_attributes,
    message_type,
)
from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.kernel import netns
from orchestra_agent.runtime.spawner.linux import syscalls

# Source: linux/netfilter/nfnetlink.h and nf_tables.h.
NOTIFICATION_GROUP: Final = 1 << 6
# The family of a table that serves both IP versions.
INET: Final = 1
_GETTABLE = 10 << 8 | 1
_GETRULE = 10 << 8 | 7
_GETSETELEM = 10 << 8 | 13
_TABLE = 1
_CHAIN = 2
_SET = 2
_ELEMENTS = 3
_BATCH_BEGIN = 16
_BATCH_END = 17
_BATCH_HEAD: Final = struct.pack("!BBH", socket.AF_UNSPEC, 0, 10)
# The notifications of new and deleted elements, and of a transaction's end.
_NO_RULES: Final = (10 << 8 | 12, 10 << 8 | 14, 10 << 8 | 15)
_OURS: Final = b"orchestra-"
_TRANSACTION_S: Final = 120.0
_ERROR_CHARS: Final = 300


def find_program(name: str = "nft") -> str:
    """Returns the path of nft or of another such tool, or "" if it is not installed."""
    return rootless.program(name)


@netns.in_pod_network
def commit(commands: Iterable[str]) -> None:
    """Runs the commands as one transaction, so that all of them take effect or none. Raises: OSError."""
    # nft reads from a file, not a pipe: if the agent died while it wrote to a pipe, nft would commit the
    # first half.
    with open(syscalls.memfd_create("rules"), "w+") as file:
        file.writelines(f"{command}\n" for command in commands)
        file.seek(0)
        try:
            done = subprocess.run(
                [find_program() or "nft", "-f", "/proc/self/fd/0"],
                stdin=file, capture_output=True, timeout=_TRANSACTION_S, check=False,
                # A Ctrl-C in the agent's terminal is meant for the agent, and must not reach nft.
                start_new_session=True,
            )  # fmt: skip
        except subprocess.TimeoutExpired:
            raise TimeoutError(f"nft has not ended after {_TRANSACTION_S:g} s") from None
    if done.returncode:
        lines = done.stderr.decode(errors="replace").split("Error: ", 1)[-1].splitlines()[:2]
        why = ": ".join(line.strip() for line in lines) or f"exit code {done.returncode}"
        raise OSError(f"nft: {why[:_ERROR_CHARS]}")


def commit_requests(kernel: Netlink, requests: Sequence[Request]) -> None:
    """Sends requests over netlink as one transaction. Raises: OSError."""
    kernel.request_batch((_BATCH_BEGIN, 0, _BATCH_HEAD), requests, (_BATCH_END, 0, _BATCH_HEAD))


def dump_set_elements(kernel: Netlink, family: int, table: str, name: str) -> Iterator[dict[int, bytes]]:
    """Yields the attributes of each element of a set. Raises: OSError."""
    which = bytes((family, 0, 0, 0)) + encode_attribute(_TABLE, table) + encode_attribute(_SET, name)
    for body in kernel.iter_replies(_GETSETELEM, which, DUMP):
        for _, encoded in iter_attributes(decode_attributes(body, 4)[_ELEMENTS]):
            yield decode_attributes(encoded)


def has_rules(version: int, table: str, chain: str) -> bool:
    """Whether a chain exists and is not empty. The version 0 stands for the family inet. Raises: OSError."""
    return _exists(_GETRULE, version, encode_attribute(_TABLE, table) + encode_attribute(_CHAIN, chain), DUMP)


def has_table(version: int, table: str) -> bool:
    """Whether a table exists. Raises: OSError."""
    return _exists(_GETTABLE, version, encode_attribute(_TABLE, table), 0)


def has_foreign_tables() -> bool:
    """Whether a program other than an agent has a table. Raises: OSError."""
    return any(not name.startswith(_OURS) for name in _table_names(_ask(_GETTABLE, 0, b"", DUMP)))


def policy_tables(names: KernelNames) -> list[str]:
    """Returns the names of a node's tables for network policies. Raises: OSError."""
    found = map(os.fsdecode, _table_names(_ask(_GETTABLE, INET, b"", DUMP)))
    return [name for name in found if name.startswith(names.policy_table_prefix)]


def delete_policy_tables(names: KernelNames) -> None:
    """Deletes a node's tables for network policies. Raises: OSError."""
    if found := policy_tables(names):
        commit(f"delete table inet {name}" for name in found)


def _table_names(tables: Iterable[bytes]) -> list[bytes]:
    return [decode_attributes(each, 4)[_TABLE].rstrip(b"\0") for each in tables]


def is_foreign_change(notification: bytes) -> bool:
    """Whether a notification is about the tables, chains or rules of a program other than an agent.

    Elements do not count, because programs such as fail2ban change theirs all the time.
    """
    # The table's name is the first attribute.
    return message_type(notification) not in _NO_RULES and not notification[24:].startswith(_OURS)


def _exists(kind: int, version: int, which: bytes, flags: int) -> bool:
    return bool(_ask(kind, {4: socket.AF_INET, 6: socket.AF_INET6}.get(version, INET), which, flags))


@netns.in_pod_network
def _ask(kind: int, family: int, which: bytes, flags: int) -> list[bytes]:
    try:
        with Netlink(NETFILTER) as kernel:
            return kernel.request(kind, bytes((family, 0, 0, 0)) + which, flags)
    except OSError as error:
        # ENOENT means that it does not exist. The other errors come from a kernel without nftables.
        if error.errno in (errno.ENOENT, errno.EINVAL, errno.EPROTONOSUPPORT, errno.EOPNOTSUPP):
            return []
        raise
