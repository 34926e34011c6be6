"""The ingress-nginx annotations and global settings for paths, rewrites, redirects and aliases."""

import re
from functools import partial
from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration, no_effect, supported
from orchestra.features.ingress.model.annotations.nginx.rewrites import (
    has_relative_redirects,
    location_template,
    nginx_rewrite,
)
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.trusted_namespaces import TRUSTED_NAMESPACES_ANNOTATION
from orchestra.features.ingress.model.annotations.values import choice_parser, split_list
from orchestra.features.ingress.model.route_templates import GROUP_VARIABLES, template_parts
from orchestra.objects import names
from orchestra.pb import routes_v1_pb2 as routes

_ALIASES_MAX: Final = 32
_TRUSTED_NAMESPACES_MAX: Final = 32
_CODES: Final = "301, 302, 303, 307 or 308."
_REDIRECT_URL: Final = supported(
    "The URL may have a query, variables, and the groups `$1` to `$9` of the path."
)
_PORTS_IN_REDIRECTS: Final = no_effect(
    "A redirect names the node's port whenever the client has used [such a port](proxy.md#ports)."
)
_SERVICE_UPSTREAM: Final = no_effect(
    "The proxy picks among the same endpoints as the cluster IP, and removes a pod before it gets SIGTERM."
)
ANNOTATIONS: Final[dict[str, Declaration]] = {
    "use-regex": supported(
        "PCRE's syntax, without recursion, conditions and verbs. It affects the host's other Ingresses only "
        "within the namespace. See [Rules](../how-to/ingress.md#rules)."
    ),
    "rewrite-target": supported(
        "A path or a URL, with a query, variables, and the groups `$1` to `$9`. A group keeps the client's "
        "percent-encoding."
    ),
    "x-forwarded-prefix": supported("For the class `nginx`, the header is sent only with `rewrite-target`."),
    "upstream-vhost": supported("It may have variables, such as `$service_name.$namespace.svc`."),
    "ssl-redirect": supported("ACME challenges and hosts below `.localhost` are not redirected."),
    "force-ssl-redirect": supported("ACME challenges are not redirected."),
    "preserve-trailing-slash": supported('The default is `"true"`.'),
    "use-port-in-redirects": _PORTS_IN_REDIRECTS,
    "relative-redirects": supported("It applies to targets without variables."),
    "permanent-redirect": _REDIRECT_URL,
    "permanent-redirect-code": supported(_CODES),
    "temporal-redirect": _REDIRECT_URL,
    "temporal-redirect-code": supported(_CODES),
    "app-root": supported(),
    "from-to-www-redirect": supported(),
    "server-alias": supported(
        f"Up to {_ALIASES_MAX} names or wildcards for one label, but no regular expressions. An alias serves "
        "the host's paths from all Ingresses of the namespace."
    ),
    "service-upstream": _SERVICE_UPSTREAM,
}
SETTINGS: Final[dict[str, Declaration]] = {
    "ssl-redirect": supported("The default for the annotation. It is on, except for the class `traefik`."),
    "force-ssl-redirect": supported("The default for the annotation."),
    "preserve-trailing-slash": supported("The default for the annotation."),
    "no-tls-redirect-locations": supported("ACME challenges are never redirected, whatever the list has."),
    "http-redirect-code": supported(_CODES),
    "relative-redirects": supported("The default for the annotation."),
    "use-port-in-redirects": _PORTS_IN_REDIRECTS,
    "service-upstream": _SERVICE_UPSTREAM,
    "trusted-namespaces": supported(
        f"Orchestra's own setting. It adds to `{TRUSTED_NAMESPACES_ANNOTATION}` of every Ingress. "
        "See [Protected paths](../how-to/ingress.md#protected-paths)."
    ),
    "strict-validate-path-type": no_effect("Any character of a path is safe, and is accepted with any type."),
}

# A URL with no variable but a final $request_uri. The groups are the scheme, the host, the port and that
# variable.
_PLAIN_URL: Final = re.compile(
    r"(https?)://([a-z0-9.-]+)(?::([0-9]{1,5}))?(?:(/?\$request_uri)|/[\w.~!&'()*+,;=:@%/-]*)?", re.ASCII
)
_HOST_AND_PORT: Final = re.compile(r"[A-Za-z0-9._-]+(:[0-9]{1,5})?")
_parse_status: Final = choice_parser("301", "302", "303", "307", "308")


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    settings.ingress_class = reader.ingress_class
    settings.use_regex = reader.boolean("use-regex")
    # Ignoring a rewrite or a redirect would serve other pages than the Ingress's author intended.
    settings.rewrite = reader.parse(
        "rewrite-target", lambda target: nginx_rewrite("", target, "break", reader), None, is_essential=True
    )
    if settings.rewrite is not None:
        settings.rewrite_target = reader.text("rewrite-target")
    settings.aliases = reader.parse("server-alias", _parse_aliases, (), length_max=_ALIASES_MAX * 256)
    _read_trusted_namespaces(reader, settings)
    _read_redirects(reader, settings)
    _read_https_redirect(reader, settings)
    _read_request_headers(reader, settings)


def _read_trusted_namespaces(reader: AnnotationReader, settings: IngressSettings) -> None:
    settings.trusted_namespaces = reader.global_settings.parse("trusted-namespaces", _parse_namespaces, ())
    annotation = reader.ingress.metadata.annotations.get(TRUSTED_NAMESPACES_ANNOTATION, "")
    try:
        settings.trusted_namespaces += _parse_namespaces(annotation)
    except ValueError as expectation:
        reader.warnings.append(
            f"Orchestra ignores the annotation {TRUSTED_NAMESPACES_ANNOTATION}, which has to be {expectation}"
        )


def _parse_namespaces(value: str) -> tuple[str, ...]:
    namespaces = tuple(split_list(value))
    if len(namespaces) > _TRUSTED_NAMESPACES_MAX or any(
        each != "*" and names.dns_label(each) for each in namespaces
    ):
        raise ValueError(f'"*", or at most {_TRUSTED_NAMESPACES_MAX} namespaces with commas between them')
    return namespaces


def _read_redirects(reader: AnnotationReader, settings: IngressSettings) -> None:
    # The temporary redirect wins if there are both.
    for name, default_status in (("permanent-redirect", "301"), ("temporal-redirect", "302")):
        redirect = reader.parse(name, partial(_parse_redirect, reader), None, is_essential=True)
        if redirect is not None:
            redirect.status = int(reader.parse(f"{name}-code", _parse_status, default_status))
            settings.redirect = redirect
    settings.has_relative_redirects = has_relative_redirects(reader)
    settings.app_root = reader.parse("app-root", partial(_parse_app_root, reader), None)
    settings.from_to_www = reader.boolean("from-to-www-redirect")
    settings.redirect_status = int(reader.global_settings.parse("http-redirect-code", _parse_status, "308"))


def _read_https_redirect(reader: AnnotationReader, settings: IngressSettings) -> None:
    def boolean(name: str, default: bool) -> bool:
        return reader.boolean(name, default=reader.global_settings.boolean(name, default))

    settings.ssl_redirect = boolean("ssl-redirect", default=reader.ingress_class != "traefik")
    forbids_http = reader.ingress.metadata.annotations.get("kubernetes.io/ingress.allow-http") == "false"
    settings.force_ssl_redirect = forbids_http or boolean("force-ssl-redirect", default=False)
    settings.keeps_final_slash = boolean("preserve-trailing-slash", default=True)
    settings.no_tls_redirect_paths = tuple(
        split_list(reader.global_settings.text("no-tls-redirect-locations"))
    )


def _read_request_headers(reader: AnnotationReader, settings: IngressSettings) -> None:
    filters = settings.rule.filters
    host = reader.parse("upstream-vhost", partial(_parse_upstream_host, reader), "")
    if (
        not host
        and reader.ingress_class == "nginx"
        and reader.global_settings.boolean("use-forwarded-headers")
    ):
        # As in ingress-nginx, the backend gets the host that a trusted proxy reports in X-Forwarded-Host.
        host = "${best_http_host}"
    if "$" in host:
        filters.request_headers.set.add(name="Host", value=host, is_template=True)
    elif host:
        filters.host = host
    prefix = reader.parse("x-forwarded-prefix", partial(_parse_forwarded_prefix, reader), "")
    if reader.ingress_class == "nginx" and settings.rewrite is None:
        # The path keeps its prefix, so an application that honors the header would repeat it in its links.
        return
    if any(part.variable in GROUP_VARIABLES for part in template_parts(prefix)):
        settings.forwarded_prefix = prefix
    elif "$" in prefix:
        filters.request_headers.set.add(name="X-Forwarded-Prefix", value=prefix, is_template=True)
    elif prefix:
        filters.request_headers.set.add(name="X-Forwarded-Prefix", value=prefix)


def _parse_redirect(reader: AnnotationReader, url: str) -> routes.Redirect:
    if not re.match(r"(https?|\$scheme)://[^/?#]|/(?!/)", url):
        raise ValueError("an http or https URL, or a path")
    location = location_template(url, reader)
    plain = _PLAIN_URL.fullmatch(url)
    if plain is None:
        return routes.Redirect(location=location)
    scheme, host, port, request_uri = plain.groups()
    if names.dns_subdomain(host) or int(port or 0) >= 1 << 16:
        raise ValueError("a URL with a valid host name and port")
    if request_uri:
        return routes.Redirect(scheme=scheme, host=host, port=int(port or 0))
    return routes.Redirect(location=location)


def _parse_app_root(reader: AnnotationReader, path: str) -> routes.Redirect | None:
    if not path.startswith("/") or path.startswith("//"):
        raise ValueError("a path")
    if path == "/":
        return None
    return routes.Redirect(status=302, location=location_template(path, reader))


def _parse_upstream_host(reader: AnnotationReader, value: str) -> str:
    template = reader.template(value)
    # Each variable is checked as a digit, which may stand in a name as well as in a port.
    if not _HOST_AND_PORT.fullmatch("".join(part.text or "0" for part in template_parts(template))):
        raise ValueError("a host name")
    return template


def _parse_forwarded_prefix(reader: AnnotationReader, value: str) -> str:
    if not re.fullmatch(r"[\w.~!&'()*+,;=:@%/${}-]+", value, re.ASCII):
        raise ValueError("a path")
    return reader.template(value, has_groups=True)


def _parse_aliases(value: str) -> tuple[str, ...]:
    aliases = tuple(dict.fromkeys(value.lower().replace(",", " ").split()))
    if len(aliases) > _ALIASES_MAX or any(names.dns_subdomain(each.removeprefix("*.")) for each in aliases):
        raise ValueError(f"a list of at most {_ALIASES_MAX} host names or wildcards such as *.example.org")
    return aliases
