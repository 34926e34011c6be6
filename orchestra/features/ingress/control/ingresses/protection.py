"""Decides whether an Ingress is protected, and which other namespaces it trusts.

An Ingress is "protected" if it restricts access, or is refused. The route table then keeps other namespaces
from taking its requests (see `route_table/tenancy.py`), and the nodes keep them from routing to its Services.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple
from urllib.parse import unquote

from orchestra.features.ingress.control.route_table import Protection
from orchestra.features.ingress.model.annotations.parsing import parse_ingress_settings
from orchestra.features.ingress.model.annotations.reader import ObjectLookup
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.pb import meta, networking
from orchestra.pb import routes_v1_pb2 as routes

# The template of a URL. The groups are its host, and its path up to the first variable.
_URL: Final = re.compile(r"(?:[^/]*//([^/:?#]*)[^/?#]*)?(/[^$?#]*)?")


class IngressProtection(NamedTuple):
    trusted_namespaces: frozenset[str]
    # The host name and the path of each URL at which it uses its sign-in service. The host name "" stands for
    # that of the request.
    sign_in_urls: frozenset[tuple[str, str]]

    def of_host(self, name: str) -> Protection:
        """Returns what the route table needs to know for one of the Ingress's hosts."""
        paths = frozenset(path for host, path in self.sign_in_urls if host in ("", name))
        return Protection(self.trusted_namespaces, paths)

    def urls_outside(self, names: Collection[str]) -> frozenset[tuple[str, str]]:
        """Returns the sign-in URLs whose hosts are not among these."""
        return frozenset((host, path) for host, path in self.sign_in_urls if host and host not in names)


def protection_of(
    ingress: networking.Ingress, settings: IngressSettings, objects: ObjectLookup
) -> IngressProtection | None:
    """Returns the protection of an Ingress, or None if it has none."""
    if not settings.refusals and not _restricts_access(ingress, settings, objects):
        return None
    external = settings.rule.access.external
    trusted = set(settings.trusted_namespaces)
    service_namespace = external.destination.backend.namespace
    if service_namespace not in ("", ingress.metadata.namespace):
        # That namespace decides who has access anyway.
        trusted.add(service_namespace)
    return IngressProtection(frozenset(trusted), frozenset(_sign_in_urls(external)))


def _restricts_access(ingress: networking.Ingress, settings: IngressSettings, objects: ObjectLookup) -> bool:
    rule = settings.rule
    # A page of another namespace at the dashboard's host could read the tokens of the dashboard's users.
    if settings.is_dashboard or settings.is_passthrough or rule.access.HasField("external"):
        return True
    if not rule.HasField("access") and not rule.HasField("script") and not settings.host_scripts:
        return False
    # The address ranges, headers and paths that the global settings block for all Ingresses do not count.
    metadata = meta.ObjectMeta(namespace=ingress.metadata.namespace, name=ingress.metadata.name)
    common = parse_ingress_settings(networking.Ingress(metadata=metadata), objects)
    return rule.access != common.rule.access or _denials(settings) > _denials(common)


def _denials(settings: IngressSettings) -> int:
    """Counts the places at which an Ingress's snippets can refuse a request."""
    count = _denying_steps(settings.rule.script.steps)
    for host_script in settings.host_scripts:
        count += len(host_script.sources) + _denying_steps(host_script.script.steps)
        count += sum(len(each.sources) + _denying_steps(each.script.steps) for each in host_script.locations)
    return count


def _denying_steps(steps: Iterable[routes.Step]) -> int:
    count = 0
    for step in steps:
        # The status 0 closes the connection.
        if step.HasField("response") and not 200 <= step.response.status < 400:
            count += 1
        count += _denying_steps(step.branch.steps)
    return count


def _sign_in_urls(external: routes.ExternalAuth) -> Iterator[tuple[str, str]]:
    urls = [external.sign_in_url] if external.sign_in_url else []
    destination = external.destination
    if destination.front or destination.outside_host:
        hosts = [header.value for header in external.set_headers if header.name.lower() == "host"]
        urls.append(f"//{destination.outside_host or ''.join(hosts[-1:])}{external.path}")
    for url in urls:
        found = _URL.match(url)
        assert found is not None
        host = (found[1] or "").lower().removesuffix(".")
        yield "" if "$" in host else host, unquote(found[2] or "/")
