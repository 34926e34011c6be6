"""The subcommands of `orchestra certificate` for the certificates of Ingresses and Gateways."""

import time
from collections.abc import Callable

from orchestra.base.errors import Forbidden, NotFound, NotSupported, OrchestraError, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import ALL_NAMESPACES, NO_HEADERS
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.printing.words import object_name
from orchestra.cli.resources.finding import find
from orchestra.cli.session import Session
from orchestra.client import Client
from orchestra.objects.kinds import INGRESS, SECRET, ApiObject, kind_of
from orchestra.objects.kinds.served import CustomKind
from orchestra.objects.names import dns_subdomain
from orchestra.objects.network import gateways, https
from orchestra.objects.printers.ages import duration
from orchestra.objects.times import format_micros

_HEADER = ("SECRET", "FOR", "HOSTS", "ISSUER", "EXPIRES", "NEXT ATTEMPT", "PROBLEM")
_NONE = "<none>"


async def askers(client: Client, namespace: str, skipped: Callable[[str], None]) -> list[ApiObject]:
    """Lists the Ingresses and Gateways of a namespace, or with "" of all.

    `skipped` is called for each kind that the user may not list.
    """
    found: list[ApiObject] = list((await client.list(INGRESS, namespace)).items)
    try:
        kind = CustomKind(await client.kind(f"gateways.{gateways.GROUP}"))
        found += (await client.list(kind, namespace)).items
    except Forbidden:
        skipped("the certificates of Gateways (your role does not allow it)")
    except (NotFound, NotSupported):
        pass
    return found


def _row(obj: ApiObject, standing: https.Standing, now: int) -> list[str]:
    expires = f"in {duration(standing.expires - now)}" if standing.expires > now else "expired"
    again = f"in {duration(standing.next - now)}" if standing.next > now else "now"
    is_ordered = standing.issuer and not standing.problem and not standing.next
    return [
        obj.metadata.namespace,
        standing.secret or _NONE,
        f"{kind_of(obj).kind.lower()}/{obj.metadata.name}",
        ",".join(standing.hosts) or _NONE,
        standing.issuer.removeprefix("https://").partition("/")[0]
        or ("<other>" if standing.expires else _NONE),
        expires if standing.expires else _NONE,
        again if standing.next or is_ordered else _NONE,
        standing.problem or _NONE,
    ]


async def _list(session: Session) -> int:
    session.take_no_words()
    found = await askers(session.client, session.namespace, lambda what: session.warn(f"Left out: {what}"))
    options = session.options
    now = session.now_ns() // NS_PER_SECOND
    first = 0 if options.all_namespaces else 1
    rows = [
        _row(obj, it, now)[first:] for obj in found for it in https.read_standings(obj.metadata.annotations)
    ]
    if rows:
        session.write(plain_table(("NAMESPACE", *_HEADER)[first:], rows, headers=not options.no_headers))
    else:
        where = "" if options.all_namespaces else f" in {session.namespace} namespace"
        session.warn(f"No Ingress or Gateway{where} asks for a certificate.")
    return 0


async def _root(session: Session) -> int:
    session.take_no_words()
    session.write((await session.client.home_root()).decode())
    return 0


async def _permit(session: Session) -> int:
    from orchestra.security.pki import local_ca

    if not session.words:
        raise UsageError("one or more domains must be specified: certificate permit DOMAIN")
    for domain in session.words:
        if dns_subdomain(domain) or domain.rpartition(".")[2].isdigit():
            raise UsageError(f'"{domain}" is not a domain in lower case, such as home.example.org')
    await session.client.home_root()
    secret = await session.client.get(SECRET, "kube-system", https.AUTHORITY_SECRET)
    key = secret.data["tls.key"]
    domains = local_ca.permitted_domains(secret.data["tls.crt"], key)
    new = [each for each in session.words if not any(https.is_in_domain(each, it) for it in domains)]
    if new:
        secret.data["tls.crt"] = local_ca.root_certificate(key, [*domains, *new])
        await session.client.update(secret)
    for domain in session.words:
        session.say(f"{domain} permitted" if domain in new else f"{domain} is permitted already")
    if new:
        session.hint("For these names, clients have to trust the new root: orchestra certificate root")
    return 0


async def _retry(session: Session) -> int:
    if not session.words:
        raise UsageError("an Ingress or a Gateway must be specified: certificate retry ingress/NAME")
    found = await find(session, custom=True)
    patch = {
        "metadata": {"annotations": {https.RETRY: format_micros(*divmod(time.time_ns(), NS_PER_SECOND))}}
    }
    for obj in found.objects:
        its = obj.metadata
        if https.STANDINGS not in its.annotations:
            raise OrchestraError(f"{object_name(obj)} asks for no certificate")
        await session.client.patch(kind_of(obj), its.namespace, its.name, patch, "merge")
        session.say(f"{object_name(obj)} is tried again, as soon as the authority's limits allow")
    found.raise_failures()
    return 0


COMMANDS = (
    Command(
        "certificate list",
        "List the certificates that Ingresses and Gateways ask for.",
        "[options]",
        (ALL_NAMESPACES, NO_HEADERS),
        "orchestra certificate list -A",
        _list,
    ),
    Command(
        "certificate permit",
        "Let the cluster's authority certify the names of further domains.",
        "DOMAIN... [options]",
        (),
        "orchestra certificate permit home.example.org",
        _permit,
    ),
    Command(
        "certificate retry",
        "End the wait after a certificate has failed.",
        "(ingress | gateway)/NAME... [options]",
        (),
        "orchestra certificate retry ingress/web",
        _retry,
    ),
    Command(
        "certificate root",
        "Print the root that browsers have to trust for names at home, as PEM.",
        "[options]",
        (),
        "orchestra certificate root > orchestra.crt",
        _root,
    ),
)
