"""The state that grpcio has for a whole process: its log level, and whether it has survived a fork.

grpcio's fork handlers do nothing if another thread is inside the library, and one always is while a call is
open. A child that then uses grpcio may hang or abort. Source: `grpc_prefork` in gRPC's fork_posix.cc.
GRPC_ENABLE_FORK_SUPPORT=1 would pause that thread, but it acts only before grpc is imported, and changes how
the program's own channels behave.
"""

import os
from functools import cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import grpc

_VERBOSITY_VARIABLE: Final = "GRPC_VERBOSITY"

# The calls that grpcio has not finished, each with the id of its process. A forked child keeps its parent's.
OPEN_CALLS: Final[dict[object, int]] = {}


def was_forked_during_a_call() -> bool:
    """Whether this process or an ancestor was forked while a call was open, so that grpcio is unusable."""
    pid = os.getpid()
    return any(owner != pid for owner in OPEN_CALLS.values())


@cache
def initialize_grpc() -> "grpc.Channel":
    """Loads grpcio without its informational log lines, unless GRPC_VERBOSITY is set.

    It would print one at each failed TLS handshake, and at each fork during a call. It has no API for its log
    level, and reads the variable once, so a program that has used gRPC before keeps its level.

    The returned channel never connects. It keeps grpcio from shutting down when the last other channel is
    freed, which may happen in any thread, and so in the middle of a fork.
    """
    is_unset = _VERBOSITY_VARIABLE not in os.environ
    if is_unset:
        os.environ[_VERBOSITY_VARIABLE] = "ERROR"
    try:
        import grpc

        return grpc.insecure_channel("ipv4:127.0.0.1:0")
    finally:
        if is_unset:
            os.environ.pop(_VERBOSITY_VARIABLE, None)
