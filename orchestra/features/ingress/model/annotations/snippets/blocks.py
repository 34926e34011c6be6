"""Translates whole snippets, with nginx's rules for which directive may stand in which block.

ingress-nginx puts a server-snippet into nginx's `server` block for the host, and a configuration-snippet into
the `location` block of each of the Ingress's paths. A `location` in a server-snippet is a sibling of those.
It therefore has neither their backend nor their authentication, and it responds with 404 unless it has a
`return`.
"""

import ipaddress
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Final, NamedTuple

from orchestra.features.ingress.model.annotations.snippets import header_edits, steps
from orchestra.features.ingress.model.annotations.snippets.compression import GZIP_DIRECTIVES, check_gzip
from orchestra.features.ingress.model.annotations.snippets.directives import (
    AS_ANNOTATION,
    has_no_effect,
    why_unsupported,
)
from orchestra.features.ingress.model.annotations.snippets.scope import VARIABLE, Scope
from orchestra.features.ingress.model.annotations.snippets.syntax import Directive, parse_snippet
from orchestra.features.ingress.model.route_scripts import FORWARDING_HEADERS, HEADER_VALUE, all_steps
from orchestra.pb import routes_v1_pb2 as routes

_Location = routes.HostScript.Location
_LOCATION_TYPES: Final = {
    "": _Location.PREFIX,
    "^~": _Location.PREFERRED_PREFIX,
    "=": _Location.EXACT,
    "~": _Location.PATTERN,
    "~*": _Location.PATTERN,
}
# nginx takes the type of a `return`'s text from the path's extension, and otherwise from `default_type`.
_DEFAULT_TYPE: Final = "text/html"
_TYPES_BY_EXTENSION: Final = {
    "css": "text/css",
    "html": "text/html",
    "js": "application/javascript",
    "json": "application/json",
    "txt": "text/plain",
    "xml": "text/xml",
}
_NOT_IN_IF: Final = frozenset(
    (
        "allow",
        "deny",
        "default_type",
        "proxy_set_header",
        "grpc_set_header",
        "proxy_hide_header",
        "grpc_hide_header",
        *AS_ANNOTATION,
    )
)
_MORE_HEADERS: Final = re.compile("more_(set|clear)_(input_)?headers")
# The proxy's buffer has room for 6,144 bytes of added headers. The rest is left for annotations.
_HEADER_BYTES_MAX: Final = 5000


class _Context(Enum):
    """The kind of nginx's block in which a directive stands."""

    SERVER = "server"
    # The location of one of the Ingress's paths.
    PATH = "path"
    # A `location` that a server-snippet defines.
    LOCATION = "location"


@dataclass(slots=True)
class _Block:
    """The translation of one block, so far."""

    context: _Context
    content_type: str = _DEFAULT_TYPE
    script: routes.Script = field(default_factory=routes.Script)
    sources: list[routes.SourceRule] = field(default_factory=list)
    locations: list[routes.HostScript.Location] = field(default_factory=list)
    # The number of `if` blocks in it. Each has its number as the `variant` of its header edits.
    variants: int = 0


class ImpliedAnnotation(NamedTuple):
    """A directive that has the same meaning as an annotation, and that annotation's value."""

    directive: Directive
    value: str


class SnippetTranslator:
    """Translates the snippets of one Ingress. Its methods raise `SnippetError`.

    `external_auth` is the Ingress's authentication service, if it has one. Some directives change this
    message.
    """

    def __init__(self, scope: Scope, external_auth: routes.ExternalAuth | None) -> None:
        self._scope = scope
        self._external_auth = external_auth
        # For each variable of `auth_request_set`, the header of the authentication service that it has.
        self._auth_headers = {"auth_cookie": "set-cookie"}
        self._path = _Block(_Context.PATH)
        self._header_bytes = 0
        # In lower case, the response headers that the client gets although they are hidden by default.
        self.passed_headers: set[str] = set()
        # By the annotation's name. The caller applies and then clears them after each snippet.
        self.implied_annotations: dict[str, ImpliedAnnotation] = {}
        # The directives for compression that apply to the Ingress's paths, by name.
        self.gzip: dict[str, Directive] = {}

    @property
    def path_script(self) -> routes.Script:
        """The script for each of the Ingress's paths."""
        return self._path.script

    @property
    def path_sources(self) -> Sequence[routes.SourceRule]:
        """The `allow` and `deny` directives for each of the Ingress's paths."""
        return self._path.sources

    def translate_server_snippet(self, text: str) -> routes.HostScript:
        """Returns the script for each of the Ingress's hosts, without its `source`."""
        block = _Block(_Context.SERVER)
        self._translate_block(self._parse(text), block)
        script = block.script if block.script.ByteSize() else None
        return routes.HostScript(script=script, sources=block.sources, locations=block.locations)

    def add_configuration_snippet(self, text: str) -> None:
        """Appends a snippet to `path_script` and `path_sources`."""
        directives = self._parse(text)
        for directive in directives:
            if directive.name == "auth_request_set":
                self._declare_auth_variable(directive)
        self._translate_block([each for each in directives if each.name != "auth_request_set"], self._path)

    def add_auth_snippet(self, text: str) -> None:
        """Applies a snippet for the requests to the authentication service. Without one, it has no effect."""
        if self._external_auth is None:
            return
        for directive in parse_snippet(text):
            if directive.name == "proxy_set_header" and directive.block is None:
                self._set_auth_request_header(directive, self._external_auth)
            elif directive.block is not None or not (
                has_no_effect(directive) or directive.name in AS_ANNOTATION
            ):
                raise directive.error(
                    "Only `proxy_set_header` is translated for an authentication service. To exempt a path "
                    "from authentication, give it an Ingress of its own"
                )

    def _set_auth_request_header(self, directive: Directive, external_auth: routes.ExternalAuth) -> None:
        directive.expect_arguments(2, 2, "NAME VALUE")
        name, value = directive.arguments
        # The proxy's request has no body.
        if header_edits.is_managed(name) or (name.lower(), value) == ("content-length", ""):
            return
        try:
            if not value.isprintable():
                raise ValueError("free of control characters")
            template = self._scope.standard_template(value.replace("$proxy_add_x_", "$http_x_"))
        except ValueError as expectation:
            raise directive.error(f"The value has to be {expectation}") from None
        self._count_header(directive, name, template)
        external_auth.set_headers.add(
            name=header_edits.checked_name(directive, name), value=template, is_template=True
        )

    def _parse(self, text: str) -> list[Directive]:
        directives = parse_snippet(text)
        self._scope.declare(directives)
        self._scope.has_pattern = False
        return directives

    def _translate_block(self, directives: Sequence[Directive], block: _Block) -> None:
        # Unlike a step, this setting applies to the whole block, wherever it stands.
        for directive in directives:
            if directive.name == "default_type":
                directive.expect_arguments(1, 1, "TYPE")
                if not re.fullmatch(r"[!-~][ -~]{0,200}", directive.arguments[0]):
                    raise directive.error("The value has to be a media type, such as text/plain")
                block.content_type = directive.arguments[0]
        for directive in directives:
            if directive.name == "if" and directive.block is not None:
                self._add_if(directive, block)
            elif directive.name == "location" and directive.block is not None:
                self._add_location(directive, block)
            elif directive.block is not None:
                raise directive.error(why_unsupported(directive))
            elif (step := self._step(directive, block)) is not None:
                block.script.steps.append(step)
            elif directive.name in ("allow", "deny"):
                _add_source(directive, block.sources)
            elif directive.name in AS_ANNOTATION:
                self._imply_annotation(directive, block)
            elif directive.name in GZIP_DIRECTIVES:
                self._add_gzip(directive, block)
            elif directive.name != "default_type":
                self._add_header_edits(directive, block, variant=0)

    def _step(self, directive: Directive, block: _Block) -> routes.Step | None:
        """Returns the step for a directive, or None if it is not one that runs in order."""
        if directive.name == "set":
            step = steps.translate_set(directive, self._scope)
        elif directive.name == "return":
            step = steps.translate_return(directive, self._scope, block.content_type)
        elif directive.name == "rewrite":
            is_in_location = block.context is not _Context.SERVER
            step = steps.translate_rewrite(directive, self._scope, is_in_location=is_in_location)
        elif directive.name == "break":
            step = routes.Step(stop=True)
        else:
            return None
        self._scope.count_step(directive)
        return step

    def _add_if(self, directive: Directive, block: _Block) -> None:
        self._scope.count_step(directive)
        branch = steps.translate_condition(directive, self._scope)
        if block.context is not _Context.SERVER:
            # In nginx, only the last `if` whose condition holds has an effect on headers.
            block.variants += 1
            branch.steps.add(variant=block.variants)
        for inner in directive.block or ():
            if inner.block is not None or inner.name in _NOT_IN_IF:
                raise inner.error("nginx does not allow this directive in an `if`. Move it out of the block")
            if (step := self._step(inner, block)) is not None:
                branch.steps.append(step)
            elif block.context is not _Context.SERVER:
                self._add_header_edits(inner, block, block.variants)
            elif not has_no_effect(inner):
                raise inner.error(
                    "Outside a location, an `if` may contain only set, rewrite, return and break. Move the "
                    "block into a configuration-snippet"
                )
        block.script.steps.add(branch=branch)

    def _add_location(self, directive: Directive, server: _Block) -> None:
        if server.context is not _Context.SERVER:
            raise directive.error(
                "A nested location is not supported. Move it to the top level of a server-snippet"
            )
        self._scope.count_step(directive)
        modifier, path = _location_arguments(directive)
        location = _Location(type=_LOCATION_TYPES[modifier], path=path)
        block = _Block(_Context.LOCATION, server.content_type)
        had_pattern = self._scope.has_pattern
        if location.type == _Location.PATTERN:
            location.path = self._scope.pattern(directive, path, ignores_case=modifier == "~*")
            groups = self._scope.match(directive, "${uri}", location.path)
            if groups.condition.groups:
                block.script.steps.add(branch=groups)
        elif not path.startswith("/") or not path.isprintable() or len(path) > 1000:
            raise directive.error(
                "The path has to begin with a slash, and may have 1,000 printable characters"
            )
        self._translate_block(directive.block or (), block)
        self._scope.has_pattern = had_pattern
        if location.type == _Location.EXACT:
            _set_type_by_extension(block.script, path)
        location.script.CopyFrom(block.script)
        location.sources.extend(block.sources)
        server.locations.append(location)

    def _imply_annotation(self, directive: Directive, block: _Block) -> None:
        if not directive.arguments:
            raise directive.error("It needs a value")
        value = " ".join(f'"{each}"' if " " in each else each for each in directive.arguments)
        if directive.name.endswith("_timeout"):
            value = str(header_edits.parse_seconds(directive, " ".join(directive.arguments)))
        elif directive.name == "large_client_header_buffers":
            value = directive.arguments[-1]
        # A location of the snippet forwards no request, so limits have no effect there.
        if block.context is not _Context.LOCATION:
            self.implied_annotations[AS_ANNOTATION[directive.name]] = ImpliedAnnotation(directive, value)

    def _add_gzip(self, directive: Directive, block: _Block) -> None:
        check_gzip(directive)
        if block.context is _Context.PATH:
            self.gzip[directive.name] = directive
        elif block.context is _Context.SERVER:
            # The Ingress's own server-snippet is translated before the global ones, and takes precedence.
            self.gzip.setdefault(directive.name, directive)

    def _add_header_edits(self, directive: Directive, block: _Block, variant: int) -> None:
        """Translates a directive that changes headers, skips one without effect, and refuses all others."""
        script = block.script
        name = directive.name
        target = script.response_headers
        if name in ("proxy_set_header", "grpc_set_header"):
            # The location of each path has such directives too, so nginx inherits none from the server.
            if block.context is not _Context.PATH:
                return
            target = script.request_headers
            edits = self._request_header_edits(directive)
        elif name == "add_header":
            # The proxy passes the authentication service's cookies on by itself.
            variable = VARIABLE.fullmatch("".join(directive.arguments[1:2]))
            if variable and self._auth_headers.get(variable[1] or variable[2]) == "set-cookie":
                return
            edits = header_edits.translate_add_header(directive, self._scope)
        elif name in ("proxy_hide_header", "grpc_hide_header"):
            edits = header_edits.translate_hide_header(directive)
        elif name in ("proxy_pass_header", "grpc_pass_header"):
            directive.expect_arguments(1, 1, "NAME")
            self.passed_headers.add(directive.arguments[0].lower())
            return
        elif name == "expires":
            edits = header_edits.translate_expires(directive)
        elif _MORE_HEADERS.fullmatch(name):
            edits = header_edits.translate_more_headers(directive, self._scope)
        elif has_no_effect(directive):
            return
        else:
            raise directive.error(why_unsupported(directive))
        for edit in edits:
            if "_input_" in name:
                # An edit of a header that the proxy's own checks read has to wait until access is checked.
                is_delayed = edit.name.lower() in FORWARDING_HEADERS
                target = script.request_headers if is_delayed else script.input_headers
            edit.variant = variant
            self._count_header(directive, edit.name, edit.value)
            target.append(edit)

    def _count_header(self, directive: Directive, name: str, value: str) -> None:
        self._scope.count_step(directive)
        if value:
            self._header_bytes += len(f"{name}: {value}\r\n".encode(errors="replace"))
        if self._header_bytes > _HEADER_BYTES_MAX:
            raise directive.error(f"The snippets of an Ingress may add {_HEADER_BYTES_MAX} bytes of headers")

    def _declare_auth_variable(self, directive: Directive) -> None:
        found = re.fullmatch(r"\$(\w+) \$upstream_http_(\w{1,100})", " ".join(directive.arguments), re.ASCII)
        if found is None:
            raise directive.error(
                "Only the form `auth_request_set $name $upstream_http_HEADER` is supported. The annotation "
                "auth-response-headers also copies headers"
            )
        self._auth_headers[found[1]] = found[2].lower().replace("_", "-")

    def _request_header_edits(self, directive: Directive) -> list[routes.HeaderEdit]:
        """Translates `proxy_set_header`, whose value may have one variable of `auth_request_set`."""
        directive.expect_arguments(2, 2, "NAME VALUE")
        name, value = directive.arguments
        found = next((it for it in VARIABLE.finditer(value) if (it[1] or it[2]) in self._auth_headers), None)
        if found is None or header_edits.is_managed(name):
            return header_edits.translate_set_header(directive, self._scope)
        header_edits.checked_name(directive, name)
        before = self._scope.single_line_template(directive, value[: found.start()])
        after = self._scope.single_line_template(directive, value[found.end() :])
        if self._external_auth is None:
            return [routes.HeaderEdit(name=name, value=before + after)]
        # The client's own header must not count, even for a request that the service is not asked about.
        self._path.script.input_headers.add(name=name)
        self._external_auth.renamed_headers.add(name=name, value=self._auth_headers[found[1] or found[2]])
        return [routes.HeaderEdit(name=name, value=f"{before}${{{HEADER_VALUE}}}{after}")]


def _location_arguments(directive: Directive) -> tuple[str, str]:
    """Returns the modifier of a `location`, such as "=", and its path. No space is needed between them."""
    directive.expect_arguments(1, 2, "[MODIFIER] PATH { ... }")
    path = directive.arguments[-1]
    if len(directive.arguments) == 2:
        modifier = directive.arguments[0]
    else:
        modifier = next((each for each in ("=", "^~", "~*", "~") if path.startswith(each)), "")
        path = path.removeprefix(modifier)
    if modifier not in _LOCATION_TYPES:
        raise directive.error("The modifier has to be one of = ^~ ~ ~*")
    if path.startswith("@"):
        raise directive.error("A named location is not supported. For error pages, use custom-http-errors")
    return modifier, path


def _set_type_by_extension(script: routes.Script, path: str) -> None:
    content_type = _TYPES_BY_EXTENSION.get(path.rpartition(".")[2].lower())
    for step in all_steps(script.steps):
        if content_type and step.response.content_type:
            step.response.content_type = content_type


def _add_source(directive: Directive, sources: list[routes.SourceRule]) -> None:
    """Translates `allow` or `deny`. Consecutive directives of the same kind share a rule."""
    directive.expect_arguments(1, 1, "ADDRESS")
    address = directive.arguments[0]
    try:
        if "%" in address:
            raise ValueError("an IPv6 address with a zone")
        ranges = (
            ["0.0.0.0/0", "::/0"] if address == "all" else [str(ipaddress.ip_network(address, strict=False))]
        )
    except ValueError:
        raise directive.error(
            "The value has to be an IP address, a range such as 10.0.0.0/8, or `all`"
        ) from None
    allows = directive.name == "allow"
    if not sources or sources[-1].allow != allows:
        sources.append(routes.SourceRule(allow=allows))
    sources[-1].ranges.extend(ranges)
