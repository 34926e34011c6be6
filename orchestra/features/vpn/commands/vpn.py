"""Implements `orchestra vpn`, with which laptops and phones reach the cluster's Services over WireGuard.

Such a machine is a *client* of the VPN, and belongs to a user, its *owner*. All clients connect to one node,
the *gateway*. A client's private key is generated here, and is only printed.
"""

import io
import math
from base64 import b64decode, b64encode
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.cli.standard_output import make_private
from orchestra.objects import names
from orchestra.objects.network.sites import is_private
from orchestra.objects.network.vpn import KEY_BYTES, VPN_MTU, VPN_PORT
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import vpn_v1_pb2 as pb

# Which of the client's DNS queries go to the cluster.
DNS_MODES: Final = ("all", "cluster", "none")
# This interval keeps the mapping of a NAT router alive. It is the one that wg(8) recommends.
_KEEPALIVE_SECONDS: Final = 25


def _key_pair(public_key_text: str) -> tuple[bytes, bytes]:
    """Returns a new private and public key, or no private key and the value of --public-key."""
    if not public_key_text:
        from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

        key = X25519PrivateKey.generate()
        return key.private_bytes_raw(), key.public_key().public_bytes_raw()
    try:
        public_key = b64decode(public_key_text, validate=True)
    except ValueError:
        public_key = b""
    if len(public_key) != KEY_BYTES:
        raise UsageError("--public-key must be 44 characters of base64, as `wg pubkey` prints them")
    return b"", public_key


def _ownership(session: Session) -> pb.Ownership:
    options = session.options
    if options.ttl < 0:
        raise UsageError("--ttl must not be negative")
    return pb.Ownership(owner=options.owner, groups=options.groups, ttl_seconds=math.ceil(options.ttl))


def _expiry(session: Session, client: pb.Client) -> str:
    if not client.expires_seconds:
        return "never"
    seconds = client.expires_seconds - session.now_ns() // NS_PER_SECOND
    return f"in {human_duration(seconds)}" if seconds > 0 else "expired"


def _port_advice(gateway: pb.Gateway) -> str:
    """Says which UDP port must be open or forwarded."""
    host, _, port = gateway.endpoint.rpartition(":")
    host = host.strip("[]")
    if gateway.relay:
        return (
            f"Clients connect to {gateway.endpoint} (UDP), which must lead to port {VPN_PORT} of the node "
            f"{gateway.relay} or {gateway.node}. Open that port: {gateway.relay} relays the packets."
        )
    if not ip_problem(host) and is_private(ip_address(host)):
        return (
            f"Clients connect to {gateway.endpoint} (UDP) on the node {gateway.node}, which works only on "
            f"its own network. For other networks, forward UDP port {VPN_PORT} from your router to that "
            "node, and set the router's public name with `orchestra vpn gateway --endpoint HOST`."
        )
    if ":" in host:
        return (
            f"Only clients that have IPv6 reach the gateway, because the node {gateway.node} is dialled at "
            f"{host}. UDP port {port} must be open there, also in a router's firewall. For other clients, "
            "choose an IPv4 address with `orchestra vpn gateway --node NODE --endpoint HOST`."
        )
    if port != str(VPN_PORT):
        return f"UDP port {port} of {host} must be forwarded to port {VPN_PORT} of the node {gateway.node}."
    return f"UDP port {VPN_PORT} of {host} must be open, or be forwarded to the node {gateway.node}."


def _explain_access(session: Session, status: pb.ClientStatus) -> None:
    client = status.client
    if status.problem:
        session.warn(f'Warning: the VPN client "{client.name}" does not work: {status.problem}')
    elif status.peer.services:
        count = status.peer.services
        session.warn(f"It reaches the {count} Service{'s' if count > 1 else ''} that {client.owner} may use.")
    else:
        session.warn(
            f"It reaches no Service yet: {client.owner} needs the right to create services/proxy, which the "
            "role edit has."
        )
    if client.expires_seconds:
        cause = f" ({client.owner} has no credentials in this cluster)" if client.has_external_owner else ""
        session.warn(f"It expires {_expiry(session, client)}{cause}: `orchestra vpn renew` extends it.")


async def _add(session: Session) -> int:
    options = session.options
    name = session.single_argument("NAME")
    if options.qr and options.public_key:
        raise UsageError("a QR code needs the private key, so --qr cannot be combined with --public-key")
    if options.qr and options.dns == "cluster":
        raise UsageError("--dns=cluster works only on Linux with systemd-resolved, and not with --qr")
    if names.dns_label(session.namespace):
        raise UsageError(f"{session.namespace!r} is not the name of a namespace")
    private_key, public_key = _key_pair(options.public_key)
    added = await session.client.vpn.add(name, public_key, _ownership(session))
    text = config_text(added, private_key, options.dns, session.namespace)
    make_private(session.out)
    session.write(qr_code(text) if options.qr else text)
    secret = "Its private key is shown only once." if private_key else "Fill in its private key."
    session.warn(f'Added the VPN client "{name}". {secret}')
    _explain_access(session, added.client)
    if added.gateway.routes_problem:
        session.warn(f"Warning: {added.gateway.routes_problem}")
    session.warn(_port_advice(added.gateway.gateway))
    if options.dns == "all":
        session.warn("While it is connected, all its DNS queries go through the cluster: see --dns.")
    return 0


async def _renew(session: Session) -> int:
    name = session.single_argument("NAME")
    renewed = await session.client.vpn.renew(name, _ownership(session))
    expiry = _expiry(session, renewed.client.client)
    session.print_line(f"vpnclient/{name} renewed (expires: {expiry})")
    for problem in filter(None, (renewed.gateway.problem, renewed.client.problem)):
        session.warn(f"Warning: {problem}")
    return 0


async def _remove(session: Session) -> int:
    if not session.arguments:
        raise UsageError("name the client to remove: see `orchestra vpn list`")
    for name in session.arguments:
        removed = await session.client.vpn.remove(name, session.options.owner)
        session.print_line(f"vpnclient/{name} removed")
        if removed.problem:
            session.warn(f"Warning: the client works until the gateway learns of this: {removed.problem}")
    return 0


def _row(session: Session, status: pb.ClientStatus) -> list[str]:
    client = status.client
    now = session.now_ns() // NS_PER_SECOND
    services = handshake = "<none>" if status.problem else "<unknown>"
    if status.HasField("peer"):
        services = str(status.peer.services)
        last = status.peer.last_handshake_seconds
        handshake = f"{human_duration(max(0, now - last))} ago" if last else "never"
    address = ",".join(status.addresses)
    age = human_duration(now - client.created_seconds)
    return [client.name, client.owner, address, services, handshake, _expiry(session, client), age]


async def _list(session: Session) -> int:
    session.reject_arguments()
    listed = await session.client.vpn.list()
    if not listed.clients:
        session.warn("No VPN clients found")
        return 0
    columns = ["NAME", "OWNER", "ADDRESS", "SERVICES", "LAST HANDSHAKE", "EXPIRES", "AGE"]
    rows = [_row(session, each) for each in listed.clients]
    session.write(plain_table(columns, rows, headers=not session.options.no_headers))
    if listed.gateway.problem:
        session.warn(f"Warning: {listed.gateway.problem}")
    for each in listed.clients:
        if each.problem:
            session.warn(f'Warning: the client "{each.client.name}" of {each.client.owner}: {each.problem}')
    return 0


async def _gateway(session: Session) -> int:
    session.reject_arguments()
    options = session.options
    calls = session.client.vpn
    request = pb.SetGatewayRequest(node=options.node or None, cidr=options.cidr or None)
    if options.endpoint:
        request.endpoint = "" if options.endpoint == "auto" else options.endpoint
    is_change = bool(request.ListFields())
    status = await (calls.set_gateway(request) if is_change else calls.gateway())
    fields = {
        "Node:": status.gateway.node,
        **({"Relay:": status.gateway.relay} if status.gateway.relay else {}),
        "Endpoint:": status.gateway.endpoint,
        "Public key:": b64encode(status.public_key).decode(),
        "Client range:": status.gateway.cidr,
        "Source ranges:": ", ".join(status.source_cidrs),
    }
    for title, value in fields.items():
        session.print_line(f"{title:<16}{value or '<unknown>'}")
    if status.gateway.endpoint:
        session.warn(_port_advice(status.gateway))
    if is_change and (await calls.list()).clients:
        fields_to_update = "Endpoint and PublicKey" if options.node else "Endpoint"
        session.warn(f"Existing clients keep their configurations: update {fields_to_update} in them.")
    for problem in filter(None, (status.problem, status.routes_problem)):
        session.warn(f"Warning: {problem}")
    return 1 if status.problem and not is_change else 0


_OWNERSHIP_FLAGS = (
    Flag("owner", "The user whose roles apply to the client (default: you). It needs cluster-admin."),
    Flag("groups", "The groups of an --owner who signs in with OpenID Connect.", type="list"),
    Flag(
        "ttl",
        "How long the client works (default: as long as the owner's credentials, or 168h for an owner who "
        "signs in with OpenID Connect).",
        type="duration",
    ),
)
_ADD_FLAGS = (
    Flag("qr", "Print the configuration as a QR code, for the WireGuard app of a phone.", type="bool"),
    Flag("public-key", "Use this WireGuard public key, instead of generating a key pair."),
    Flag(
        "dns",
        "Which DNS queries go to the cluster: all, only the cluster's names (on Linux with "
        "systemd-resolved), or none.",
        default="all",
        choices=DNS_MODES,
    ),
    *_OWNERSHIP_FLAGS,
)
_GATEWAY_FLAGS = (
    Flag("node", "The node to which clients connect. Each node has its own key."),
    Flag("endpoint", "The HOST or HOST:PORT that clients dial, or auto for the node's address."),
    Flag("cidr", "The private IPv4 range of the clients (default: 10.94.0.0/22)."),
)

COMMANDS = (
    Command(
        "vpn", "Connect laptops and phones to the cluster's Services with WireGuard.", "SUBCOMMAND [options]",
        examples="""
        # A laptop
        orchestra vpn add laptop > orchestra.conf
        sudo wg-quick up ./orchestra.conf
        # A phone: scan the code with the WireGuard app
        orchestra vpn add phone --qr
        """,
        commands=(
            Command("vpn add", "Add a client, and print its WireGuard configuration. It is shown only once.",
                    "NAME [options]", _ADD_FLAGS, "orchestra vpn add phone --qr --owner ada", _add),
            Command("vpn list", "List the clients.", "[options]", (NO_HEADERS,), "orchestra vpn list", _list),
            Command("vpn renew", "Extend a client's lifetime, and update its owner's groups.",
                    "NAME [options]", _OWNERSHIP_FLAGS, "orchestra vpn renew phone", _renew),
            Command("vpn remove", "Remove clients, which also stops their open connections.",
                    "NAME... [options]", (Flag("owner", "The user who owns the clients (default: you)."),),
                    "orchestra vpn remove phone --owner ada", _remove),
            Command("vpn gateway", "Show or change the node and the address to which clients connect.",
                    "[options]", _GATEWAY_FLAGS, "orchestra vpn gateway --node vm --endpoint vpn.example.com",
                    _gateway),
        ),
    ),
)  # fmt: skip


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

    Source: wg(8) and wg-quick(8). The apps for phones, macOS and Windows read the same format, except for the
    commands in `PostUp`.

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
