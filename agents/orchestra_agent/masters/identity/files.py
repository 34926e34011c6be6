"""Stores the node's TLS credentials in the folder `identity` of the agent's data directory.

    node.key     the node's private key, as PEM
    next.key     a new private key, which replaces node.key once a master has issued a certificate for it
    node.crt     the node's client certificate, as PEM
    ca.crt       the cluster's certificate authorities, as PEM
    state.json   a `JoinState`. It is written last, so without it the node has not joined a cluster.

The agent and the join subprocess both use these files. All methods do blocking I/O.
"""

import json
from pathlib import Path
from typing import NamedTuple

from orchestra.aio.rpc.contract import Tls
from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.pb import identity_v1_pb2 as pb
from orchestra.store.persistence.disk import SystemDisk, replace_file

FOLDER = "identity"


class JoinState(NamedTuple):
    """What a node remembers about having joined a cluster, as it is kept in state.json."""

    name: str = ""
    # How the node joined: the id of its join token or, if it had none, the configured addresses of the
    # masters, separated by commas. If a master rejects the node's credentials, and the agent's settings now
    # have a different token, the node joins again.
    joined_by: str = ""
    # Identifies the set of certificate authorities in ca.crt. A master sends it with each certificate, and
    # the node reports it back, so that the masters know which authorities the node trusts.
    version: str = ""
    # The masters' last known addresses, separated by commas.
    masters: str = ""


class IdentityFiles:
    """Reads and writes the files of a node's identity. Only the agent's user can read them."""

    def __init__(self, data_dir: Path) -> None:
        self.folder = data_dir / FOLDER
        self.key = self.folder / "node.key"
        # A new key that no master has certified yet. Every attempt to join reuses it, so that retries count
        # as one use of the join token, which may allow only a limited number.
        self.next_key = self.folder / "next.key"
        self.certificate = self.folder / "node.crt"
        self.authorities = self.folder / "ca.crt"
        self.state = self.folder / "state.json"

    def load_state(self) -> JoinState:
        """Reads state.json. The state is empty if the node has not joined. Raises: OSError, ValueError."""
        try:
            stored = json.loads(self.state.read_bytes())
        except FileNotFoundError:
            return JoinState()
        if not isinstance(stored, dict):
            raise ValueError(f"{self.state.name} holds no object")
        return JoinState(*(str(stored.get(field, "")) for field in JoinState._fields))

    def load_tls(self) -> Tls:
        """Reads the authorities, the node's certificate and its key. Raises: OSError."""
        return Tls(
            self.authorities.read_bytes(),
            self.certificate.read_bytes(),
            self.key.read_bytes(),
            # Every master's certificate has this DNS name, which is verified instead of its address.
            server_name=CLUSTER_TLS_NAME,
        )

    def save(self, state: JoinState, issued: pb.Certificate | None = None) -> None:
        """Writes the state, and before it a newly issued certificate if there is one.

        A crash between the writes leaves no mismatched key and certificate in use: a renewal keeps the key,
        and a join deletes state.json before it replaces the key. Raises: OSError.
        """
        if issued is not None:
            self.write(self.authorities, issued.authorities)
            self.write(self.certificate, issued.certificate)
            state = state._replace(version=issued.version)
        self.write(self.state, json.dumps(state._asdict()).encode())

    def write(self, path: Path, data: bytes) -> None:
        """Replaces one file of the folder atomically. Raises: OSError."""
        self.folder.mkdir(mode=0o700, exist_ok=True)
        replace_file(disk=SystemDisk(), path=path, data=data)
