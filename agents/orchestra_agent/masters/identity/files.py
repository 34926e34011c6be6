"""The folder `identity` of the data directory. All methods block.

node.key  node.crt  ca.crt   PEM
state.json                   written last: without it the node has not joined
"""

import json
from pathlib import Path
from typing import NamedTuple

from orchestra.aio.rpc.contract import Tls
from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.pb import identity_v1_pb2 as pb
from orchestra.store.persistence.disk import SystemDisk, replace_file

FOLDER = "identity"


class State(NamedTuple):
    """What a node remembers about having joined a cluster, as it is kept in state.json."""

    # The node's name.
    name: str = ""
    # The id of the join token, or else the addresses at which the agent asked to join.
    joined_by: str = ""
    # The `version` of the Certificate message that the masters last issued.
    version: str = ""
    # The masters' last known addresses, separated by commas.
    masters: str = ""


class IdentityFiles:
    """Reads and writes the files of a node's identity. Only the agent's user can read them."""

    def __init__(self, data_dir: Path) -> None:
        self.folder = data_dir / FOLDER
        self.key = self.folder / "node.key"
        # A key that no master has confirmed yet. Each attempt uses the same, so a token is used only once.
        self.next_key = self.folder / "next.key"
        self.certificate = self.folder / "node.crt"
        self.authorities = self.folder / "ca.crt"
        self.state = self.folder / "state.json"

    def load_state(self) -> State:
        """Empty if the node has not joined. Raises: OSError, ValueError."""
        try:
            found = json.loads(self.state.read_bytes())
        except FileNotFoundError:
            return State()
        if not isinstance(found, dict):
            raise ValueError(f"{self.state.name} holds no object")
        return State(*(str(found.get(field, "")) for field in State._fields))

    def load_tls(self) -> Tls:
        """Reads the authorities, the node's certificate and its key. Raises: OSError."""
        return Tls(
            self.authorities.read_bytes(),
            self.certificate.read_bytes(),
            self.key.read_bytes(),
            server_name=CLUSTER_TLS_NAME,
        )

    def save(self, state: State, issued: pb.Certificate | None = None) -> None:
        """Writes the state, and before it a newly issued certificate if there is one.

        A renewal may be cut off at any point, because old and new files work together. Raises: OSError.
        """
        if issued is not None:
            self.write(self.authorities, issued.authorities)
            self.write(self.certificate, issued.certificate)
            state = state._replace(version=issued.version)
        self.write(self.state, json.dumps(state._asdict()).encode())

    def write(self, path: Path, data: bytes) -> None:
        """One file, atomically. Raises: OSError."""
        self.folder.mkdir(mode=0o700, exist_ok=True)
        replace_file(SystemDisk(), path, data)
