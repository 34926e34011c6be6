"""Defaults and validation for admission webhooks, and for the match rules that admission policies share.

The strategies of admissionregistration.k8s.io call it. CustomResourceDefinitions (for conversion webhooks)
and APIServices reuse the rules for client configurations and Service references.
"""

from collections.abc import Iterable, Sequence
from typing import Any
from urllib.parse import urlsplit

from google.protobuf.message import Message

from orchestra.objects import names
from orchestra.objects.defaults import default_number
from orchestra.objects.validation.field_checks import choice, each, present, wildcard_alone
from orchestra.objects.validation.metadata import validate_label_selector
from orchestra.objects.validation.violations import Findings
from orchestra.pb import admissionregistration as admission

FAILURE_POLICIES = ("Fail", "Ignore")
_SELECTORS = ("namespaceSelector", "objectSelector")
_REVIEW_VERSIONS = ("v1", "v1beta1")
_CONDITIONS_MAX = 64
_URL_FORMAT_HINT = "; desired format: https://host[/path]"
_Webhook = admission.MutatingWebhook | admission.ValidatingWebhook


def default_if_unset(message: Message, field: str, value: str) -> None:
    """Gives an unset string field a default. An explicit "" is kept, so that validation rejects it."""
    if not message.HasField(field):
        setattr(message, field, value)


def set_match_defaults(
    match: _Webhook | admission.MatchResources, rules: Iterable[admission.RuleWithOperations]
) -> None:
    """Sets the defaults of the fields by which a webhook or a MatchResources selects requests."""
    default_if_unset(match, "matchPolicy", "Equivalent")
    for field in _SELECTORS:
        getattr(match, field).SetInParent()
    for rule in rules:
        default_if_unset(rule.rule, "scope", "*")


def set_resources_defaults(match: admission.MatchResources) -> None:
    """Sets the defaults of the MatchResources in an admission policy or its binding."""
    named = (*match.resourceRules, *match.excludeResourceRules)
    set_match_defaults(match, (rule.ruleWithOperations for rule in named))


def set_client_defaults(client: Any) -> None:
    """Sets the default port in the `service` of a webhook's client configuration or an APIService's spec."""
    if client.HasField("service"):
        default_number(client.service, "port", 443)


def validate_webhook(found: Findings, hook: _Webhook, path: str) -> None:
    """Checks a mutating or a validating webhook."""
    name_path = f"{path}.name"
    if found.check_required(name_path, hook.name, names.dns_subdomain) and hook.name.count(".") < 2:
        found.invalid(
            name_path, hook.name, "should be a domain with at least three segments separated by dots"
        )
    for rule_path, rule in each(f"{path}.rules", hook.rules):
        _validate_rule(found, rule, rule_path)
    found.choice(path, hook, "failurePolicy", FAILURE_POLICIES)
    _validate_match_fields(found, hook, path)
    if hook.HasField("sideEffects"):
        choice(found, f"{path}.sideEffects", hook.sideEffects, ("None", "NoneOnDryRun"))
    else:
        found.required(f"{path}.sideEffects", "must specify one of None, NoneOnDryRun")
    if not 1 <= hook.timeoutSeconds <= 30:
        detail = "the timeout value must be between 1 and 30 seconds"
        found.invalid(f"{path}.timeoutSeconds", hook.timeoutSeconds, detail)
    if isinstance(hook, admission.MutatingWebhook):
        found.choice(path, hook, "reinvocationPolicy", ("IfNeeded", "Never"))
    validate_client(found, hook.clientConfig, f"{path}.clientConfig")
    validate_match_conditions(found, hook.matchConditions, f"{path}.matchConditions")
    validate_review_versions(found, hook.admissionReviewVersions, f"{path}.admissionReviewVersions")


def validate_review_versions(found: Findings, versions: Sequence[str], path: str) -> None:
    """Checks the AdmissionReview or ConversionReview versions that a webhook accepts."""
    supported = ", ".join(_REVIEW_VERSIONS)
    if not present(found, path, versions, f"must specify one of {supported}"):
        return
    seen = set[str]()
    for item_path, version in each(path, versions):
        if version in seen:
            found.invalid(item_path, version, "duplicate version")
        else:
            found.check(item_path, version, names.dns_1035_label)
        seen.add(version)
    if seen.isdisjoint(_REVIEW_VERSIONS):
        found.invalid(path, list(versions), f"must include at least one of {supported}")


def validate_client(found: Findings, client: Any, path: str) -> None:
    """Checks the clientConfig of an admission webhook or a conversion webhook."""
    if client.HasField("url") == client.HasField("service"):
        found.required(path, "exactly one of url or service is required")
    elif client.HasField("url"):
        _validate_url(found, client.url, f"{path}.url")
    else:
        validate_service(found, client.service, f"{path}.service")
        _validate_service_path(found, client.service.path, f"{path}.service.path")


def validate_service(found: Findings, service: Any, path: str) -> None:
    """Checks a reference to a port of a Service."""
    present(found, f"{path}.namespace", service.namespace)
    present(found, f"{path}.name", service.name)
    if problem := names.port_number(service.port):
        found.invalid(f"{path}.port", service.port, f"port is not valid: {problem}")


def _validate_url(found: Findings, text: str, path: str) -> None:
    try:
        url = urlsplit(text)
    except ValueError as problem:
        found.required(path, f"url must be a valid URL: {problem}{_URL_FORMAT_HINT}")
        return
    if url.scheme != "https":
        found.invalid(path, url.scheme, f"'https' is the only allowed URL scheme{_URL_FORMAT_HINT}")
    if not url.netloc:
        found.invalid(path, "", f"host must be specified{_URL_FORMAT_HINT}")
    elif any(character <= " " for character in url.netloc):
        found.required(path, f"url must be a valid URL: the host has a space{_URL_FORMAT_HINT}")
    if url.username is not None:
        found.invalid(path, url.username, "user information is not permitted in the URL")
    if url.fragment:
        found.invalid(path, url.fragment, "fragments are not permitted in the URL")
    if url.query:
        found.invalid(path, url.query, "query parameters are not permitted in the URL")


def _validate_service_path(found: Findings, text: str, path: str) -> None:
    if text in ("", "/"):
        return
    if not text.startswith("/"):
        found.invalid(path, text, "must start with a '/'")
    for index, segment in enumerate(text[1:].removesuffix("/").split("/")):
        if not segment:
            found.invalid(path, text, f"segment[{index}] may not be empty")
        elif problem := names.dns_subdomain(segment):
            found.invalid(path, text, f"segment[{index}]: {problem}")


def validate_match_conditions(
    found: Findings, conditions: Sequence[admission.MatchCondition], path: str
) -> None:
    """Checks the conditions of a webhook or a policy."""
    if len(conditions) > _CONDITIONS_MAX:
        found.too_many(path, len(conditions), _CONDITIONS_MAX)
    seen = set[str]()
    for item_path, condition in each(path, conditions):
        present(found, f"{item_path}.expression", condition.expression.strip())
        if found.check_required(f"{item_path}.name", condition.name, names.qualified_name):
            found.unique(f"{item_path}.name", condition.name, seen)


def validate_expressions(found: Findings, obj: Any) -> None:
    """Compiles the CEL expressions of a policy or a webhook configuration. CEL is loaded only if needed."""
    has_expressions = not hasattr(obj, "webhooks") or any(hook.matchConditions for hook in obj.webhooks)
    if found.compiles and has_expressions:
        from orchestra.objects.validation.expressions import validate_cel_expressions

        validate_cel_expressions(found, obj)


def validate_match_resources(found: Findings, match: admission.MatchResources, path: str) -> None:
    """Checks the MatchResources of an admission policy or its binding."""
    _validate_match_fields(found, match, path)
    for field in ("resourceRules", "excludeResourceRules"):
        for rule_path, rule in each(f"{path}.{field}", getattr(match, field)):
            seen = set[str]()
            for name_path, name in each(f"{rule_path}.resourceNames", rule.resourceNames):
                found.check(name_path, name, names.path_segment)
                found.unique(name_path, name, seen)
            _validate_rule(found, rule.ruleWithOperations, rule_path)


def _validate_match_fields(found: Findings, match: _Webhook | admission.MatchResources, path: str) -> None:
    found.choice(path, match, "matchPolicy", ("Equivalent", "Exact"))
    for field in _SELECTORS:
        validate_label_selector(found, getattr(match, field), f"{path}.{field}")


def _validate_rule(found: Findings, rule: admission.RuleWithOperations, path: str) -> None:
    wildcard_alone(found, f"{path}.operations", rule.operations, "operations")
    for item_path, operation in each(f"{path}.operations", rule.operations):
        choice(found, item_path, operation, ("*", "CONNECT", "CREATE", "DELETE", "UPDATE"))
    wildcard_alone(found, f"{path}.apiGroups", rule.rule.apiGroups, "API groups")
    wildcard_alone(found, f"{path}.apiVersions", rule.rule.apiVersions, "API versions")
    for item_path, version in each(f"{path}.apiVersions", rule.rule.apiVersions):
        present(found, item_path, version)
    _validate_rule_resources(found, rule.rule.resources, f"{path}.resources")
    found.choice(path, rule.rule, "scope", ("*", "Cluster", "Namespaced"))


def _validate_rule_resources(found: Findings, resources: Sequence[str], path: str) -> None:
    """Checks a rule's `resources`, in which no entry may be covered by a wildcard entry."""
    present(found, path, resources)
    earlier = set[str]()
    for item_path, text in each(path, resources):
        resource, slash, subresource = text.partition("/")
        if present(found, item_path, text) and slash:
            for wildcard in (f"{resource}/*", f"*/{subresource}"):
                if wildcard in earlier:
                    found.invalid(item_path, text, f"if '{wildcard}' is present, must not specify {text}")
        earlier.add(text)
    if "*/*" in earlier and len(resources) > 1:
        found.invalid(path, list(resources), "if '*/*' is present, must not specify other resources")
    # Kubernetes looks only at the last name without a subresource, and manifests rely on that.
    without_subresource = [text for text in resources if text and "/" not in text]
    if "*" in earlier and without_subresource[-1] != "*":
        detail = "if '*' is present, must not specify other resources without subresources"
        found.invalid(path, list(resources), detail)
