"""Finds broken webhooks and APIServices.

The checks send each admission or conversion webhook a synthetic review, over the same path as a real write,
and read the conditions of the APIServices. They write nothing.
"""

import asyncio
import json
import shlex
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.admission.webhooks import advice, reviews
from orchestra.apiserver.admission.webhooks.hooks import Hook, WebhookIndex
from orchestra.apiserver.extension_client import FailureCause, RemoteError, failure_message, webhook_server
from orchestra.control.controllers.node import webhook_pods
from orchestra.features.diagnosis.control.check import CheckContext, check
from orchestra.features.diagnosis.control.permissions import right_to_list
from orchestra.objects.kinds import API_SERVICE, CUSTOM_RESOURCE_DEFINITION, POD, Kind
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.problems.problem import Problem, Severity
from orchestra.objects.workloads.applications import ObjectName

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import WebhookClientConfig
    from orchestra.pb import apiregistration

PROBE_SECONDS: Final = 5
# A webhook's failure in a real write is reported for this long, unless a later call has succeeded.
RECENT_FAILURE_SECONDS: Final = 60
_PROBES_AT_ONCE: Final = 128
_ANSWER_BYTES_MAX: Final = 1 << 20
# These HTTP statuses mean that no webhook is there. Any other response shows that the webhook is running.
_NO_WEBHOOK_STATUSES: Final = (404, 502, 503, 504)
# How many rules or resources a message lists.
_LISTED_MAX: Final = 6
# How many entries of one rule's `resources` are read for a message.
_RULE_RESOURCES_MAX: Final = 64
# The UID of the synthetic reviews, and the name of their user and their object.
_UID: Final = "00000000-0000-4000-8000-000000000000"
_NAME: Final = "orchestra-doctor"


@check("webhooks and APIServices", rest_seconds=30)
async def extensions(cluster: CheckContext) -> AsyncIterator[Problem]:
    for problem in await ExtensionChecks(cluster.objects).problems():
        yield problem


def _problem(
    kind: Kind,
    name: str,
    cause: str,
    remedy: str,
    *,
    hook: str = "",
    is_fatal: bool = False,
    is_quiet: bool = False,
) -> Problem:
    """A problem is fatal if it makes writes fail."""
    return Problem(
        "/".join(filter(None, (kind.kind.lower(), name, hook))),
        Severity.FATAL if is_fatal else Severity.WARNING,
        cause,
        remedy,
        subject=ObjectName("", name, kind.kind, kind.group),
        is_quiet=is_quiet,
        needs=(right_to_list(kind),),
    )


class ExtensionChecks:
    """One run of the checks."""

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        self._probe_slots = asyncio.Semaphore(_PROBES_AT_ONCE)

    async def problems(self) -> list[Problem]:
        """Returns the faults of admission webhooks, conversion webhooks and APIServices."""
        objects = self._objects
        configurations = await objects.review_dispatcher.configurations.refresh()
        hooks = configurations.memoized(WebhookIndex).all
        built_in_and_custom_kinds = objects.kinds.stored()
        # None for a built-in kind.
        definitions: list[Any] = [objects.kinds.definition(kind) for kind in built_in_and_custom_kinds]
        webhook_faults = await asyncio.gather(
            *(self._check_admission(each) for each in hooks if each.rules),
            *(self._check_conversion(each) for each in definitions if each and each.webhook is not None),
        )
        services = (await objects.list(API_SERVICE)).items
        return [
            *filter(None, webhook_faults),
            *(fault for each in services for fault in _api_service_faults(each)),
        ]

    async def _check_admission(self, hook: Hook) -> Problem | None:
        client = hook.spec.clientConfig
        title = f'webhook "{hook.name}" of {hook.kind.kind} "{hook.configuration}"'
        seconds = min(hook.spec.timeoutSeconds, PROBE_SECONDS)
        error = await self._probe(client, self._synthetic_review(hook), seconds) or self._recent_failure(hook)
        own_pods = await webhook_pods.self_admitted_pods(self._objects, hook)
        deadlock_phrase = ""
        if own_pods is not None:
            deadlock_phrase = "has to admit its own pods"
            if hook.spec.matchConditions:
                deadlock_phrase += ", unless its matchConditions leave them out"
        if error is None:
            if not deadlock_phrase:
                return None
            namespace = client.service.namespace
            return _problem(
                hook.kind,
                hook.configuration,
                f"{title} {deadlock_phrase}: once all of them are gone, no new one can be created",
                f"leave the namespace {namespace} out with a namespaceSelector: `orchestra edit "
                f"{hook.kind.singular} {shlex.quote(hook.configuration)}`",
                hook=hook.name,
                is_quiet=True,
            )
        effect = "lets these writes pass unchecked" if hook.fails_open else "blocks these writes"
        cause = f"{title} {_describe_failure(client, error)}. It {effect}: {_describe_writes(hook)}"
        if deadlock_phrase:
            cause += f". No new pod of it can start, because it {deadlock_phrase}"
        remedy = advice.bypass_advice(hook, error.why) if deadlock_phrase else advice.remedy(hook, error.why)
        return _problem(
            hook.kind, hook.configuration, cause, remedy, hook=hook.name, is_fatal=not hook.fails_open
        )

    async def _check_conversion(self, definition: Any) -> Problem | None:
        client = definition.webhook.clientConfig
        versions = definition.webhook.conversionReviewVersions
        request = {"uid": _UID, "desiredAPIVersion": definition.storage.api_version, "objects": []}
        version = f"apiextensions.k8s.io/{reviews.review_version(versions)}"
        review = {"kind": "ConversionReview", "apiVersion": version, "request": request}
        if (error := await self._probe(client, json.dumps(review).encode(), PROBE_SECONDS)) is None:
            return None
        return _problem(
            CUSTOM_RESOURCE_DEFINITION,
            definition.name,
            f'the conversion webhook of CustomResourceDefinition "{definition.name}" '
            f"{_describe_failure(client, error)}. Requests that need its objects in another version fail",
            advice.conversion_remedy(definition.name, client, error.why),
        )

    async def _probe(
        self, client_config: "WebhookClientConfig", review: bytes, seconds: float
    ) -> RemoteError | None:
        """Sends a review to a webhook. Returns why the webhook does not work, or None if it does."""
        send = self._objects.remote.send
        headers = [("content-type", "application/json")]
        time_and_size_limits: dict[str, Any] = {"seconds": seconds, "limit": _ANSWER_BYTES_MAX}
        async with self._probe_slots:
            try:
                server, path = webhook_server(client_config)
                try:
                    answer = await send(server, "POST", path, headers, review, **time_and_size_limits)
                except RemoteError as error:
                    if error.why is not FailureCause.REFUSED:
                        raise
                    # The cause is also REFUSED if the server closed the connection without a response, as
                    # when its handler crashes on the synthetic review. Any response to a GET shows it is up.
                    await send(server, "GET", path, **time_and_size_limits)
                    return None
            except RemoteError as error:
                return error
        if answer.status in _NO_WEBHOOK_STATUSES:
            return RemoteError(FailureCause.BAD_ANSWER, failure_message(answer))
        return None

    def _recent_failure(self, hook: Hook) -> RemoteError | None:
        """Returns a recent failure of a real call, if it is of a type that the probe may not reproduce."""
        # The outcome of this API server's calls for real writes. A success resets `failure` to None.
        record = self._objects.webhooks.calls.records.get(hook.key)
        failure = record.failure if record else None
        if failure is None or failure.why not in (FailureCause.BAD_ANSWER, FailureCause.TIMEOUT):
            return None
        age = asyncio.get_running_loop().time() - failure.at
        return (
            RemoteError(failure.why, f"{age:.0f} s ago: {failure.message}")
            if age < RECENT_FAILURE_SECONDS
            else None
        )

    def _synthetic_review(self, hook: Hook) -> bytes:
        """Returns the AdmissionReview of a dry-run create, for a matching resource or else for a pod."""
        matching = (
            each
            for each in self._objects.kinds.resources()
            if any(
                rule.matches_resource(each) and rule.matches_operation("CREATE", each.plural, subresource="")
                for rule in hook.rules
            )
        )
        target = next(matching, Resource(POD))
        metadata = {"name": _NAME, **({"namespace": "default"} if target.namespaced else {})}
        kind = {"group": target.group, "version": target.version, "kind": target.kind}
        resource = {"group": target.group, "version": target.version, "resource": target.plural}
        request = {
            "kind": kind,
            "requestKind": kind,
            "resource": resource,
            "requestResource": resource,
            "operation": "CREATE",
            "userInfo": {"username": _NAME},
            "dryRun": True,
            **metadata,
        }
        obj = {"apiVersion": target.api_version, "kind": target.kind, "metadata": metadata}
        supported_version = reviews.review_version(hook.spec.admissionReviewVersions)
        return reviews.encode_review(
            supported_version, _UID, request, obj=json.dumps(obj).encode(), old=b"null"
        )


def _describe_failure(client: "WebhookClientConfig", error: RemoteError) -> str:
    return f"does not work: {advice.describe_cause(client, error.why)} ({error})"


def _describe_writes(hook: Hook) -> str:
    """Describes the writes that a webhook matches, as in `create and update of pods, deployments.apps`."""
    descriptions = []
    for rule in hook.spec.rules:
        operations = " and ".join("any write" if each == "*" else each.lower() for each in rule.operations)
        resources = [
            _describe_resource(group, each)
            for group in rule.rule.apiGroups
            for each in rule.rule.resources[:_RULE_RESOURCES_MAX]
        ]
        descriptions.append(f"{operations} of {_join_first(resources, ', ')}")
    selectors = {"namespaces": hook.selectors.namespaces, "objects": hook.selectors.objects}
    limits = [f"{name} with {each}" for name, each in selectors.items() if not each.everything]
    return _join_first(descriptions, "; ") + (f" (only {' and '.join(limits)})" if limits else "")


def _describe_resource(group: str, resource: str) -> str:
    if resource in ("*", "*/*"):
        return "everything" if group == "*" else f"everything in {group or 'the core group'}"
    plural, slash, part = resource.partition("/")
    return resource if group in ("", "*") else f"{plural}.{group}{slash}{part}"


def _join_first(texts: Sequence[str], separator: str) -> str:
    more = len(texts) - _LISTED_MAX
    return separator.join(texts[:_LISTED_MAX]) + (f" and {more} more" if more > 0 else "")


def _api_service_faults(service: "apiregistration.APIService") -> Iterator[Problem]:
    spec = service.spec
    name = service.metadata.name
    namespace = shlex.quote(spec.service.namespace)
    for each in service.status.conditions:
        if (each.type, each.status) == ("Available", "False"):
            yield _problem(
                API_SERVICE,
                name,
                f'APIService "{name}" is not available: {each.message or each.reason}. Requests for '
                f"{spec.group}/{spec.version} fail, and tools that discover the API complain",
                f"fix its server (see `orchestra get pods -n {namespace}`), "
                f"or remove it with `orchestra delete apiservice {name}`",
            )
