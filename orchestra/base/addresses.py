"""Well-known names, addresses and ports of a cluster, and functions that format and parse HOST:PORT.

`orchestra up` gives each of its nodes an address in 127.0.0.0/8.
"""

# A DNS name in every master's TLS certificate. Clients verify it instead of the master's address, which may
# change.
CLUSTER_TLS_NAME = "orchestra.cluster"
# On a node where cluster IPs do not work, a proxy serves each Service at an address in 127.N.0.0/16. Each
# such node picks its N from this range. The range avoids 127.0 and 127.1, which other programs use, and the
# addresses of the nodes of `orchestra up`.
LOOPBACK_BLOCKS = range(128, 255)
# Pods cannot reach a master at 127.0.0.1, which in a pod is the pod itself. So a master on 127.0.0.1 also
# listens on this address, and lists it as the endpoint of the Service `kubernetes`. Although it is a loopback
# address, a route in each pod forwards packets for it to the pod's node. No node of `orchestra up` uses it.
LOCAL_API_HOST = "127.77.255.1"
# The default ports of a master: one for its API, and one for replication between masters.
API_PORT = 7070
PEER_PORT = 7071
# The default port at which an agent serves the kubelet's API.
KUBELET_PORT = 10250
# The default port at which an agent answers the health checks of load balancers, as kube-proxy does.
HEALTH_PORT = 10256
# The TCP ports on which nodes replicate mirrored volumes, one for each copy.
MIRROR_PORTS = range(7100, 7356)


def host_port(host: str, port: int) -> str:
    """Joins a host and a port, as in `10.0.0.1:80` or `[fd00::1]:80`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_loopback(address: str) -> bool:
    """Whether HOST:PORT or unix:PATH is certainly on this machine. It resolves no names."""
    host = address.rpartition(":")[0].strip("[]").lower().removeprefix("::ffff:")
    if address.startswith("unix:") or host in ("localhost", "::1"):
        return True
    first, *others = host.split(".")
    return first == "127" and len(others) == 3 and all(part.isdecimal() for part in others)


def host_and_port(address: str) -> tuple[str, int]:
    """Splits HOST:PORT, and removes the brackets of an IPv6 address. Raises: ValueError."""
    host, _, port = address.rpartition(":")
    if not 0 <= int(port) <= 65535:
        raise ValueError(f"there is no port {port}")
    return host.strip("[]"), int(port)
