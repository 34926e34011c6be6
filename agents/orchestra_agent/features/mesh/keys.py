"""The node's WireGuard keys, and the file in which they stay. No private key ever leaves the machine.

A node has a current key and a next key, and publishes both public keys. Other nodes accept the next key in
advance, so a rotation works even for a node that is cut off while it happens. The functions block, and raise
OSError.
"""

import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.log import get_logger
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh import files
from orchestra_agent.features.mesh.wireguard.config import KEY_BYTES

log = get_logger("agent.mesh")

ROTATION_SECONDS: Final = 30 * 24 * 3600
_FILE: Final = "keys.json"
_GENERATE_TIMEOUT_SECONDS: Final = 120.0


class KeyPair(NamedTuple):
    """A Curve25519 key."""

    private: bytes
    public: bytes


class NodeKeys(NamedTuple):
    """The contents of the key file."""

    current: KeyPair
    next: KeyPair
    # When the node began to use `current`, in seconds since the Unix epoch.
    since: int
    # The `Mesh.key_generation` at that time. None until the node has seen one.
    generation: int | None = None

    @property
    def public(self) -> pb.Keys:
        """The part that the node publishes."""
        return pb.Keys(current=self.current.public, next=self.next.public)


def generate(count: int = 1) -> list[KeyPair]:
    """Returns new keys. A subprocess generates them, because the `cryptography` library takes megabytes."""
    command = [sys.executable, "-P", "-m", "orchestra_agent.features.mesh.key_generator", str(count)]
    try:
        result = subprocess.run(command, capture_output=True, timeout=_GENERATE_TIMEOUT_SECONDS, check=False)
    except subprocess.TimeoutExpired:
        raise TimeoutError(f"no WireGuard key was generated in {_GENERATE_TIMEOUT_SECONDS:g} s") from None
    if result.returncode:
        reason = result.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise OSError(f"cannot generate a WireGuard key: {reason}")
    return [_key_pair(line.split()) for line in result.stdout.decode().splitlines()]


def load_or_create(data_dir: Path) -> NodeKeys:
    """Returns the keys in an agent's data directory. Generates them if the file is missing or damaged."""
    try:
        stored = json.loads((data_dir / files.FOLDER / _FILE).read_bytes())
        generation = None if stored["generation"] is None else int(stored["generation"])
        return NodeKeys(
            _key_pair(stored["current"]), _key_pair(stored["next"]), int(stored["since"]), generation
        )
    except FileNotFoundError:
        log.info("generating the node's WireGuard keys")
    except (ValueError, KeyError, TypeError) as error:
        log.warning("the file with the node's WireGuard keys is damaged: generating new keys", why=error)
    current, following = generate(2)
    return save(data_dir, NodeKeys(current, following, int(time.time())))


def is_rotation_due(keys: NodeKeys, generation: int, now: float, reaches_all: bool) -> bool:
    """Returns whether to rotate at the wall time `now`. `generation` is the masters' `Mesh.key_generation`.

    `reaches_all` means that the node has a path to every other member. A member that misses two rotations
    knows neither of the node's keys. So a routine rotation waits for absent members, for one more period.
    """
    if generation != keys.generation:
        return True
    # If the clock is or was wrong, `since` may be in the future. That does not end the wait for absent
    # members: a node that boots in 1970 would rotate then, and a second time when its clock is corrected.
    age = now - keys.since
    return abs(age) > ROTATION_SECONDS if reaches_all else age > 2 * ROTATION_SECONDS


def rotate(data_dir: Path, keys: NodeKeys, generation: int) -> NodeKeys:
    """Makes the next key the current one, and generates a new next key. Saves and returns the result."""
    (following,) = generate()
    return save(data_dir, NodeKeys(keys.next, following, int(time.time()), generation))


def save(data_dir: Path, keys: NodeKeys) -> NodeKeys:
    """Writes the keys durably, and returns them."""
    stored = {
        "current": [each.hex() for each in keys.current],
        "next": [each.hex() for each in keys.next],
        "since": keys.since,
        "generation": keys.generation,
    }
    files.write(data_dir, _FILE, json.dumps(stored).encode())
    return keys


def _key_pair(texts: list[str]) -> KeyPair:
    private, public = map(bytes.fromhex, texts)
    if len(private) != KEY_BYTES or len(public) != KEY_BYTES:
        raise ValueError("a key has the wrong length")
    return KeyPair(private, public)
