"""Formats the configuration file of a VPN client for `orchestra vpn add`, as text and as a QR code.

Source: wg(8) and wg-quick(8). The apps for phones, macOS and Windows read the same format, except for the
commands in `PostUp`.
"""

import io
from base64 import b64encode
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.objects import names
from orchestra.objects.network.vpn import VPN_MTU
from orchestra.pb import vpn_v1_pb2 as pb

# Which of the client's DNS queries go to the cluster.
DNS_MODES: Final = ("all", "cluster", "none")
# This interval keeps the mapping of a NAT router alive. It is the one that wg(8) recommends.
_KEEPALIVE_SECONDS: Final = 25


def _dns_lines(gateway: pb.GatewayStatus, dns_mode: str, namespace: str) -> list[str]:
    server = ip_address(gateway.dns_server)
    # The search list of a pod in the namespace.
    domains = [f"{namespace}.svc.{gateway.domain}", f"svc.{gateway.domain}", gateway.domain]
    if any(map(names.dns_subdomain, domains)):
        raise OrchestraError(f"{domains[0]!r} is not a valid search domain")
    if dns_mode == "all":
        return [f"DNS = {server}, {', '.join(domains)}"]
    if dns_mode == "cluster":
        return [
            f"PostUp = resolvectl dns %i {server}",
            f"PostUp = resolvectl domain %i {' '.join(domains)}",
            "PostUp = resolvectl default-route %i false",
        ]
    return []


def config_text(added: pb.ClientResponse, private_key: bytes, dns_mode: str, namespace: str) -> str:
    """Returns a client's configuration. With an empty `private_key`, the user has to fill that in.

    wg-quick runs the commands in such a file as root. So every value from the cluster is validated, and none
    can add a line. Raises: OrchestraError.
    """
    gateway = added.gateway
    endpoint = gateway.gateway.endpoint
    try:
        if not endpoint.isprintable() or len(endpoint.split()) != 1:
            raise ValueError(f"{endpoint!r} is not an endpoint")
        lines = [
            "[Interface]",
            f"PrivateKey = {b64encode(private_key).decode()}" if private_key else "# PrivateKey = YOUR_KEY",
            f"Address = {', '.join(str(ip_network(each)) for each in added.client.addresses)}",
            *_dns_lines(gateway, dns_mode, namespace),
            f"MTU = {VPN_MTU}",
            "",
            "[Peer]",
            f"PublicKey = {b64encode(gateway.public_key).decode()}",
            f"Endpoint = {endpoint}",
            f"AllowedIPs = {', '.join(str(ip_network(each)) for each in gateway.routes)}",
            f"PersistentKeepalive = {_KEEPALIVE_SECONDS}",
        ]
        # Python accepts any text after the % of an IPv6 address, as the name of its zone.
        if "%" in "".join((gateway.dns_server, *added.client.addresses, *gateway.routes)):
            raise ValueError("an address has a zone")
    except ValueError as error:
        raise OrchestraError(f"the cluster has sent an invalid VPN configuration: {error}") from None
    return "".join(f"{line}\n" for line in lines)


def qr_code(text: str) -> str:
    """Returns the text as a QR code for a terminal, with two rows of the code in each line."""
    import segno

    drawing = io.StringIO()
    segno.make_qr(text, error="L").terminal(drawing, compact=True, border=2)
    # segno draws the light modules. White on black makes the code the same with every color scheme.
    return "".join(f"\x1b[97;40m{line}\x1b[0m\n" for line in drawing.getvalue().splitlines())
