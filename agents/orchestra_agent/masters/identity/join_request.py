"""Joins a node to a cluster: generates its key, requests a certificate from a master, and stores both.

Without a join string, the node connects without TLS, which a master accepts only at its local socket.
"""

import json
import sys
from contextlib import closing
from pathlib import Path

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.blocking import BlockingCallError, BlockingChannel
from orchestra.aio.rpc.contract import Code, Tls
from orchestra.aio.rpc.metadata import AUTHORIZATION
from orchestra.base.addresses import CLUSTER_TLS_NAME, host_and_port, host_port
from orchestra.base.errors import BadRequest, OrchestraError
from orchestra.base.system.host_processes import trusted_uid
from orchestra.pb import identity_v1_pb2 as pb
from orchestra.security.auth.tokens import parse_join_string
from orchestra.security.pki.keys import new_key, public_key_of
from orchestra_agent.masters.identity.files import IdentityFiles, JoinState
from orchestra_agent.masters.identity.join_messages import JoinArguments, JoinExitCode
from orchestra_agent.runtime.spawner.linux.process_tags import tag_as_relay

_JOIN_METHOD = f"/{pb.DESCRIPTOR.services_by_name['Identity'].full_name}/Join"
# For connecting, and for the response.
_TIMEOUTS_SECONDS = (3.0, 15.0)
# The exit code for each gRPC status. Any other status is a temporary failure. An open cluster, which runs
# without TLS and authentication, does not implement Join.
_EXIT_CODES = {
    Code.UNIMPLEMENTED: JoinExitCode.OPEN_CLUSTER,
    **dict.fromkeys(
        (Code.UNAUTHENTICATED, Code.PERMISSION_DENIED, Code.INVALID_ARGUMENT), JoinExitCode.REFUSED
    ),
}


def _public_key(files: IdentityFiles) -> bytes:
    """Returns the public part of the key to certify, which is in the file `files.next_key`.

    The key is generated if that file is missing or damaged.
    """
    try:
        return public_key_of(files.next_key.read_bytes())
    except (FileNotFoundError, BadRequest):
        key = new_key()
        files.write(files.next_key, key)
        return public_key_of(key)


def _join_at_own_master(arguments: JoinArguments, refusal: BlockingCallError) -> None:
    """Repeats a join over loopback, or raises `refusal`.

    A master gives its own name only to a local process. It cannot identify that process if the call has come
    through NAT, or has gone to another master.
    """
    _, port = host_and_port(arguments.master)
    try:
        _join(arguments, address=host_port("127.0.0.1", port))
    except (BlockingCallError, ConnectionRefusedError):
        raise refusal from None


def _join(arguments: JoinArguments, address: str) -> None:
    files = IdentityFiles(Path(arguments.data_dir))
    tls = None
    metadata = []
    if arguments.join_string:
        from orchestra.security.pki.certificates import pinned_authority

        join = parse_join_string(arguments.join_string)
        # Every master's certificate has this DNS name, which is verified instead of the master's address.
        tls = Tls(pinned_authority(join.pin), server_name=CLUSTER_TLS_NAME, prefers_local=True)
        metadata.append((AUTHORIZATION, f"Bearer {join.token}"))
    request = pb.JoinRequest(name=arguments.name, public_key=_public_key(files))
    with closing(BlockingChannel(address, tls, _TIMEOUTS_SECONDS, prefers_local=True)) as channel:
        # `only_own_master` is set for a node that has joined before and now has no join string, so that
        # no certificate authenticates the master.
        local = channel.local_socket
        if arguments.only_own_master and (local is None or trusted_uid(local) is None):
            raise BlockingCallError("another user's program, or none, answers there")
        answer, _ = channel.unary(_JOIN_METHOD, request.SerializeToString(), tuple(metadata))
    # The key that has just been certified becomes the node's key.
    files.state.unlink(missing_ok=True)
    files.write(files.key, files.next_key.read_bytes())
    files.save(
        JoinState(arguments.name, arguments.joined_by, masters=arguments.master),
        pb.Certificate.FromString(answer),
    )
    files.next_key.unlink()


def main() -> JoinExitCode:
    """Reads JoinArguments from standard input, joins, and returns the exit code. Prints any failure."""
    # A master accepts local processes of root or of its own Unix user without credentials, unless they are
    # tagged as a relay. The agent has that tag, because it opens connections for others, as in port-forward.
    # This subprocess has inherited the tag, and removes it to be able to join without a token.
    tag_as_relay(is_relay=False)
    try:
        arguments = JoinArguments(*json.load(sys.stdin))
        try:
            _join(arguments, arguments.master)
        except BlockingCallError as error:
            if error.code is not Code.FAILED_PRECONDITION or not arguments.join_string:
                raise
            _join_at_own_master(arguments, error)
    except BlockingCallError as error:
        # There is advice only for a TLS failure, which a retry does not fix.
        advice = causes.advice(str(error))
        print(advice or error)
        return JoinExitCode.REFUSED if advice else _EXIT_CODES.get(error.code, JoinExitCode.RETRY_LATER)
    except OSError as error:
        print(error)
        return JoinExitCode.RETRY_LATER
    except OrchestraError as error:
        print(error)
        return JoinExitCode.REFUSED
    return JoinExitCode.JOINED
