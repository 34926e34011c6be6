"""The VPN gateway's folder in the agent's data directory. The functions block, and raise OSError.

It has the gateway's key, which never leaves the node. The key is not rotated, because every client's
configuration contains it. The folder also has the last GatewayConfig, with which the gateway works after a
reboot while no master is reachable.
"""

from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.store.persistence.disk import SystemDisk, replace_file
from orchestra_agent.features.mesh.keys import KeyPair, generate
from orchestra_agent.features.mesh.wireguard.config import KEY_BYTES
from orchestra_agent.node.data_dir import VPN_CONFIG_FILE, VPN_FOLDER

log = get_logger("agent.vpn")

# The private key, followed by the public key.
_KEY_FILE: Final = "key"


def _write(data_dir: Path, name: str, data: bytes) -> None:
    (data_dir / VPN_FOLDER).mkdir(mode=0o700, exist_ok=True)
    replace_file(SystemDisk(), data_dir / VPN_FOLDER / name, data)


def load_or_create_key(data_dir: Path) -> KeyPair:
    """Returns the gateway's key. Generates one if the file is missing or damaged."""
    try:
        stored = (data_dir / VPN_FOLDER / _KEY_FILE).read_bytes()
    except FileNotFoundError:
        log.info("generating the key of the VPN's gateway")
    else:
        if len(stored) == 2 * KEY_BYTES:
            return KeyPair(stored[:KEY_BYTES], stored[KEY_BYTES:])
        log.warning("the key of the VPN's gateway is damaged: generating a new one")
    (key,) = generate()
    _write(data_dir, _KEY_FILE, key.private + key.public)
    return key


def load_config(data_dir: Path) -> bytes:
    """Returns the saved configuration."""
    return (data_dir / VPN_FOLDER / VPN_CONFIG_FILE).read_bytes()


def save_config(data_dir: Path, config: bytes) -> None:
    """Saves the configuration.

    If that fails, as on a full disk, the old one is emptied. Otherwise a reboot would bring back the clients
    that have been removed since.
    """
    try:
        _write(data_dir, VPN_CONFIG_FILE, config)
    except OSError:
        (data_dir / VPN_FOLDER / VPN_CONFIG_FILE).write_bytes(b"")
        raise


def delete_config(data_dir: Path) -> None:
    if (data_dir / VPN_FOLDER / VPN_CONFIG_FILE).exists():
        (data_dir / VPN_FOLDER / VPN_CONFIG_FILE).unlink()
        SystemDisk().sync_directory(data_dir / VPN_FOLDER)
