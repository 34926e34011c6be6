"""The mesh's folder in an agent's data directory. Only its owner can read it. The functions raise OSError.

Besides the node's keys, the folder may have an invitation: the list of the mesh's members, brought to a
machine that cannot reach any master without the mesh. The agent uses it until a master sends a newer list.
"""

from pathlib import Path
from typing import Final

from orchestra.pb import mesh_v1_pb2 as pb
from orchestra.store.persistence.disk import SystemDisk, replace_file
from orchestra_agent.node.data_dir import MESH_FOLDER, MESH_INVITATION_FILE

FOLDER: Final = MESH_FOLDER


def write(data_dir: Path, name: str, data: bytes) -> None:
    """Replaces one file of the folder atomically."""
    (data_dir / FOLDER).mkdir(mode=0o700, parents=True, exist_ok=True)
    replace_file(SystemDisk(), data_dir / FOLDER / name, data)


def save_invitation(data_dir: Path, mesh: pb.Mesh) -> None:
    """Saves an invitation. The agent reads it when it starts."""
    write(data_dir, MESH_INVITATION_FILE, mesh.SerializeToString())
