"""Traefik's middlewares that restrict access."""

import base64
import copy
import hashlib
import re
from typing import Final

from orchestra.features.ingress.model.annotations.destinations import parse_destination
from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.htpasswd import Users, parse_htpasswd
from orchestra.features.ingress.model.annotations.nginx.proxy_ports import read_proxy_options
from orchestra.features.ingress.model.annotations.source_ranges import (
    RANGES_MAX,
    parse_ranges,
    restrict_sources,
)
from orchestra.features.ingress.model.annotations.traefik import tls_files
from orchestra.features.ingress.model.annotations.traefik.chain import Chain, respond, when
from orchestra.features.ingress.model.annotations.traefik.fields import Fields, Unusable
from orchestra.features.ingress.model.annotations.traefik.references import Referenced
from orchestra.features.ingress.model.annotations.values import TOKEN_PATTERN
from orchestra.features.ingress.model.route_templates import literal_template
from orchestra.objects.kinds import SECRET, SERVICE
from orchestra.pb import core, networking
from orchestra.pb import routes_v1_pb2 as routes

# The headers that tell an authentication service about the request, as templates.
_FORWARDED_HEADERS: Final = {
    "x-forwarded-method": "${request_method}",
    "x-forwarded-proto": "${scheme}",
    "x-forwarded-host": "${best_http_host}",
    "x-forwarded-port": "${server_port}",
    "x-forwarded-uri": "${request_uri}",
    "x-forwarded-for": "${remote_addr}",
}
# With these, a client could make some services believe that it requests another URL, or has a certificate.
_REMOVED_HEADERS: Final = (
    *(f"x-original-{name}" for name in ("url", "uri", "method")),
    *(f"x-forwarded-{name}" for name in ("prefix", "server", "tls-client-cert", "tls-client-cert-info")),
)
# One alternative of authResponseHeadersRegex. The groups are the text, and what follows it.
_HEADER_PATTERN: Final = re.compile(r"(?:\(\?i\))?\^([-\w]+)(\$|\.[*+]\$?|)", re.ASCII)
# The field of the middleware encodedCharacters that allows each percent-encoded byte.
_ENCODED_CHARACTERS: Final = {
    "allowEncodedSlash": "2F",
    "allowEncodedBackSlash": "5C",
    "allowEncodedNullCharacter": "00",
    "allowEncodedSemicolon": "3B",
    "allowEncodedPercent": "25",
    "allowEncodedQuestionMark": "3F",
    "allowEncodedHash": "23",
}


def allow_list(chain: Chain, fields: Fields, middleware: Referenced) -> None:
    """Applies the middleware ipAllowList or ipWhiteList. Raises: Unusable."""
    if not finds_same_client(chain, fields.nested("ipStrategy")):
        raise Unusable(
            "the proxy cannot follow its ipStrategy. Set use-forwarded-headers and proxy-real-ip-cidr in "
            f"the ConfigMap {'/'.join(CONFIG_MAP_KEY)}, and remove any ipStrategy other than depth: 1"
        )
    if fields.integer("rejectStatusCode") not in (0, 403):
        middleware.ignore(fields.path_of("rejectStatusCode"), "Other clients get the status 403")
    try:
        restrict_sources(chain.rule.access, parse_ranges(",".join(fields.texts("sourceRange", RANGES_MAX))))
    except ValueError as expectation:
        raise fields.invalid("sourceRange", str(expectation)) from None


def finds_same_client(chain: Chain, strategy: Fields) -> bool:
    """Whether the proxy's idea of the client's address satisfies an ipStrategy.

    Without trusted proxies it would take another proxy's address, which an allow list may well contain.
    """
    depth = strategy.integer("depth")
    if any([strategy.is_set("excludedIPs"), strategy.is_set("ipv6Subnet"), depth > 1]):
        return False
    options = routes.ProxyOptions()
    read_proxy_options(chain.reader.global_settings, options)
    return not depth or bool(options.client_address_header and options.trusted_proxies)


def basic_auth(chain: Chain, fields: Fields, middleware: Referenced) -> None:
    """Applies the middleware basicAuth. Raises: Unusable."""
    access = chain.rule.access
    if access.HasField("basic"):
        raise Unusable("the Ingress already asks for a password, and a request has only one")
    if chain.authentication_precedes:
        raise Unusable("it follows a forwardAuth, but the proxy checks the password first. Swap the two")
    name = fields.text("secret", is_required=True)
    users, problem = _users(middleware.neighbor(SECRET, name))
    if not users:
        raise Unusable(f'the Secret "{name}" has no user who could sign in. {problem}')
    if problem:
        chain.reader.warnings.append(f'The Secret "{name}" has users who cannot sign in. {problem}')
    basic = routes.BasicAuth(
        realm=fields.text("realm") or "traefik",
        users=users,
        keep_authorization=not fields.flag("removeHeader"),
    )
    if header := fields.text("headerField"):
        basic.user_header = fields.header_name("headerField", header)
        chain.changed_headers[header.lower()] = None
    if not basic.keep_authorization:
        chain.changed_headers["authorization"] = ""
    access.basic.CopyFrom(basic)


def _users(secret: core.Secret) -> Users:
    data = secret.data
    if secret.type == "kubernetes.io/basic-auth":
        if "username" not in data or "password" not in data:
            return Users([], "It needs the keys username and password")
        digest = hashlib.sha1(data["password"], usedforsecurity=False).digest()
        return parse_htpasswd(data["username"].strip() + b":{SHA}" + base64.b64encode(digest))
    if len(data) != 1:
        return Users([], "It needs exactly one key, with an htpasswd file")
    return parse_htpasswd(next(iter(data.values())))


def forward_auth(chain: Chain, fields: Fields, middleware: Referenced) -> None:
    """Applies the middleware forwardAuth. Raises: Unusable."""
    if chain.rule.access.HasField("external"):
        raise Unusable("the Ingress already has an authentication service, and the proxy asks only one")
    if chain.has_changed_path:
        raise Unusable(
            "it follows a middleware that changes the path, but the proxy tells the service the original "
            "path. Put the authentication first"
        )
    if fields.flag("forwardBody"):
        raise Unusable("the proxy cannot send a request's body to the service, as forwardBody asks")
    # The proxy never resolves a Location against the service's address, which clients can rarely reach.
    fields.accept("preserveLocationHeader", "headerField", "maxBodySize", "maxResponseBodySize")
    cookies = fields.texts("addAuthCookiesToResponse")
    if not all(re.fullmatch(TOKEN_PATTERN, each) and "*" not in each for each in cookies):
        raise fields.invalid("addAuthCookiesToResponse", "a list of the names of cookies")
    external = routes.ExternalAuth(
        method="${request_method}" if fields.flag("preserveRequestMethod") else "",
        request_headers=[
            fields.header_name("authRequestHeaders", it) for it in fields.texts("authRequestHeaders")
        ],
        response_headers=_response_headers(fields),
        sign_in_url=literal_template(fields.text("authSigninURL")),
        forwards_refusal=True,
        cookies=cookies,
        always_set_cookies=True,
    )
    headers = {"host": _set_destination(external, chain, fields, middleware)}
    headers |= dict.fromkeys(_REMOVED_HEADERS, "") | _FORWARDED_HEADERS
    # With trustForwardHeader, the service gets the forwarding headers of a trusted proxy or an earlier
    # middleware. It never gets a client's own.
    is_trusting = fields.flag("trustForwardHeader")
    if not is_trusting:
        # Some proxies pass a client's X-Forwarded-Host on, and the service chooses its policy by the host.
        headers["x-forwarded-host"] = "${http_host}"
    for name, value in chain.changed_headers.items():
        is_replaced = name == "host" or (name in _FORWARDED_HEADERS and not (is_trusting and value))
        if value is not None and name in (*headers, "authorization") and not is_replaced:
            headers[name] = literal_template(value)
    for name, value in headers.items():
        external.set_headers.add(name=name, value=value, is_template=True)
    chain.changed_headers.update(dict.fromkeys(map(str.lower, external.response_headers)))
    chain.rule.access.external.CopyFrom(external)


def _response_headers(fields: Fields) -> list[str]:
    names = [fields.header_name("authResponseHeaders", each) for each in fields.texts("authResponseHeaders")]
    if pattern := fields.text("authResponseHeadersRegex"):
        for alternative in pattern.split("|"):
            found = _HEADER_PATTERN.fullmatch(alternative)
            if found is None:
                raise fields.invalid(
                    "authResponseHeadersRegex", 'made of prefixes, as in "^X-Auth-|^Remote-"'
                )
            names.append(found[1] if found[2] == "$" else f"{found[1]}*")
    return names


def _set_destination(
    external: routes.ExternalAuth, chain: Chain, fields: Fields, middleware: Referenced
) -> str:
    """Sets the service's address, path and TLS settings. Returns the template for its Host header."""
    # A host name without a dot is a Service in the Middleware's namespace.
    reader = copy.copy(chain.reader)
    reader.namespace = middleware.namespace
    if not middleware.is_shared:
        # A request to one of the Ingress's own hosts stays in the proxy, so its author could intercept it.
        reader.ingress = networking.Ingress(metadata=chain.reader.ingress.metadata)
    try:
        # The address has no variables.
        url = parse_destination(reader, fields.text("address").replace("$", "%24"))
    except ValueError as expectation:
        raise fields.invalid("address", str(expectation)) from None
    external.destination.CopyFrom(url.destination)
    external.destination.is_approved |= _offers_own_service(middleware, url.destination.backend)
    external.path = url.path
    tls_fields = fields.nested("tls")
    tls_fields.accept("caOptional")
    tls = routes.BackendTls(server_name=url.host)
    authority = tls_fields.text("caSecret")
    if not tls_fields.flag("insecureSkipVerify"):
        tls.authorities = tls_files.authorities_in_secret(middleware, authority) if authority else b""
        tls.system_authorities = not authority
    if name := tls_fields.text("certSecret"):
        tls.client_certificate = tls_files.client_certificate(middleware, name)
    backend = url.destination.backend
    if backend.protocol == routes.Backend.HTTPS:
        external.destination.backend.tls.CopyFrom(tls)
    port = re.match(r"[^/]*//[^/?#]*?(:[0-9]+)?(?:[/?#]|$)", fields.text("address"))
    return url.host + (port[1] or "" if port else "")


def _offers_own_service(middleware: Referenced, backend: routes.Backend) -> bool:
    """Whether the Service belongs to the namespace that shares the Middleware, and selects its own pods.

    An Ingress may then ask it even if it is protected. Any other Service could lead to a third namespace.
    """
    if not middleware.is_shared or backend.namespace != middleware.namespace:
        return False
    spec = middleware.neighbor(SERVICE, backend.service).spec
    return spec.type != "ExternalName" and bool(spec.selector)


def encoded_characters(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware encodedCharacters. Raises: Unusable."""
    if denied := [code for name, code in _ENCODED_CHARACTERS.items() if not fields.flag(name)]:
        is_denied = routes.Condition(subject="${request_uri}", pattern=f"(?i)^[^?]*%(?:{'|'.join(denied)})")
        chain.add_steps(when(is_denied, respond(400)))
