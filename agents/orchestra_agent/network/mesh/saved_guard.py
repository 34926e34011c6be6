"""The copy of `guard.py`'s table on disk, which the init system loads at boot, before the network is up.

The functions block, and raise OSError.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from orchestra_agent.network.mesh import files
from orchestra_agent.network.netfilter import nftables

_FILE: Final = "guard.nft"


def save(data_dir: Path, commands: Sequence[str]) -> None:
    files.write(data_dir, _FILE, "\n".join(commands).encode())


def delete(data_dir: Path) -> None:
    (data_dir / files.FOLDER / _FILE).unlink(missing_ok=True)


def exists(data_dir: Path) -> bool:
    return (data_dir / files.FOLDER / _FILE).exists()


def load(data_dir: Path) -> None:
    nftables.commit_here([(data_dir / files.FOLDER / _FILE).read_text()])
