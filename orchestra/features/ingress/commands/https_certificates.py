"""Implements `orchestra certificate default`, `list`, `permit`, `retry` and `root`, for HTTPS certificates.

The cluster obtains certificates for Ingresses and Gateways, as cert-manager would. They come from an ACME
authority, or for private names such as `web.localhost` from the cluster's own CA. That CA's root certificate
has name constraints, which list the domains that it is permitted to sign for. A controller writes each
certificate's status (a `CertificateStatus`) into an annotation of the Ingress or Gateway.
"""

import time
from collections.abc import Callable

from orchestra.base.errors import Forbidden, NotFound, OrchestraError, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import ALL_NAMESPACES, NO_HEADERS
from orchestra.cli.printing.names import object_name
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.resources.finding import find
from orchestra.cli.session import Session
from orchestra.client import Client
from orchestra.features.ingress.model import https
from orchestra.features.ingress.model.host_arguments import host_and_path
from orchestra.objects.kinds import INGRESS, SECRET, ApiObject, kind_of
from orchestra.objects.kinds.served import CustomKind
from orchestra.objects.names import dns_subdomain
from orchestra.objects.network import gateways
from orchestra.objects.network.ingress_classes import OWN_CLASS
from orchestra.objects.network.private_hosts import is_in_domain
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.times import format_micros
from orchestra.pb import meta, networking

# The Ingress in kube-system that requests the cluster's default certificate.
_DEFAULT_INGRESS = "orchestra-default-certificate"
_HEADER = ("SECRET", "FOR", "HOSTS", "ISSUER", "EXPIRES", "NEXT ATTEMPT", "PROBLEM")
_NONE = "<none>"


async def list_ingresses_and_gateways(
    client: Client, namespace: str, on_skipped: Callable[[str], None]
) -> list[ApiObject]:
    """Lists the Ingresses, Gateways and ListenerSets of a namespace, or of all namespaces if it is "".

    If the user may not list Gateways, `on_skipped` is called with a phrase that says what was left out.
    """
    found: list[ApiObject] = list((await client.list(INGRESS, namespace)).items)
    refused = []
    for name in ("Gateway", "ListenerSet"):
        try:
            # These are custom kinds, so the server is asked to describe them.
            kind = CustomKind(await client.kind(f"{name.lower()}s.{gateways.GROUP}"))
            found += (await client.list(kind, namespace)).items
        except Forbidden:
            refused.append(f"{name}s")
    if refused:
        on_skipped(f"the certificates of {' and '.join(refused)} (your role does not allow it)")
    return found


def _certificate_row(obj: ApiObject, status: https.CertificateStatus, now_seconds: int) -> list[str]:
    """Returns the cells of one certificate: the namespace, and then the columns of _HEADER."""
    # The times are seconds since the epoch, or 0 for none. `next` is the time of the renewal or the retry.
    expires = (
        f"in {human_duration(status.expires - now_seconds)}" if status.expires > now_seconds else "expired"
    )
    next_attempt = f"in {human_duration(status.next - now_seconds)}" if status.next > now_seconds else "now"
    # While a certificate is being issued, `next` is 0, and the column NEXT ATTEMPT shows "now".
    is_being_issued = status.issuer and not status.problem and not status.next
    # An ACME issuer is a URL, of which the host is shown. A certificate that the user has put into the Secret
    # has an expiry but no `issuer`, and is shown as "<other>".
    issuer = status.issuer.removeprefix("https://").partition("/")[0]
    if not issuer:
        issuer = "<other>" if status.expires else _NONE
    return [
        obj.metadata.namespace,
        status.secret or _NONE,
        f"{kind_of(obj).kind.lower()}/{obj.metadata.name}",
        ",".join(status.hosts) or _NONE,
        issuer,
        expires if status.expires else _NONE,
        next_attempt if status.next or is_being_issued else _NONE,
        status.problem or _NONE,
    ]


async def _list(session: Session) -> int:
    session.reject_arguments()
    found = await list_ingresses_and_gateways(
        session.client, session.namespace, lambda what: session.warn(f"Left out: {what}")
    )
    options = session.options
    now_seconds = session.now_ns() // NS_PER_SECOND
    # The column NAMESPACE is shown only with -A.
    first_column = 0 if options.all_namespaces else 1
    rows = [
        _certificate_row(obj, status, now_seconds)[first_column:]
        for obj in found
        for status in https.read_certificate_statuses(obj.metadata.annotations)
    ]
    if rows:
        session.write(
            plain_table(("NAMESPACE", *_HEADER)[first_column:], rows, headers=not options.no_headers)
        )
    else:
        suffix = "" if options.all_namespaces else f" in {session.namespace} namespace"
        session.warn(f"No Ingress or Gateway{suffix} asks for a certificate.")
    return 0


async def _print_root(session: Session) -> int:
    session.reject_arguments()
    session.write((await session.client.home_root()).decode())
    return 0


async def _permit_domains(session: Session) -> int:
    """Issues the CA's root certificate again, with the same key and more permitted domains."""
    from orchestra.features.ingress.control.certificates import local_ca

    if not session.arguments:
        raise UsageError("one or more domains must be specified: certificate permit DOMAIN")
    for domain in session.arguments:
        # A numeric last label means an IP address.
        if dns_subdomain(domain) or domain.rpartition(".")[2].isdigit():
            raise UsageError(f'"{domain}" is not a domain in lower case, such as home.example.org')
    # This call creates the cluster's own CA if it does not exist yet.
    await session.client.home_root()
    secret = await session.client.get(SECRET, "kube-system", https.AUTHORITY_SECRET)
    key = secret.data["tls.key"]
    domains = local_ca.permitted_domains(secret.data["tls.crt"], key)
    new_domains = [
        each for each in session.arguments if not any(is_in_domain(each, parent) for parent in domains)
    ]
    if new_domains:
        secret.data["tls.crt"] = local_ca.root_certificate(key, [*domains, *new_domains])
        await session.client.update(secret)
    for domain in session.arguments:
        session.print_line(
            f"{domain} permitted" if domain in new_domains else f"{domain} is permitted already"
        )
    if new_domains:
        session.hint("For these names, clients have to trust the new root: orchestra certificate root")
    return 0


async def _request_default(session: Session) -> int:
    """Creates or updates an Ingress without paths, whose Secret is that of the default certificate."""
    if not session.arguments:
        raise UsageError("one or more hosts must be specified: certificate default '*.example.org'")
    hosts = list(dict.fromkeys(host_and_path(each)[0] for each in session.arguments))
    try:
        ingress = await session.client.get(INGRESS, "kube-system", _DEFAULT_INGRESS)
    except NotFound:
        ingress = networking.Ingress(metadata=meta.ObjectMeta(namespace="kube-system", name=_DEFAULT_INGRESS))
    ingress.spec.ingressClassName = OWN_CLASS
    ingress.metadata.annotations.setdefault(https.CERTIFICATE, https.AUTO)
    del ingress.spec.tls[:]
    ingress.spec.tls.add(hosts=hosts, secretName=https.DEFAULT_CERTIFICATE_SECRET)
    # An Ingress must have a rule. One without paths routes nothing.
    del ingress.spec.rules[:]
    ingress.spec.rules.add(host=hosts[0])
    if ingress.metadata.resourceVersion:
        await session.client.update(ingress)
    else:
        await session.client.create(ingress)
    session.print_line(f"default certificate requested for {', '.join(hosts)}")
    session.hint("To see its state: orchestra certificate list -n kube-system")
    return 0


async def _retry(session: Session) -> int:
    """Ends the back-off after a failure, by writing a new value (the time) into the retry annotation."""
    if not session.arguments:
        raise UsageError("an Ingress or a Gateway must be specified: certificate retry ingress/NAME")
    # A Gateway is a custom resource.
    found = await find(session, custom=True)
    seconds, nanos = divmod(time.time_ns(), NS_PER_SECOND)
    patch = {"metadata": {"annotations": {https.RETRY: format_micros(seconds, nanos)}}}
    for obj in found.objects:
        metadata = obj.metadata
        if https.STATUS_ANNOTATION not in metadata.annotations:
            raise OrchestraError(f"{object_name(obj)} asks for no certificate")
        await session.client.patch(kind_of(obj), metadata.namespace, metadata.name, patch, type="merge")
        # "The authority" is the ACME server, such as Let's Encrypt. The controller obeys its rate limits.
        session.print_line(f"{object_name(obj)} is tried again, as soon as the authority's limits allow")
    found.raise_failures()
    return 0


COMMANDS = (
    Command(
        "certificate default",
        "Request the default certificate, which is served for all hosts that have none of their own.",
        "HOST... [options]",
        (),
        "orchestra certificate default '*.example.org' example.org",
        _request_default,
    ),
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
        "Permit the CA for private host names to sign for these domains too.",
        "DOMAIN... [options]",
        (),
        "orchestra certificate permit home.example.org",
        _permit_domains,
    ),
    Command(
        "certificate retry",
        "Order a failed certificate again, as soon as the ACME server's rate limits allow.",
        "(ingress | gateway)/NAME... [options]",
        (),
        "orchestra certificate retry ingress/web",
        _retry,
    ),
    Command(
        "certificate root",
        "Print the root certificate that browsers have to trust for private host names, as PEM.",
        "[options]",
        (),
        "orchestra certificate root > orchestra.crt",
        _print_root,
    ),
)
