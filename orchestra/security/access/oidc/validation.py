"""Checks the settings of OpenID Connect providers, with the rules and the messages of kube-apiserver.

The paths in the messages are those of Kubernetes' AuthenticationConfiguration.
"""

from collections.abc import Sequence
from typing import Final
from urllib.parse import urlsplit

from orchestra.base.go_x509.pem import bundle_problem
from orchestra.objects import cel
from orchestra.objects.validation.field_checks import domain_path_problem, with_paths
from orchestra.objects.validation.violations import FieldErrors
from orchestra.security.access.oidc.claims import CLAIMS_ENVIRONMENT, USER_ENVIRONMENT
from orchestra.security.access.oidc.fetching import is_https_url
from orchestra.security.access.oidc.settings import AnonymousSettings, ClaimSource, ProviderSettings, Rule
from orchestra.security.pki.service_account_tokens import AUDIENCE

_PROVIDERS_MAX: Final = 64
_MATCH_ANY: Final = "MatchAny"
_NOT_BOTH: Final = "claim and expression can't both be set"
_ONE_REQUIRED: Final = "claim or expression is required"
_NOT_WITH_EXPRESSION: Final = "may not be specified when expression is set"
_EMAIL_UNVERIFIED: Final = (
    "claims.email_verified must be used in claimMappings.username.expression or "
    "claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is "
    "used in claimMappings.username.expression"
)


def validate_configuration(
    errors: FieldErrors, providers: Sequence[ProviderSettings], anonymous: AnonymousSettings | None
) -> None:
    """Checks the content of an AuthenticationConfiguration."""
    if len(providers) > _PROVIDERS_MAX:
        errors.too_many("jwt", len(providers), _PROVIDERS_MAX)
        return
    for index, provider in enumerate(providers):
        path = f"jwt[{index}]"
        validate_provider(errors, f"{path}.", provider)
        earlier = providers[:index]
        if any(each.issuer == provider.issuer for each in earlier):
            errors.duplicate(f"{path}.issuer.url", provider.issuer)
        if provider.discovery_url and any(each.discovery_url == provider.discovery_url for each in earlier):
            errors.duplicate(f"{path}.issuer.discoveryURL", provider.discovery_url)
    if anonymous is not None and anonymous.paths and not anonymous.enabled:
        conditions = [{"Path": path} for path in anonymous.paths]
        why = "enabled should be set to true when conditions are defined"
        errors.invalid("anonymous.conditions", conditions, why)


def validate_provider(errors: FieldErrors, prefix: str, provider: ProviderSettings) -> None:
    """Checks one provider. `prefix` precedes the paths of its fields."""
    _validate_issuer(errors, f"{prefix}issuer", provider)
    _validate_claim_rules(errors, f"{prefix}claimValidationRules", provider.claim_rules)
    _validate_mappings(errors, f"{prefix}claimMappings", provider)
    seen = set[str]()
    for path, rule in with_paths(f"{prefix}userValidationRules", provider.user_rules):
        if not rule.expression:
            errors.required(f"{path}.expression")
        elif _is_first(errors, f"{path}.expression", rule.expression, seen):
            _compile(errors, f"{path}.expression", rule.expression, USER_ENVIRONMENT, is_condition=True)


def _is_first(errors: FieldErrors, path: str, value: str, seen: set[str]) -> bool:
    """Adds a value to `seen`. If it was there already, reports a duplicate and returns False."""
    if value in seen:
        errors.duplicate(path, value)
        return False
    seen.add(value)
    return True


def _validate_issuer(errors: FieldErrors, path: str, provider: ProviderSettings) -> None:
    if not provider.issuer:
        errors.required(f"{path}.url")
    else:
        # This is the issuer of the cluster's own ServiceAccount tokens.
        if provider.issuer == AUDIENCE:
            why = f"URL must not overlap with disallowed issuers: [{AUDIENCE}]"
            errors.invalid(f"{path}.url", provider.issuer, why)
        _validate_url(errors, f"{path}.url", provider.issuer)
    if provider.discovery_url:
        if provider.issuer and provider.issuer.rstrip("/") == provider.discovery_url.rstrip("/"):
            why = "discoveryURL must be different from URL"
            errors.invalid(f"{path}.discoveryURL", provider.discovery_url, why)
        _validate_url(errors, f"{path}.discoveryURL", provider.discovery_url)
    _validate_audiences(errors, path, provider)
    if provider.certificate_authority and bundle_problem(provider.certificate_authority.encode()):
        why = "data does not contain any valid RSA or ECDSA certificates"
        errors.invalid(f"{path}.certificateAuthority", "<omitted>", why)


def _validate_url(errors: FieldErrors, path: str, url: str) -> None:
    try:
        parts = urlsplit(url)
    except ValueError as error:
        errors.invalid(path, url, str(error))
        return
    if parts.scheme != "https":
        errors.invalid(path, url, "URL scheme must be https")
    elif not is_https_url(url):
        errors.invalid(path, url, "URL must have a valid host and port, and only printable ASCII characters")
    if "@" in parts.netloc:
        errors.invalid(path, url, "URL must not contain a username or password")
    if parts.query:
        errors.invalid(path, url, "URL must not contain a query")
    if parts.fragment:
        errors.invalid(path, url, "URL must not contain a fragment")


def _validate_audiences(errors: FieldErrors, path: str, provider: ProviderSettings) -> None:
    if not provider.audiences:
        errors.required(f"{path}.audiences", f"at least one {path}.audiences is required")
        return
    seen = set[str]()
    for audience_path, audience in with_paths(f"{path}.audiences", provider.audiences):
        if not audience:
            errors.required(audience_path)
        _is_first(errors, audience_path, audience, seen)
    policy = provider.audience_match_policy
    if len(provider.audiences) > 1 and policy != _MATCH_ANY:
        why = "audienceMatchPolicy must be MatchAny for multiple audiences"
        errors.invalid(f"{path}.audienceMatchPolicy", policy, why)
    elif policy not in ("", _MATCH_ANY):
        why = "audienceMatchPolicy must be empty or MatchAny for single audience"
        errors.invalid(f"{path}.audienceMatchPolicy", policy, why)


def _validate_claim_rules(errors: FieldErrors, list_path: str, rules: Sequence[Rule]) -> None:
    claims = set[str]()
    expressions = set[str]()
    for path, rule in with_paths(list_path, rules):
        if rule.claim and rule.expression:
            errors.invalid(path, rule.claim, _NOT_BOTH)
        elif rule.claim:
            if rule.message:
                errors.invalid(f"{path}.message", rule.message, "may not be specified when claim is set")
            _is_first(errors, f"{path}.claim", rule.claim, claims)
        elif rule.expression:
            if rule.required_value:
                errors.invalid(f"{path}.requiredValue", rule.required_value, _NOT_WITH_EXPRESSION)
            if _is_first(errors, f"{path}.expression", rule.expression, expressions):
                _compile(errors, f"{path}.expression", rule.expression, is_condition=True)
        else:
            errors.required(path, _ONE_REQUIRED)


def _validate_mappings(errors: FieldErrors, path: str, provider: ProviderSettings) -> None:
    username = provider.username
    if not username.claim and not username.expression:
        errors.required(f"{path}.username", _ONE_REQUIRED)
    _validate_source(errors, f"{path}.username", username, has_prefix=True)
    _validate_source(errors, f"{path}.groups", provider.groups, has_prefix=True)
    _validate_source(errors, f"{path}.uid", provider.uid, has_prefix=False)
    keys = set[str]()
    for extra_path, (key, expression) in with_paths(f"{path}.extra", provider.extra):
        _validate_extra_key(errors, f"{extra_path}.key", key)
        if not _is_first(errors, f"{extra_path}.key", key, keys):
            continue
        if expression:
            _compile(errors, f"{extra_path}.valueExpression", expression)
        else:
            errors.required(f"{extra_path}.valueExpression")
    if not username.claim and username.prefix is None and _uses_claim(username.expression, "email"):
        expressions = [username.expression, *(rule.expression for rule in provider.claim_rules)]
        expressions += [expression for _, expression in provider.extra]
        if not any(_uses_claim(each, "email_verified") for each in expressions):
            errors.invalid(f"{path}.username.expression", username.expression, _EMAIL_UNVERIFIED)


def _validate_source(errors: FieldErrors, path: str, source: ClaimSource, *, has_prefix: bool) -> None:
    if source.claim and source.expression:
        errors.invalid(path, "", _NOT_BOTH)
    elif source.expression:
        if source.prefix is not None:
            errors.invalid(f"{path}.prefix", source.prefix, _NOT_WITH_EXPRESSION)
        _compile(errors, f"{path}.expression", source.expression)
    elif source.claim and has_prefix and source.prefix is None:
        why = "prefix is required when claim is set. It can be set to an empty string to disable prefixing"
        errors.required(f"{path}.prefix", why)


def _validate_extra_key(errors: FieldErrors, path: str, key: str) -> None:
    if not key:
        errors.required(path)
    else:
        errors.check(path, key, domain_path_problem)
    if key != key.lower():
        errors.invalid(path, key, "must be lowercase")
    domain, slash, _ = key.partition("/")
    if slash and f".{domain}".endswith((".kubernetes.io", ".k8s.io")):
        errors.invalid(
            path, key, "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use"
        )


def _compile(
    errors: FieldErrors,
    path: str,
    expression: str,
    environment: cel.Environment = CLAIMS_ENVIRONMENT,
    *,
    is_condition: bool = False,
) -> None:
    try:
        program = environment.compile(expression)
    except cel.CompileError as error:
        errors.invalid(path, expression, f"compilation failed: {error}")
        return
    if is_condition and program.result_type != cel.BOOL:
        errors.invalid(path, expression, "must evaluate to bool")


def _uses_claim(expression: str, claim: str) -> bool:
    """Whether an expression has `claims.CLAIM` or `claims.?CLAIM`. It is False for an invalid expression."""
    if not expression:
        return False
    from orchestra.objects.cel.compiler.parser import parse

    try:
        tree = parse(expression)
    except (cel.CompileError, RecursionError):
        return False
    for node in tree.walk():
        if node.kind in ("select", "has"):
            field = node.name
        elif node.is_call("_?._"):
            field = node.args[1].value
        else:
            continue
        if (node.args[0].kind, node.args[0].name, field) == ("ident", "claims", claim):
            return True
    return False
