"""Traefik's middleware headers: custom headers, security headers and CORS.

It becomes steps and header edits of the rule's script. The steps set variables that tell how far a request
has come, and each edit requires one of these. So a response of an earlier middleware stays unchanged.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from orchestra.features.ingress.model.annotations.traefik.chain import Chain, assign, equal, respond, when
from orchestra.features.ingress.model.annotations.traefik.fields import Fields, Unusable
from orchestra.features.ingress.model.annotations.traefik.patterns import checked_pattern
from orchestra.features.ingress.model.annotations.traefik.redirects import add_scheme_redirect
from orchestra.features.ingress.model.annotations.traefik.references import Referenced
from orchestra.features.ingress.model.path_patterns import escape_pattern
from orchestra.features.ingress.model.route_scripts import FORWARDING_HEADERS
from orchestra.features.ingress.model.route_templates import literal_template
from orchestra.pb import routes_v1_pb2 as routes

# The header for each field that has its value.
_TEXT_HEADERS: Final = {
    "customFrameOptionsValue": "X-Frame-Options",
    "customBrowserXSSValue": "X-XSS-Protection",
    "contentSecurityPolicy": "Content-Security-Policy",
    "contentSecurityPolicyReportOnly": "Content-Security-Policy-Report-Only",
    "referrerPolicy": "Referrer-Policy",
    "permissionsPolicy": "Permissions-Policy",
    "featurePolicy": "Feature-Policy",
}
# The header and its value for each Boolean field.
_FLAG_HEADERS: Final = {
    "frameDeny": ("X-Frame-Options", "DENY"),
    "contentTypeNosniff": ("X-Content-Type-Options", "nosniff"),
    "browserXssFilter": ("X-XSS-Protection", "1; mode=block"),
}
_CORS_FIELDS: Final = (
    "accessControlAllowCredentials",
    "accessControlAllowHeaders",
    "accessControlAllowMethods",
    "accessControlAllowOriginList",
    "accessControlAllowOriginListRegex",
    "accessControlExposeHeaders",
    "accessControlMaxAge",
    "addVaryHeader",
)
# These request headers only describe the request. Any other, such as X-Forwarded-User, may hold a credential.
_PUBLIC_HEADERS: Final = (
    *FORWARDING_HEADERS,
    *(f"x-forwarded-{name}" for name in ("method", "prefix", "protocol", "server", "ssl", "uri")),
)
_ORIGIN: Final = "${http_origin}"


def headers(chain: Chain, fields: Fields, middleware: Referenced) -> None:
    """Applies the middleware headers. Raises: Unusable."""
    # The proxy learns the client's scheme and host only from trusted proxies.
    fields.accept("sslProxyHeaders", "hostsProxyHeaders", *_CORS_FIELDS)
    for name in ("sslHost", "sslForceHost"):
        if fields.is_set(name):
            middleware.ignore(fields.path_of(name), "Traefik 3 ignores it too. Use redirectRegex")
    passed = chain.variable("passed")
    cors_edits = _cors(chain, fields, passed) if any(map(fields.is_set, _CORS_FIELDS)) else []
    _edit_request(chain, fields.headers("customRequestHeaders"), middleware)
    chain.add_steps(assign(passed))
    custom_headers = fields.headers("customResponseHeaders")
    if any(value and name.lower() == "set-cookie" for name, value in custom_headers.items()):
        middleware.require_sharing("its cookie may hold a credential")
    admitted = passed
    if custom_headers and chain.rule.HasField("access") and chain.check_follows:
        # A header may be a secret, such as a cookie. A client that fails an earlier check must not get it.
        admitted = chain.variable("admitted")
        chain.script.late_steps.append(assign(admitted))
    edits = [
        *_security_edits(chain, fields, passed),
        *_edits(custom_headers, admitted),
        *cors_edits,
    ]
    chain.add_response_edits(edits)


def _edits(values: Mapping[str, str], required_variable: str) -> Iterator[routes.HeaderEdit]:
    """Yields the edits that set headers, or remove those with an empty value."""
    for name, value in values.items():
        yield routes.HeaderEdit(name=name, value=literal_template(value), required_variable=required_variable)


def _edit_request(chain: Chain, values: Mapping[str, str], middleware: Referenced) -> None:
    if any(value and name.lower() not in _PUBLIC_HEADERS for name, value in values.items()):
        middleware.require_sharing("its request headers may hold credentials")
    if chain.authentication_precedes and chain.authentication_follows and values:
        raise Unusable("it changes request headers between two authentications. Put it before or after both")
    for edit in _edits(values, ""):
        # The proxy's own checks read the forwarding headers. `access.py` tells a service their new values.
        is_early = chain.authentication_follows and edit.name.lower() not in FORWARDING_HEADERS
        (chain.script.input_headers if is_early else chain.script.request_headers).append(edit)
    chain.changed_headers.update((name.lower(), value) for name, value in values.items())


def _security_edits(chain: Chain, fields: Fields, passed: str) -> list[routes.HeaderEdit]:
    """Adds the steps for the security options, and returns their edits."""
    is_development = fields.flag("isDevelopment")
    hosts = fields.texts("allowedHosts")
    if hosts and not is_development:
        is_forwarded = "x-forwarded-host" in map(str.lower, fields.texts("hostsProxyHeaders"))
        is_other_host = routes.Condition(
            subject="${best_http_host}" if is_forwarded else "${http_host}",
            pattern=f"(?i)^(?:{'|'.join(map(escape_pattern, hosts))})$",
            negated=True,
        )
        chain.add_steps(when(is_other_host, respond(500, "Bad Host\n")))
    # Traefik 2 has these two fields.
    is_temporary = fields.flag("sslTemporaryRedirect")
    if fields.flag("sslRedirect") and not is_development:
        add_scheme_redirect(chain, "https", "", is_permanent=not is_temporary)

    always = dict(header for name, header in _FLAG_HEADERS.items() if fields.flag(name))
    always |= {header: fields.text(name) for name, header in _TEXT_HEADERS.items() if fields.text(name)}
    over_https = {"Public-Key-Pins": fields.text("publicKey")} if fields.text("publicKey") else {}
    seconds = fields.integer("stsSeconds", highest=2**63)
    hsts = f"max-age={seconds}"
    if fields.flag("stsIncludeSubdomains"):
        hsts += "; includeSubDomains"
    if fields.flag("stsPreload"):
        hsts += "; preload"
    is_forced = fields.flag("forceSTSHeader")
    if seconds and not is_development:
        (always if is_forced else over_https)["Strict-Transport-Security"] = hsts
    edits = list(_edits(always, passed))
    if over_https and not is_development:
        is_secure = chain.variable("secure")
        chain.add_steps(when(equal("${scheme}", "https"), assign(is_secure)))
        edits += _edits(over_https, is_secure)
    return edits


def _cors(chain: Chain, fields: Fields, passed: str) -> list[routes.HeaderEdit]:
    """Adds the steps that check the origin and answer preflight requests, and returns the edits for CORS."""
    origin = chain.variable("origin")
    origins = fields.texts("accessControlAllowOriginList")
    name = "accessControlAllowOriginListRegex"
    conditions = [equal(_ORIGIN, literal_template(each)) for each in origins]
    conditions += (
        routes.Condition(subject=_ORIGIN, pattern=checked_pattern(fields, name, each))
        for each in fields.texts(name)
    )
    if "*" in origins:
        chain.add_steps(assign(origin, "*"))
    else:
        chain.add_steps(*(when(condition, assign(origin, _ORIGIN)) for condition in conditions))
    preflight = chain.variable("preflight")
    answer = when(
        equal("${http_access_control_request_method}", "", negated=True), assign(preflight), respond(200)
    )
    chain.add_steps(
        when(equal("${request_method}", "OPTIONS"), when(equal(_ORIGIN, "", negated=True), answer))
    )

    credentials = "true" if fields.flag("accessControlAllowCredentials") else ""
    for_preflight = {
        "Access-Control-Allow-Credentials": credentials,
        "Access-Control-Allow-Headers": ",".join(fields.texts("accessControlAllowHeaders")),
        "Access-Control-Allow-Methods": ",".join(fields.texts("accessControlAllowMethods")),
        "Access-Control-Max-Age": str(fields.integer("accessControlMaxAge", lowest=-1)),
    }
    for_others = {
        "Access-Control-Allow-Credentials": credentials,
        "Access-Control-Expose-Headers": ",".join(fields.texts("accessControlExposeHeaders")),
    }
    edits = [
        routes.HeaderEdit(
            name="Access-Control-Allow-Origin", value=f"${{{origin}}}", required_variable=origin
        )
    ]
    for values, variable in ((for_preflight, preflight), (for_others, passed)):
        edits += _edits({name: value for name, value in values.items() if value}, variable)
    if fields.flag("addVaryHeader"):
        edits.append(
            routes.HeaderEdit(
                operation=routes.HeaderEdit.ADD, name="Vary", value="Origin", required_variable=passed
            )
        )
    return edits
