"""Reads the file of `--authentication-config`, which is Kubernetes' AuthenticationConfiguration.

As in kube-apiserver, an unknown field is an error.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final, TypeVar

from orchestra.base.errors import UsageError
from orchestra.objects.syntax.documents import read_value
from orchestra.objects.syntax.tree import Unreadable
from orchestra.objects.validation.violations import FieldErrors
from orchestra.security.access.oidc.settings import (
    AnonymousSettings,
    AuthenticationSettings,
    ClaimSource,
    ProviderSettings,
    Rule,
)
from orchestra.security.access.oidc.validation import validate_configuration

T = TypeVar("T")

SOURCE: Final = "--authentication-config"
_KIND: Final = "AuthenticationConfiguration"
_API_VERSIONS: Final = tuple(f"apiserver.config.k8s.io/{each}" for each in ("v1", "v1beta1", "v1alpha1"))
_FILE_BYTES_MAX: Final = 1 << 20
_TYPE_NAMES: Final = {str: "a string", bool: "true or false", list: "a list", dict: "a map"}


class _Section:
    """A map of the file, with its path and the fields that it may have. Its methods raise UsageError."""

    def __init__(self, value: object, path: str, *known: str) -> None:
        self._fields = _typed(value, dict, path or "the file") or {}
        self._prefix = f"{path}." if path else ""
        for name in self._fields:
            if name not in known:
                raise UsageError(f'strict decoding error: unknown field "{self._prefix}{name!s:.100}"')

    def get(self, name: str, expected: type[T]) -> T | None:
        """Returns a field's value, or None if it is missing or null."""
        return _typed(self._fields.get(name), expected, self._prefix + name)

    def text(self, name: str) -> str:
        return self.get(name, str) or ""

    def texts(self, name: str) -> tuple[str, ...]:
        return tuple(_typed(item, str, path) or "" for path, item in self._items(name))

    def section(self, name: str, *known: str) -> "_Section":
        return _Section(self._fields.get(name), self._prefix + name, *known)

    def sections(self, name: str, *known: str) -> "list[_Section]":
        return [_Section(item, path, *known) for path, item in self._items(name)]

    def _items(self, name: str) -> Iterator[tuple[str, object]]:
        for index, item in enumerate(self.get(name, list) or ()):
            yield f"{self._prefix}{name}[{index}]", item


def _typed(value: object, expected: type[T], path: str) -> T | None:
    if value is None or isinstance(value, expected):
        return value
    raise UsageError(f"{path} must be {_TYPE_NAMES[expected]}")


def read_file(path: Path) -> bytes:
    """Returns the content of the file. Blocks. Raises: UsageError."""
    try:
        with path.open("rb") as file:
            data = file.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise UsageError(f"cannot read it: {error.strerror}") from None
    if len(data) > _FILE_BYTES_MAX:
        raise UsageError(f"it is larger than {_FILE_BYTES_MAX} bytes")
    return data


def with_file_content(settings: AuthenticationSettings, data: bytes) -> AuthenticationSettings:
    """Returns `settings` with the providers and the field `anonymous` of a file. Raises: UsageError."""
    try:
        content = read_value(data)
    except Unreadable as problem:
        raise UsageError(f"line {problem.line}: {problem.message}") from None
    if content is None:
        raise UsageError("empty config data")
    root = _Section(content, "", "apiVersion", "kind", "jwt", "anonymous")
    if root.text("kind") != _KIND or root.text("apiVersion") not in _API_VERSIONS:
        raise UsageError(f"it must have `apiVersion: {_API_VERSIONS[0]}` (or v1beta1) and `kind: {_KIND}`")
    known = ("issuer", "claimValidationRules", "claimMappings", "userValidationRules")
    providers = [_provider(each) for each in root.sections("jwt", *known)]
    anonymous = None
    if root.get("anonymous", dict) is not None:
        section = root.section("anonymous", "enabled", "conditions")
        paths = tuple(each.text("path") for each in section.sections("conditions", "path"))
        anonymous = AnonymousSettings(bool(section.get("enabled", bool)), paths)
    errors = FieldErrors()
    validate_configuration(errors, providers, anonymous)
    if errors.violations:
        listed = ", ".join(map(str, errors.violations))
        is_single = len(errors.violations) == 1
        raise UsageError(f"invalid authentication configuration: {listed if is_single else f'[{listed}]'}")
    if providers:
        providers[0] = replace(providers[0], client_secret=settings.client_secret, scopes=settings.scopes)
    return replace(settings, providers=tuple(providers), anonymous=anonymous)


def _provider(entry: _Section) -> ProviderSettings:
    issuer = entry.section(
        "issuer",
        *("url", "discoveryURL", "certificateAuthority", "audiences", "audienceMatchPolicy"),
        "egressSelectorType",
    )
    if issuer.text("egressSelectorType"):
        raise UsageError("issuer.egressSelectorType is not supported: masters connect to providers directly")
    mappings = entry.section("claimMappings", "username", "groups", "uid", "extra")
    extra = mappings.sections("extra", "key", "valueExpression")
    claim_rules = entry.sections("claimValidationRules", "claim", "requiredValue", "expression", "message")
    return ProviderSettings(
        issuer=issuer.text("url"),
        audiences=issuer.texts("audiences"),
        audience_match_policy=issuer.text("audienceMatchPolicy"),
        discovery_url=issuer.text("discoveryURL"),
        certificate_authority=issuer.text("certificateAuthority"),
        username=_source(mappings.section("username", "claim", "prefix", "expression")),
        groups=_source(mappings.section("groups", "claim", "prefix", "expression")),
        uid=_source(mappings.section("uid", "claim", "expression")),
        extra=tuple((each.text("key"), each.text("valueExpression")) for each in extra),
        claim_rules=tuple(map(_rule, claim_rules)),
        user_rules=tuple(map(_rule, entry.sections("userValidationRules", "expression", "message"))),
        source=SOURCE,
    )


def _source(section: _Section) -> ClaimSource:
    return ClaimSource(section.text("claim"), section.get("prefix", str), section.text("expression"))


def _rule(section: _Section) -> Rule:
    return Rule(*map(section.text, ("claim", "requiredValue", "expression", "message")))
