"""Defaults and validation for admission webhooks, and for the match fields of admission policies.

The match fields (rules, selectors and match conditions) select the requests that a webhook or a policy sees.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.defaults import set_if_absent
from orchestra.objects.validation.field_checks import (
    check_not_empty,
    check_supported,
    check_wildcard_list,
    with_paths,
)
from orchestra.objects.validation.metadata import validate_label_selector
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import admissionregistration as admission

if TYPE_CHECKING:
    from orchestra.objects.kinds import ApiObject
    from orchestra.objects.kinds.families import ServiceReference, WebhookClientConfig
    from orchestra.pb import apiregistration

FAILURE_POLICIES = ("Fail", "Ignore")
_SELECTORS = ("namespaceSelector", "objectSelector")
_REVIEW_VERSIONS = ("v1", "v1beta1")
_MATCH_CONDITIONS_MAX = 64
_STATIC_SUFFIX = ".static.k8s.io"
_REVIEWS = {
    "authentication.k8s.io": ("selfsubjectreviews", "tokenreviews"),
    "authorization.k8s.io": (
        "localsubjectaccessreviews",
        "selfsubjectaccessreviews",
        "selfsubjectrulesreviews",
        "subjectaccessreviews",
    ),
}
_URL_FORMAT_HINT = "; desired format: https://host[/path]"
# For each part of a split URL: whether a value is allowed, and the error if it is not.
_URL_PARTS: dict[str, tuple[Callable[[str | None], bool], str]] = {
    "scheme": (lambda value: value == "https", f"'https' is the only allowed URL scheme{_URL_FORMAT_HINT}"),
    "netloc": (bool, f"host must be specified{_URL_FORMAT_HINT}"),
    "username": (lambda value: value is None, "user information is not permitted in the URL"),
    "fragment": (lambda value: not value, "fragments are not permitted in the URL"),
    "query": (lambda value: not value, "query parameters are not permitted in the URL"),
}
_Webhook = admission.MutatingWebhook | admission.ValidatingWebhook


def validate_name(errors: FieldErrors, name: str) -> None:
    """Refuses a name that Kubernetes keeps for the webhooks and policies in an API server's own files."""
    if name.endswith(_STATIC_SUFFIX):
        why = "are reserved for static manifest-based configurations and cannot be managed via the API"
        errors.invalid("metadata.name", name, f'names ending with "{_STATIC_SUFFIX}" {why}')


def rule_warnings(hook: _Webhook, path: str) -> Iterator[Violation]:
    """Warns of the rules that name a review, such as a TokenReview, which no webhook sees."""
    for rule_path, rule in with_paths(f"{path}.rules", hook.rules):
        if "*" in rule.rule.resources:
            continue
        for group, reviews in _REVIEWS.items():
            if group in rule.rule.apiGroups:
                for resource in dict.fromkeys(each for each in rule.rule.resources if each in reviews):
                    why = "is excluded from admission webhooks; this rule will have no effect"
                    yield Violation(rule_path, f"{resource}.{group} {why}")


def set_match_defaults(
    match: _Webhook | admission.MatchResources, rules: Iterable[admission.RuleWithOperations]
) -> None:
    """Sets the defaults of the fields by which a webhook or a MatchResources selects requests."""
    set_if_absent(match, "matchPolicy", "Equivalent")
    for field in _SELECTORS:
        # An unset selector becomes an empty one, which matches everything.
        getattr(match, field).SetInParent()
    for rule in rules:
        # In protobuf, a rule's apiGroups, apiVersions, resources and scope are in the nested message `rule`.
        set_if_absent(rule.rule, "scope", "*")


def set_resources_defaults(match: admission.MatchResources) -> None:
    """Sets the defaults of the MatchResources in an admission policy or its binding."""
    rules = (*match.resourceRules, *match.excludeResourceRules)
    set_match_defaults(match, (rule.ruleWithOperations for rule in rules))


def set_client_defaults(client: "WebhookClientConfig | apiregistration.APIServiceSpec") -> None:
    """Sets the default port in the `service` of a webhook's client configuration or an APIService's spec."""
    if client.HasField("service"):
        set_if_absent(client.service, "port", 443)


def validate_webhook(errors: FieldErrors, hook: _Webhook, path: str) -> None:
    """Checks a mutating or a validating webhook."""
    name_path = f"{path}.name"
    if errors.check_required(name_path, hook.name, names.dns_subdomain) and hook.name.count(".") < 2:
        errors.invalid(
            name_path, hook.name, "should be a domain with at least three segments separated by dots"
        )
    for rule_path, rule in with_paths(f"{path}.rules", hook.rules):
        _validate_rule(errors, rule, rule_path)
    errors.one_of_if_set(path, hook, "failurePolicy", FAILURE_POLICIES)
    _validate_match_fields(errors, hook, path)
    if hook.HasField("sideEffects"):
        check_supported(errors, f"{path}.sideEffects", hook.sideEffects, ("None", "NoneOnDryRun"))
    else:
        errors.required(f"{path}.sideEffects", "must specify one of None, NoneOnDryRun")
    if not 1 <= hook.timeoutSeconds <= 30:
        detail = "the timeout value must be between 1 and 30 seconds"
        errors.invalid(f"{path}.timeoutSeconds", hook.timeoutSeconds, detail)
    if isinstance(hook, admission.MutatingWebhook):
        errors.one_of_if_set(path, hook, "reinvocationPolicy", ("IfNeeded", "Never"))
    validate_client(errors, hook.clientConfig, f"{path}.clientConfig")
    validate_match_conditions(errors, hook.matchConditions, f"{path}.matchConditions")
    validate_review_versions(errors, hook.admissionReviewVersions, f"{path}.admissionReviewVersions")


def validate_review_versions(errors: FieldErrors, versions: Sequence[str], path: str) -> None:
    """Checks the AdmissionReview or ConversionReview versions that a webhook accepts."""
    supported = ", ".join(_REVIEW_VERSIONS)
    if not check_not_empty(errors, path, versions, f"must specify one of {supported}"):
        return
    seen = set[str]()
    for item_path, version in with_paths(path, versions):
        if version in seen:
            errors.invalid(item_path, version, "duplicate version")
        else:
            errors.check(item_path, version, names.dns_1035_label)
        seen.add(version)
    if seen.isdisjoint(_REVIEW_VERSIONS):
        errors.invalid(path, list(versions), f"must include at least one of {supported}")


def validate_client(errors: FieldErrors, client: "WebhookClientConfig", path: str) -> None:
    """Checks the clientConfig of an admission webhook or a conversion webhook."""
    if client.HasField("url") == client.HasField("service"):
        errors.required(path, "exactly one of url or service is required")
    elif client.HasField("url"):
        _validate_url(errors, client.url, f"{path}.url")
    else:
        validate_service(errors, client.service, f"{path}.service")
        _validate_service_path(errors, client.service.path, f"{path}.service.path")


def validate_service(errors: FieldErrors, service: "ServiceReference", path: str) -> None:
    """Checks a reference to a port of a Service."""
    check_not_empty(errors, f"{path}.namespace", service.namespace)
    check_not_empty(errors, f"{path}.name", service.name)
    if problem := names.port_number(service.port):
        errors.invalid(f"{path}.port", service.port, f"port is not valid: {problem}")


def _validate_url(errors: FieldErrors, text: str, path: str) -> None:
    try:
        url = urlsplit(text)
    except ValueError as problem:
        errors.required(path, f"url must be a valid URL: {problem}{_URL_FORMAT_HINT}")
        return
    for part, (is_allowed, why) in _URL_PARTS.items():
        value = getattr(url, part)
        if not is_allowed(value):
            errors.invalid(path, value, why)
        elif part == "netloc" and min(value) <= " ":
            errors.required(path, f"url must be a valid URL: the host has a space{_URL_FORMAT_HINT}")


def _validate_service_path(errors: FieldErrors, text: str, path: str) -> None:
    if text in ("", "/"):
        return
    if not text.startswith("/"):
        errors.invalid(path, text, "must start with a '/'")
    for index, segment in enumerate(text[1:].removesuffix("/").split("/")):
        if not segment:
            errors.invalid(path, text, f"segment[{index}] may not be empty")
        elif problem := names.dns_subdomain(segment):
            errors.invalid(path, text, f"segment[{index}]: {problem}")


def validate_match_conditions(
    errors: FieldErrors, conditions: Sequence[admission.MatchCondition], path: str
) -> None:
    """Checks the matchConditions of a webhook or an admission policy."""
    if len(conditions) > _MATCH_CONDITIONS_MAX:
        errors.too_many(path, len(conditions), _MATCH_CONDITIONS_MAX)
    seen = set[str]()
    for item_path, condition in with_paths(path, conditions):
        check_not_empty(errors, f"{item_path}.expression", condition.expression.strip())
        if errors.check_required(f"{item_path}.name", condition.name, names.qualified_name):
            errors.unique(f"{item_path}.name", condition.name, seen)


def validate_expressions(errors: FieldErrors, obj: "ApiObject") -> None:
    """Checks that the CEL expressions of an admission policy or a webhook configuration compile."""
    # A policy, which has no `webhooks` field, always has expressions.
    has_expressions = not hasattr(obj, "webhooks") or any(hook.matchConditions for hook in obj.webhooks)
    if errors.compiles and has_expressions:
        # Import the CEL library only when there is something to compile.
        from orchestra.objects.validation.expressions import validate_cel_expressions

        validate_cel_expressions(errors, obj)


def validate_match_resources(errors: FieldErrors, match: admission.MatchResources, path: str) -> None:
    """Checks the MatchResources of an admission policy or its binding."""
    _validate_match_fields(errors, match, path)
    for field in ("resourceRules", "excludeResourceRules"):
        for rule_path, rule in with_paths(f"{path}.{field}", getattr(match, field)):
            seen = set[str]()
            for name_path, name in with_paths(f"{rule_path}.resourceNames", rule.resourceNames):
                errors.check(name_path, name, names.path_segment)
                errors.unique(name_path, name, seen)
            _validate_rule(errors, rule.ruleWithOperations, rule_path)


def _validate_match_fields(
    errors: FieldErrors, match: _Webhook | admission.MatchResources, path: str
) -> None:
    errors.one_of_if_set(path, match, "matchPolicy", ("Equivalent", "Exact"))
    for field in _SELECTORS:
        validate_label_selector(errors, getattr(match, field), f"{path}.{field}")


def _validate_rule(errors: FieldErrors, rule: admission.RuleWithOperations, path: str) -> None:
    check_wildcard_list(errors, f"{path}.operations", rule.operations, what="operations")
    for item_path, operation in with_paths(f"{path}.operations", rule.operations):
        check_supported(errors, item_path, operation, ("*", "CONNECT", "CREATE", "DELETE", "UPDATE"))
    check_wildcard_list(errors, f"{path}.apiGroups", rule.rule.apiGroups, what="API groups")
    check_wildcard_list(errors, f"{path}.apiVersions", rule.rule.apiVersions, what="API versions")
    for item_path, version in with_paths(f"{path}.apiVersions", rule.rule.apiVersions):
        check_not_empty(errors, item_path, version)
    _validate_rule_resources(errors, rule.rule.resources, f"{path}.resources")
    errors.one_of_if_set(path, rule.rule, "scope", ("*", "Cluster", "Namespaced"))


def _validate_rule_resources(errors: FieldErrors, resources: Sequence[str], path: str) -> None:
    """Checks a rule's `resources`. No entry may follow a wildcard entry that already covers it."""
    check_not_empty(errors, path, resources)
    earlier = set[str]()
    for item_path, text in with_paths(path, resources):
        resource, slash, subresource = text.partition("/")
        if check_not_empty(errors, item_path, text) and slash:
            for wildcard in (f"{resource}/*", f"*/{subresource}"):
                if wildcard in earlier:
                    errors.invalid(item_path, text, f"if '{wildcard}' is present, must not specify {text}")
        earlier.add(text)
    if "*/*" in earlier and len(resources) > 1:
        errors.invalid(path, list(resources), "if '*/*' is present, must not specify other resources")
    # Like Kubernetes, this rejects ["*", "pods"] but accepts ["pods", "*"]. Some manifests use the latter.
    without_subresource = [text for text in resources if text and "/" not in text]
    if "*" in earlier and without_subresource[-1] != "*":
        detail = "if '*' is present, must not specify other resources without subresources"
        errors.invalid(path, list(resources), detail)
