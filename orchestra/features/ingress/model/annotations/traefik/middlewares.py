"""Applies the Middleware objects that an Ingress names, and declares which of their types are supported.

`chain.py` explains how their order is kept.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple
from urllib.parse import quote

from orchestra.features.ingress.model.annotations.declarations import (
    Declaration,
    Support,
    ignored,
    no_effect,
    refused,
    supported,
)
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.traefik import access, headers, redirects, traffic
from orchestra.features.ingress.model.annotations.traefik.chain import Chain
from orchestra.features.ingress.model.annotations.traefik.fields import Annotations, Fields, Unusable
from orchestra.features.ingress.model.annotations.traefik.names import MIDDLEWARE
from orchestra.features.ingress.model.annotations.traefik.patterns import (
    checked_pattern,
    replacement_template,
)
from orchestra.features.ingress.model.annotations.traefik.references import (
    Referenced,
    Unresolved,
    find,
    resolve,
)
from orchestra.features.ingress.model.annotations.values import split_list
from orchestra.features.ingress.model.path_patterns import escape_pattern
from orchestra.features.ingress.model.route_templates import literal_template

_PER_NODE: Final = "Each node counts on its own."
_ALLOW_LIST: Final = supported(
    "It checks the [client's address](../how-to/behind-a-proxy.md), and `ipStrategy` may only "
    "have `depth: 1`. The status is always 403."
)
# By the field of a Middleware's spec.
MIDDLEWARES: Final[dict[str, Declaration]] = {
    "chain": supported("An Ingress may use 32 Middlewares in all."),
    "redirectScheme": supported("Without `port`, a request with the right scheme is not redirected."),
    "redirectRegex": supported("Only the first match is replaced. The pattern may have seven groups."),
    "stripPrefix": supported(
        "`X-Forwarded-Prefix` is percent-encoded, and names only the last stripped prefix."
    ),
    "stripPrefixRegex": supported(),
    "addPrefix": supported(),
    "replacePath": supported(),
    "replacePathRegex": supported(
        "The pattern has to begin with `^` or end with `$` or `.*`. It is matched against the decoded path."
    ),
    "headers": supported("`sslProxyHeaders` has no effect. Traefik 2's `sslRedirect` works too."),
    "encodedCharacters": supported(),
    "ipAllowList": _ALLOW_LIST,
    "ipWhiteList": _ALLOW_LIST,
    "basicAuth": supported("See the [formats of hashes](../how-to/ingress-access.md#passwords)."),
    "forwardAuth": supported(
        "One for each Ingress, without `forwardBody`. `authResponseHeadersRegex` may only have prefixes, "
        "such as `^X-Auth-`. A relative `Location` reaches the client unchanged."
    ),
    "rateLimit": supported(f"{_PER_NODE} A request above the rate is refused at once, and never delayed."),
    "inFlightReq": supported(_PER_NODE),
    "compress": supported(
        "Only with gzip. Without `includedContentTypes`, it compresses the common text types."
    ),
    "buffering": supported("Only for requests. `maxResponseBodyBytes` and `retryExpression` are ignored."),
    "retry": supported("There is no back-off. `status` works for 401, 403, 404, 408, 425 and 500 to 504."),
    "errors": supported(
        "One for each Ingress. A page may have up to 28 KB. The proxy's own 502, 503 and 504 keep their text."
    ),
    "contentType": no_effect("The proxy never guesses the type of a response."),
    "circuitBreaker": ignored("Readiness probes take failing pods out of service."),
    "grpcWeb": ignored("The proxy does not translate gRPC-Web. Let the application or a sidecar do that."),
    "digestAuth": refused("Use `basicAuth` over HTTPS."),
    "passTLSClientCert": refused(
        "With a TLSOption's `clientAuth`, the backend gets the client's subject in `ssl-client-subject-dn`."
    ),
    "plugin": refused("Plugins run only inside Traefik. Use `forwardAuth`, or install Traefik."),
}
# The proxy has 32 rewrites for a rule, and a middleware takes up to two.
_REWRITES_MAX: Final = 30
_PATH_CHARACTERS: Final = "/:@!$&'()*+,;="
# Recognizes the patterns that match at most once: they begin at the path's start, or reach its end.
_MATCHES_ONCE: Final = re.compile(r"(\(\?[a-zA-Z]+\))?(\((\?:)?)*\^.*|.*(?<!\\)(\$|\.[*+])(\)[?*]?)*")


def _strip_prefix(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware stripPrefix. Raises: Unusable."""
    # A request's path is never empty, so the proxy always sends a slash.
    fields.accept("forceSlash")
    _strip(chain, [escape_pattern(each) for each in fields.texts("prefixes")])


def _strip_prefix_regex(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware stripPrefixRegex. Raises: Unusable."""
    # Only a pattern's first match counts, and only if it is not empty.
    _strip(
        chain, [f"(?>{checked_pattern(fields, 'regex', each)})(?<=(?s:.))" for each in fields.texts("regex")]
    )


def _add_prefix(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware addPrefix. Raises: Unusable."""
    prefix = quote(fields.text("prefix", is_required=True), safe=_PATH_CHARACTERS)
    _add_rewrite(chain, "^", literal_template(prefix))


def _replace_path(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware replacePath. Raises: Unusable."""
    _add_rewrite(chain, "^((?s:.*))", _encoded_template(fields.text("path")), header="X-Replaced-Path")


def _replace_path_regex(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware replacePathRegex. Raises: Unusable.

    Like the other changes of a path, it keeps the unmatched text, and so the client's percent-encoding.
    """
    text = fields.text("regex", is_required=True)
    pattern = checked_pattern(fields, "regex", text)
    if not _MATCHES_ONCE.fullmatch(text):
        raise fields.invalid(
            "regex",
            "a pattern that begins with ^, or ends with $ or .*, since the proxy replaces only one match",
        )
    if "%" in text:
        raise fields.invalid("regex", "a pattern without %, since the proxy matches the decoded path")

    def group(number: int) -> str:
        if not 1 <= number <= 9:
            raise fields.invalid("replacement", "a text with no other groups than $1 to $9")
        return f"${{{number}}}"

    replacement = replacement_template(pattern, fields.text("replacement"), _encoded_template, group)
    # This rewrite matches an empty text, and only sets the header.
    _add_rewrite(chain, f"^(?=((?s:.*)))(?=(?s:.*?){pattern})", "", header="X-Replaced-Path")
    _add_rewrite(chain, pattern, replacement)


def _strip(chain: Chain, alternatives: list[str]) -> None:
    if alternatives:
        _add_rewrite(chain, f"^({'|'.join(alternatives)})", "", header="X-Forwarded-Prefix")


def _encoded_template(text: str) -> str:
    """Returns the template for a part of a path that may already have percent-encoding."""
    return literal_template(quote(text, safe=f"%{_PATH_CHARACTERS}"))


def _add_rewrite(chain: Chain, pattern: str, replacement: str, header: str = "") -> None:
    """Replaces the match of a pattern. The request header `header` gets the pattern's first group."""
    if chain.settings.rewrite is not None:
        raise Unusable("the annotation rewrite-target changes the path too. Remove one of them")
    if len(chain.rule.rewrites) >= _REWRITES_MAX:
        raise Unusable("too many middlewares change the path")
    rewrite = chain.rule.rewrites.add(pattern=pattern, replacement=replacement, keeps_unmatched=True)
    if header:
        rewrite.request_headers.add(name=header, value="${1}")
        chain.changed_headers[header.lower()] = None
    chain.has_changed_path = True


_APPLIERS: Final[dict[str, Callable[[Chain, Fields, Referenced], None]]] = {
    "redirectScheme": redirects.redirect_scheme,
    "redirectRegex": redirects.redirect_regex,
    "stripPrefix": _strip_prefix,
    "stripPrefixRegex": _strip_prefix_regex,
    "addPrefix": _add_prefix,
    "replacePath": _replace_path,
    "replacePathRegex": _replace_path_regex,
    "headers": headers.headers,
    "encodedCharacters": access.encoded_characters,
    "ipAllowList": access.allow_list,
    "ipWhiteList": access.allow_list,
    "basicAuth": access.basic_auth,
    "forwardAuth": access.forward_auth,
    "rateLimit": traffic.rate_limit,
    "inFlightReq": traffic.in_flight_requests,
    "compress": traffic.compress,
    "buffering": traffic.buffering,
    "retry": traffic.retry,
    "errors": traffic.errors,
}
_AUTHENTICATIONS: Final = frozenset(("basicAuth", "forwardAuth"))
_CHECKS: Final = _AUTHENTICATIONS | {"ipAllowList", "ipWhiteList"}
# Chains count too, which also ends a chain that contains itself.
_MIDDLEWARES_MAX: Final = 32


class _Middleware(NamedTuple):
    """A Middleware that is not a chain."""

    referenced: Referenced
    # The only field of its spec, and that field's content.
    type: str
    fields: Fields


def named_middlewares(reader: AnnotationReader, annotations: Annotations, name: str) -> list[Referenced]:
    """Returns the Middlewares that an annotation lists. The first missing one refuses the Ingress."""
    references = split_list(annotations.text(name))
    if len(references) > _MIDDLEWARES_MAX:
        annotations.refuse(name, f"names more than {_MIDDLEWARES_MAX} Middlewares")
        return []
    found = []
    for reference in references:
        try:
            found.append(resolve(reader, MIDDLEWARE, reference))
        except Unresolved as why:
            # The others often have the same problem.
            annotations.refuse(name, str(why))
            return []
    return [each for each in found if each is not None]


def apply_middlewares(
    reader: AnnotationReader, settings: IngressSettings, named: Sequence[Referenced]
) -> None:
    """Applies Middlewares in their order."""
    middlewares = _flattened(named)
    types = [each.type for each in middlewares]
    if settings.rule.access.satisfy_any and not _CHECKS.isdisjoint(types):
        reader.refusals.append(
            "The annotation satisfy: any would let clients bypass the Middlewares. Remove it"
        )
    chain = Chain(reader, settings)
    for position, (middleware, middleware_type, fields) in enumerate(middlewares):
        chain.position = position
        chain.check_precedes = not _CHECKS.isdisjoint(types[:position])
        chain.check_follows = not _CHECKS.isdisjoint(types[position + 1 :])
        chain.authentication_precedes = not _AUTHENTICATIONS.isdisjoint(types[:position])
        chain.authentication_follows = not _AUTHENTICATIONS.isdisjoint(types[position + 1 :])
        declaration = MIDDLEWARES[middleware_type]
        try:
            if declaration.support is Support.SUPPORTED:
                _APPLIERS[middleware_type](chain, fields, middleware)
                fields.check_all_known()
            elif declaration.support is Support.REFUSED:
                raise Unusable(f"Orchestra does not support {middleware_type}. {declaration.plain_note}")
            elif declaration.support is Support.IGNORED:
                middleware.ignore(middleware_type, declaration.plain_note)
        except Unusable as why:
            middleware.refuse(why)
    chain.finish()


def _flattened(named: Sequence[Referenced]) -> list[_Middleware]:
    """Replaces each chain by its members. An invalid Middleware is left out, and refuses the Ingress."""
    result = []
    # The next Middleware is the last.
    pending = list(reversed(named))
    for count in range(_MIDDLEWARES_MAX + 1):
        if not pending:
            break
        middleware = pending.pop()
        try:
            if count == _MIDDLEWARES_MAX:
                raise Unusable(f"the Ingress has more than {count} Middlewares, or a chain contains itself")
            spec = middleware.spec()
            if len(spec.names()) != 1:
                raise Unusable(
                    "its spec has to have exactly one type of middleware. Combine several with a chain"
                )
            (middleware_type,) = spec.names()
            if middleware_type not in MIDDLEWARES:
                raise Unusable(f"Orchestra does not know the type {middleware_type[:64]}")
            if middleware_type == "chain":
                pending += reversed(list(_members(middleware, spec.nested("chain"))))
            else:
                result.append(_Middleware(middleware, middleware_type, spec.nested(middleware_type)))
        except Unusable as why:
            middleware.refuse(why)
    return result


def _members(chain: Referenced, fields: Fields) -> Iterator[Referenced]:
    """Yields the Middlewares of a chain. Raises: Unusable."""
    for item in fields.nested_list("middlewares"):
        name = item.text("name", is_required=True)
        namespace = item.text("namespace") or chain.namespace
        try:
            if "@" in name:
                member = resolve(chain.reader, MIDDLEWARE, name)
            else:
                member = find(chain.reader, MIDDLEWARE, namespace, name)
        except Unresolved as why:
            raise Unusable(f"it {why}") from None
        if member is None:
            raise Unusable(f'its member "{namespace[:63]}/{name[:253]}" does not exist')
        # Sharing a chain also shares the members of its own namespace.
        is_shared_by_chain = chain.is_shared and member.namespace == chain.namespace
        yield member._replace(is_shared=member.is_shared or is_shared_by_chain)
    fields.check_all_known()
