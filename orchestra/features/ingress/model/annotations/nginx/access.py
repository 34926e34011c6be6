"""The ingress-nginx annotations and global settings for source ranges and basic authentication.

A restriction that is invalid, or whose Secret is missing, refuses the Ingress, because the application would
otherwise be open.
"""

import re
from collections.abc import Callable
from typing import Final, TypeVar

from orchestra.features.ingress.model.annotations.declarations import Declaration, refused, supported
from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.htpasswd import parse_htpasswd, parse_user_map
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.source_ranges import (
    LIST_LENGTH_MAX,
    RANGES_MAX,
    allow_list,
    parse_ranges,
)
from orchestra.features.ingress.model.annotations.values import choice_parser, is_enabled, split_list
from orchestra.objects.kinds import SECRET
from orchestra.pb import routes_v1_pb2 as routes

T = TypeVar("T")

_NO_FIREWALL: Final = refused(
    "The proxy has no web application firewall. Run one, such as Coraza, in front of the application."
)
_BLOCKED_HEADERS: Final = supported("It applies to Ingresses, and not to Gateway API routes.")
ANNOTATIONS: Final[dict[str, Declaration]] = {
    "allowlist-source-range": supported(
        f"Up to {RANGES_MAX:,} ranges. A list with only `0.0.0.0/0` admits IPv6 clients too."
    ),
    "whitelist-source-range": supported("The older name of `allowlist-source-range`."),
    "denylist-source-range": supported(),
    "satisfy": supported(),
    "auth-type": supported("Only `basic`. An Ingress with `digest` is refused; use `basic` over HTTPS."),
    "auth-secret": supported("See the [formats of hashes](../how-to/ingress-access.md#passwords)."),
    "auth-secret-type": supported(),
    "auth-realm": supported(),
    "enable-modsecurity": _NO_FIREWALL,
    "enable-owasp-core-rules": _NO_FIREWALL,
    "modsecurity-snippet": _NO_FIREWALL,
    "modsecurity-transaction-id": _NO_FIREWALL,
}
SETTINGS: Final[dict[str, Declaration]] = {
    "allow-cross-namespace-resources": supported(
        "Lets annotations name Secrets, ConfigMaps and protected Services of other namespaces. It is off by "
        "default."
    ),
    "whitelist-source-range": supported("The default for Ingresses without such an annotation."),
    "denylist-source-range": supported("The default for Ingresses without such an annotation."),
    "block-cidrs": supported("It applies to every Ingress, also to one that has lists of its own."),
    "block-referers": _BLOCKED_HEADERS,
    "block-user-agents": _BLOCKED_HEADERS,
    "no-auth-locations": supported(),
    "enable-modsecurity": _NO_FIREWALL,
    "enable-owasp-modsecurity-crs": _NO_FIREWALL,
    "modsecurity-snippet": _NO_FIREWALL,
}

_DEFAULT_NO_AUTH_PATHS: Final = "/.well-known/acme-challenge"
_BLOCKED_VALUES_MAX: Final = 500
# The limit on an Ingress's lists of ranges and users, multiplied by the number of its paths.
_TOTAL_BYTES_MAX: Final = 1024 * 1024


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    """Runs after the groups `external_auth` and `limits`."""
    # Only a field that is set may be touched, because a rule with `access` counts as protected.
    rule = settings.rule
    if sources := _source_rules(reader):
        rule.access.sources.extend(sources)
    for name, header in (("block-user-agents", "user-agent"), ("block-referers", "referer")):
        for pattern in parse_essential_setting(reader, name, _parse_blocked_values, list[str]()):
            rule.access.denied_headers.add(type=routes.Match.PATTERN, name=header, value=pattern)
    if basic := _basic_auth(reader):
        rule.access.basic.CopyFrom(basic)
    satisfy = reader.parse("satisfy", choice_parser("all", "any"), "all", is_essential=True)
    if satisfy == "any" and rule.HasField("access"):
        rule.access.satisfy_any = True
    settings.no_auth_paths = split_list(
        reader.global_settings.data.get("no-auth-locations", _DEFAULT_NO_AUTH_PATHS)
    )

    paths = sum(len(each.ingressRuleValue.http.paths) for each in reader.ingress.spec.rules)
    if (rule.access.ByteSize() + rule.limits.ByteSize()) * paths > _TOTAL_BYTES_MAX:
        reader.refusals.append(
            f"The lists of ranges and users are too long for {paths} paths. Use fewer paths or shorter lists"
        )


def exempt_from_authentication(rule: routes.Rule, path: str, settings: IngressSettings) -> None:
    """Removes the authentication from a path's rule if no-auth-locations has the path. Ranges stay."""
    if rule.HasField("access") and path.startswith(tuple(settings.no_auth_paths)):
        rule.access.ClearField("basic")
        rule.access.ClearField("external")


def is_set(reader: AnnotationReader, name: str) -> bool:
    """Whether an annotation is present, and does not turn its feature off."""
    return is_enabled(reader.text(name))


def parse_essential_setting(reader: AnnotationReader, name: str, parser: Callable[[str], T], default: T) -> T:
    """Returns a global setting that restricts access. If it is invalid, the Ingress is refused."""
    value = reader.global_settings.parse(name, parser, default)
    if expectation := reader.global_settings.invalid.get(name):
        reader.refusals.append(
            f"The setting {name} in the ConfigMap {'/'.join(CONFIG_MAP_KEY)} has to be {expectation}"
        )
    return value


def _source_rules(reader: AnnotationReader) -> list[routes.SourceRule]:
    denied = parse_essential_setting(reader, "block-cidrs", parse_ranges, list[str]())
    denied += _ranges(reader, ["denylist-source-range"], setting="denylist-source-range")
    allowed = _ranges(
        reader, ["allowlist-source-range", "whitelist-source-range"], setting="whitelist-source-range"
    )
    rules = [routes.SourceRule(ranges=denied)] if denied else []
    # Charts write 0.0.0.0/0 for "everybody". With `satisfy: any`, such a list still admits clients.
    is_open = set(allowed) - {"::/0"} == {"0.0.0.0/0"} and reader.text("satisfy").lower() != "any"
    if allowed and not is_open:
        rules += allow_list(allowed)
    return rules


def _ranges(reader: AnnotationReader, annotations: list[str], setting: str) -> list[str]:
    """Returns the ranges of the first annotation that is set, or else those of the global setting."""
    for name in annotations:
        # An allow list of "none" may mean that nobody is allowed, so only a deny list is turned off this way.
        if is_set(reader, name) or (reader.text(name) and name != "denylist-source-range"):
            return reader.parse(
                name, parse_ranges, list[str](), is_essential=True, length_max=LIST_LENGTH_MAX
            )
    return parse_essential_setting(reader, setting, parse_ranges, list[str]())


def _parse_blocked_values(text: str) -> list[str]:
    """Converts the keys of an nginx `map` into patterns: texts, `~PATTERN`, and `~*PATTERN` for any case."""
    patterns = []
    for quoted in split_list(text):
        item = quoted.strip("\"'")
        if item.startswith("~*"):
            patterns.append(f"(?i).*(?:{item[2:]}).*")
        elif item.startswith("~"):
            patterns.append(f".*(?:{item[1:]}).*")
        else:
            patterns.append(f"(?i){re.escape(item)}")
        try:
            re.compile(patterns[-1])
        except (re.error, OverflowError, RecursionError):
            raise ValueError(f"a list of texts and patterns, and {item[:60]!r} is no valid pattern") from None
    if len(patterns) > _BLOCKED_VALUES_MAX:
        raise ValueError(f"a list of at most {_BLOCKED_VALUES_MAX} texts and patterns")
    return patterns


def _parse_auth_type(text: str) -> str:
    if text.lower() != "basic":
        raise ValueError(
            '"basic". Orchestra has no other type, such as digest: use "basic" over HTTPS, or auth-url'
        )
    return text


def _parse_realm(text: str) -> str:
    if not text.isprintable():
        raise ValueError("a single line")
    return text


def _basic_auth(reader: AnnotationReader) -> routes.BasicAuth | None:
    """Returns the basic authentication. It is None if there is none, and also after a refusal."""
    for name, partner in (("auth-type", "auth-secret"), ("auth-secret", "auth-type")):
        if is_set(reader, name) and not is_set(reader, partner):
            reader.refusals.append(f"The annotation {reader.keys[name]} needs the annotation {partner}")
            return None
    if not is_set(reader, "auth-type") or not reader.parse(
        "auth-type", _parse_auth_type, "", is_essential=True
    ):
        return None
    realm = reader.parse("auth-realm", _parse_realm, "", is_essential=True)
    secret_type = reader.parse(
        "auth-secret-type", choice_parser("auth-file", "auth-map"), "auth-file", is_essential=True
    )
    secret = reader.referenced("auth-secret", SECRET)
    if secret is None:
        return None
    subject = f'The Secret "{secret.metadata.name}"'
    if secret_type == "auth-map":
        users, problem = parse_user_map(secret.data)
    elif "auth" in secret.data:
        users, problem = parse_htpasswd(secret.data["auth"])
    else:
        reader.refusals.append(
            f'{subject} has no key "auth" with an htpasswd file. If each of its keys is a user, set the '
            'annotation auth-secret-type to "auth-map"'
        )
        return None
    if not users:
        reader.refusals.append(f"{subject} has no user who could sign in. {problem}")
        return None
    if problem:
        reader.warnings.append(f"{subject} has users who cannot sign in. {problem}")
    return routes.BasicAuth(realm=realm, users=users)
