"""Formats addresses."""

# Every master's certificate has this name. Clients check it in place of an address, which may change.
CLUSTER_NAME = "orchestra.cluster"
# A node without a pod network serves Services in one block 127.<number>.0.0/16. These numbers stay clear of
# 127.0 and 127.1, which other programs use, and of the nodes of `orchestra up`.
LOOPBACK_BLOCKS = range(128, 255)
# A master that listens on 127.0.0.1 also listens here, and the Service `kubernetes` lists it here. In a pod,
# 127.0.0.1 is the pod itself, but this address leads to its node. No node of `orchestra up` has it.
LOCAL_API_HOST = "127.77.255.1"
# The default ports of a master: for its API, and for other masters.
API_PORT = 7070
PEER_PORT = 7071


def host_port(host: str, port: int) -> str:
    """`10.0.0.1:80`, `[fd00::1]:80`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_loopback(address: str) -> bool:
    """Whether HOST:PORT or unix:PATH leads to this machine for certain."""
    host = address.rpartition(":")[0].strip("[]").lower().removeprefix("::ffff:")
    if address.startswith("unix:") or host in ("localhost", "::1"):
        return True
    first, *others = host.split(".")
    return first == "127" and len(others) == 3 and all(part.isdecimal() for part in others)


def host_and_port(address: str) -> tuple[str, int]:
    """The parts of HOST:PORT; an IPv6 address without its brackets. Raises: ValueError."""
    host, _, port = address.rpartition(":")
    if not 0 <= int(port) <= 65535:
        raise ValueError(f"there is no port {port}")
    return host.strip("[]"), int(port)
