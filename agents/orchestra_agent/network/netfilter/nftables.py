"""The agent's interface to nftables, for the tables of Services and of NetworkPolicies.

`commit` runs the program `nft` with commands as text. `commit_requests` and all queries use netlink directly,
which is much faster than starting a process. All functions block.
"""

import errno
import hashlib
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
# The bit mask of the multicast group NFNLGRP_NFTABLES, which reports all changes.
NOTIFICATION_GROUP: Final = 1 << 6
# NFPROTO_INET: the family of a table that serves both IP versions.
INET: Final = 1
# A message type has the subsystem in its high byte, and the operation (NFT_MSG_*) in its low byte.
_SUBSYSTEM = 10
_GETTABLE = _SUBSYSTEM << 8 | 1
_GETRULE = _SUBSYSTEM << 8 | 7
_NEWSETELEM = _SUBSYSTEM << 8 | 12
_GETSETELEM = _SUBSYSTEM << 8 | 13
_DELSETELEM = _SUBSYSTEM << 8 | 14
# This notification ends each transaction.
_NEWGEN = _SUBSYSTEM << 8 | 15
_GETOBJ = _SUBSYSTEM << 8 | 19
# Each message body begins with struct nfgenmsg, whose first byte is the family. Attributes follow.
_NFGENMSG_BYTES = 4
# Attribute types. A number's meaning depends on the type of the message.
_TABLE = 1  # NFTA_TABLE_NAME. Messages about rules and set elements also name their table with this number.
_CHAIN = 2  # NFTA_RULE_CHAIN
_SET = 2  # NFTA_SET_ELEM_LIST_SET
_ELEMENTS = 3  # NFTA_SET_ELEM_LIST_ELEMENTS
_OBJECT_NAME = 2  # NFTA_OBJ_NAME
_OBJECT_TYPE = 3  # NFTA_OBJ_TYPE
_OBJECT_DATA = 4  # NFTA_OBJ_DATA
_PACKETS = 2  # NFTA_COUNTER_PACKETS
_COUNTER_TYPE: Final = struct.pack("!I", 1)  # NFT_OBJECT_COUNTER
# The types and the body of the two messages that delimit a transaction.
_BATCH_BEGIN = 16
_BATCH_END = 17
_BATCH_HEAD: Final = struct.pack("!BBH", socket.AF_UNSPEC, 0, _SUBSYSTEM)
# The prefix of the table names of all agents.
_AGENT_TABLE_PREFIX: Final = b"orchestra-"
# The table of firewalld, in the family inet.
FIREWALLD_TABLE: Final = "firewalld"
_NFT_TIMEOUT_SECONDS: Final = 120.0
# An error message of nft is cut to this length.
_ERROR_CHARS: Final = 300


def find_program(name: str = "nft") -> str:
    """Returns the path of a program in PATH or in an sbin directory, or "" if it is not installed."""
    return rootless.find_program(name)


@netns.in_pod_network
def commit(commands: Iterable[str]) -> None:
    """Runs the commands as one transaction, so that all of them take effect or none. Raises: OSError."""
    commit_here(commands)


def commit_here(commands: Iterable[str]) -> None:
    """Like `commit`, but in this thread's network namespace, even if the pod network is in another."""
    # nft reads from a file, not a pipe: if the agent died while it wrote to a pipe, nft would commit the
    # first half.
    with open(syscalls.memfd_create("rules"), "w+") as file:
        file.writelines(f"{command}\n" for command in commands)
        file.seek(0)
        try:
            result = subprocess.run(
                [find_program() or "nft", "-f", "/proc/self/fd/0"],
                stdin=file, capture_output=True, timeout=_NFT_TIMEOUT_SECONDS, check=False,
                # A Ctrl-C in the agent's terminal is meant for the agent, and must not reach nft.
                start_new_session=True,
            )  # fmt: skip
        except subprocess.TimeoutExpired:
            raise TimeoutError(f"nft has not ended after {_NFT_TIMEOUT_SECONDS:g} s") from None
    if result.returncode:
        # nft prints the error, and on the next line the command that has caused it.
        lines = result.stderr.decode(errors="replace").split("Error: ", 1)[-1].splitlines()[:2]
        why = ": ".join(line.strip() for line in lines) or f"exit code {result.returncode}"
        raise OSError(f"nft: {why[:_ERROR_CHARS]}")


def commit_requests(connection: Netlink, requests: Sequence[Request]) -> None:
    """Sends requests, each (type, flags, body), over netlink as one transaction. Raises: OSError."""
    connection.request_batch((_BATCH_BEGIN, 0, _BATCH_HEAD), requests, (_BATCH_END, 0, _BATCH_HEAD))


def dump_set_elements(connection: Netlink, family: int, table: str, name: str) -> Iterator[dict[int, bytes]]:
    """Yields the netlink attributes of each element of a set. Raises: OSError."""
    request = bytes((family, 0, 0, 0)) + encode_attribute(_TABLE, table) + encode_attribute(_SET, name)
    for body in connection.iter_replies(_GETSETELEM, request, DUMP):
        for _, encoded in iter_attributes(decode_attributes(body, _NFGENMSG_BYTES)[_ELEMENTS]):
            yield decode_attributes(encoded)


def count_rules(connection: Netlink, family: int, table: str) -> int:
    """Returns the number of rules in a table, or 0 if it does not exist. Raises: OSError."""
    return len(connection.request(_GETRULE, bytes((family, 0, 0, 0)) + encode_attribute(_TABLE, table), DUMP))


def counted_packets(connection: Netlink, family: int, table: str, counter: str) -> int:
    """Returns the number of packets in a named counter. Raises: OSError."""
    request = bytes((family, 0, 0, 0)) + encode_attribute(_TABLE, table)
    request += encode_attribute(_OBJECT_NAME, counter) + encode_attribute(_OBJECT_TYPE, _COUNTER_TYPE)
    (reply,) = connection.request(_GETOBJ, request)
    values = decode_attributes(decode_attributes(reply, _NFGENMSG_BYTES)[_OBJECT_DATA])
    return int.from_bytes(values[_PACKETS], "big")


def has_rules(version: int, table: str, chain: str) -> bool:
    """Whether a chain exists and has rules. `version` is the IP version, or 0 for inet. Raises: OSError."""
    return _exists(_GETRULE, version, encode_attribute(_TABLE, table) + encode_attribute(_CHAIN, chain), DUMP)


def has_table(version: int, table: str) -> bool:
    """Whether a table exists. `version` is its IP version, or 0 for the family inet. Raises: OSError."""
    return _exists(_GETTABLE, version, encode_attribute(_TABLE, table), flags=0)


def has_firewalld() -> bool:
    """Whether firewalld filters packets with nftables. Raises: OSError."""
    return has_table(0, FIREWALLD_TABLE)


def digest_of_rules(table: str) -> bytes:
    """Returns bytes that change with the rules of a table of the family inet. Raises: OSError."""
    rules = _query(_GETRULE, INET, encode_attribute(_TABLE, table), DUMP)
    # struct nfgenmsg has a counter of the transactions in all tables.
    return hashlib.sha256(b"".join(rule[_NFGENMSG_BYTES:] for rule in rules)).digest()


def has_foreign_tables() -> bool:
    """Whether a program other than an agent has a table. Raises: OSError."""
    return any(not name.startswith(_AGENT_TABLE_PREFIX) for name in _table_names(socket.AF_UNSPEC))


def policy_tables(names: KernelNames) -> list[str]:
    """Returns the names of a node's tables for NetworkPolicies. Raises: OSError."""
    tables = map(os.fsdecode, _table_names(INET))
    return [name for name in tables if name.startswith(names.policy_table_prefix)]


def delete_policy_tables(names: KernelNames) -> None:
    """Deletes a node's tables for NetworkPolicies. Raises: OSError."""
    delete_tables(0, *policy_tables(names))


def delete_tables(version: int, *tables: str) -> None:
    """Deletes those of the tables that exist. `version` is the IP version, or 0 for inet. Raises: OSError."""
    family = {0: "inet", 4: "ip", 6: "ip6"}[version]
    if existing := [table for table in tables if has_table(version, table)]:
        # Another agent may delete an abandoned table first. Adding an existing table is no error.
        commit(f"{verb} table {family} {table}" for table in existing for verb in ("add", "delete"))


def _table_names(family: int) -> list[bytes]:
    """Returns the names of the tables of a family, or with AF_UNSPEC of all families."""
    tables = _query(_GETTABLE, family, b"", DUMP)
    return [decode_attributes(table, _NFGENMSG_BYTES)[_TABLE].rstrip(b"\0") for table in tables]


def is_foreign_change(notification: bytes) -> bool:
    """Whether a notification is about the tables, chains or rules of a program other than an agent.

    Set elements do not count, because programs such as fail2ban change theirs all the time.
    """
    if message_type(notification) in (_NEWSETELEM, _DELSETELEM, _NEWGEN):
        return False
    # The table's name is the first attribute. It follows 24 bytes of message and attribute headers.
    return not notification[24:].startswith(_AGENT_TABLE_PREFIX)


def _exists(kind: int, ip_version: int, attributes: bytes, flags: int) -> bool:
    family = {4: socket.AF_INET, 6: socket.AF_INET6}.get(ip_version, INET)
    return bool(_query(kind, family, attributes, flags))


@netns.in_pod_network
def _query(kind: int, family: int, attributes: bytes, flags: int) -> list[bytes]:
    """Sends a request of the type `kind`, and returns its replies. A missing object gives an empty list."""
    try:
        with Netlink(NETFILTER) as connection:
            return connection.request(kind, bytes((family, 0, 0, 0)) + attributes, flags)
    except OSError as error:
        # ENOENT means that the object does not exist. The other errors come from a kernel without nftables.
        if error.errno in (errno.ENOENT, errno.EINVAL, errno.EPROTONOSUPPORT, errno.EOPNOTSUPP):
            return []
        raise
