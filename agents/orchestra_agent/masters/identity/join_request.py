"""Joins a node to a cluster: generates its key, requests a certificate from a master, and stores both.

This code runs in the subprocess `join.py`, which the agent starts. The node authenticates with a join string,
which contains a token and a hash (the pin) of the cluster's certificate authority. Without a join string it
calls in plain text, which only a master on the same machine accepts.
"""

import json
import os
import sys
from pathlib import Path

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.blocking import BlockingCallError, BlockingChannel
from orchestra.aio.rpc.contract import Code, Tls
from orchestra.aio.rpc.metadata import AUTHORIZATION
from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.base.errors import BadRequest, OrchestraError
from orchestra.base.system.local_sockets import peer_socket_owner
from orchestra.pb import identity_v1_pb2 as pb
from orchestra.security.auth.tokens import parse_join_string
from orchestra.security.pki.keys import new_key, public_key_of
from orchestra_agent.masters.identity.files import IdentityFiles, State
from orchestra_agent.masters.identity.join_messages import JoinOrder, Outcome
from orchestra_agent.runtime.spawner.linux.process_tags import tag_as_relay

_JOIN = f"/{pb.DESCRIPTOR.services_by_name['Identity'].full_name}/Join"
# For connecting, and for the response.
_SECONDS = (3.0, 15.0)
# The exit code for each gRPC status. Any other status is a temporary failure.
_OUTCOMES = {
    Code.UNIMPLEMENTED: Outcome.OPEN,
    **dict.fromkeys((Code.UNAUTHENTICATED, Code.PERMISSION_DENIED, Code.INVALID_ARGUMENT), Outcome.REFUSED),
}


def _public_key(files: IdentityFiles) -> bytes:
    """Returns the public part of the key to certify. The key is generated if it is missing or damaged."""
    try:
        return public_key_of(files.next_key.read_bytes())
    except (FileNotFoundError, BadRequest):
        key = new_key()
        files.write(files.next_key, key)
        return public_key_of(key)


def _join(order: JoinOrder) -> None:
    files = IdentityFiles(Path(order.data_dir))
    tls = None
    metadata = []
    if order.join_string:
        from orchestra.security.pki.certificates import pinned_authority

        join = parse_join_string(order.join_string)
        tls = Tls(pinned_authority(join.pin), server_name=CLUSTER_TLS_NAME)
        metadata.append((AUTHORIZATION, f"Bearer {join.token}"))
    request = pb.JoinRequest(name=order.name, public_key=_public_key(files))
    channel = BlockingChannel(order.master, tls, _SECONDS)
    try:
        answer, _ = channel.unary(_JOIN, request.SerializeToString(), tuple(metadata))
    finally:
        # Check which user owns the server's socket. This happens after the call, whatever its result, because
        # only then has the master certainly accepted the connection.
        owner = peer_socket_owner(*channel.socket_addresses) if order.only_own_master else None
        channel.close()
        if order.only_own_master and (owner is None or not owner.inode or owner.uid not in (0, os.geteuid())):
            raise BlockingCallError("another user's program, or none, answers there")
    files.state.unlink(missing_ok=True)
    files.write(files.key, files.next_key.read_bytes())
    files.save(State(order.name, order.joined_by, masters=order.master), pb.Certificate.FromString(answer))
    files.next_key.unlink()


def main() -> Outcome:
    """Joins as standard input specifies, prints the reason for a failure, and returns the exit code."""
    # Remove the mark, inherited from the agent, that makes a master distrust this process's local
    # connections.
    tag_as_relay(False)
    try:
        _join(JoinOrder(*json.load(sys.stdin)))
    except BlockingCallError as error:
        # There is advice only for TLS failures, which a retry does not fix.
        advice = causes.advice(str(error))
        print(advice or error)
        return Outcome.REFUSED if advice else _OUTCOMES.get(error.code, Outcome.LATER)
    except OSError as error:
        print(error)
        return Outcome.LATER
    except OrchestraError as error:
        print(error)
        return Outcome.REFUSED
    return Outcome.JOINED
