"""The input and the exit codes of the join subprocess."""

from enum import IntEnum
from typing import NamedTuple


class JoinArguments(NamedTuple):
    """The input of the join subprocess, which the agent writes to its standard input as a JSON array."""

    data_dir: str
    name: str
    # HOST:PORT of the master to call.
    master: str
    # The text of --join. With "", the subprocess calls without TLS or a token, which only a master on the
    # same machine accepts.
    join_string: str
    # The public id of the join token, or the masters' addresses if there is no token. The subprocess saves it
    # in `data_dir`, so that a restarted agent can tell whether it was given another token or other masters.
    joined_by: str
    # If true, the join fails unless the master runs on this machine, as root or as the agent's user.
    only_own_master: bool


class JoinExitCode(IntEnum):
    JOINED = 0
    # The cluster is open: it runs without TLS and authentication, so the node needs no certificate.
    OPEN_CLUSTER = 10
    # The request was rejected, and a retry will not help.
    REFUSED = 11
    # A temporary failure, such as a master that does not answer.
    RETRY_LATER = 12
