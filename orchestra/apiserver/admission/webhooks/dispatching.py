"""Calls the admission webhooks that match a request: mutating ones in sequence, validating ones concurrently.

They run after the CEL admission policies. This module also applies their patches.
"""

import asyncio
import json
import random
from typing import TYPE_CHECKING, Any, cast

from orchestra.aio.loading import import_in_thread
from orchestra.apiserver.admission.attributes import Attributes, Json, internal_error
from orchestra.apiserver.admission.contract import Reinvocation, run_in_thread_if_long
from orchestra.apiserver.admission.matching import matching_resource
from orchestra.apiserver.admission.reviewing import Reviewer
from orchestra.apiserver.admission.webhooks.calling import WebhookCaller, audit_key, values_max
from orchestra.apiserver.admission.webhooks.hooks import Hook, WebhookIndex
from orchestra.apiserver.extension_client import ExtensionClient
from orchestra.apiserver.turns import waiting_for_webhook
from orchestra.base.errors import ApiError, BadRequest, Invalid
from orchestra.base.excused_waits import excused_wait
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.patches import json_patch
from orchestra.objects.patches.operations import ADMISSION_COPIES_BYTES_MAX
from orchestra.objects.patches.values import exceeds_size
from orchestra.objects.syntax.json_values import check_depth_and_size

if TYPE_CHECKING:
    from orchestra.pb import admissionregistration


class WebhookReviewer(Reviewer):
    """Dispatches requests to the admission webhooks. A master has one instance for all writes."""

    def __init__(self, remote: ExtensionClient, rng: random.Random) -> None:
        self.calls = WebhookCaller(remote, rng)
        # The index that the last request used. A different one means that the configurations have changed.
        self._last_index: WebhookIndex | None = None

    def wants(self, attributes: Attributes) -> bool:
        """Returns whether the rules of some webhook match the request."""
        hooks = attributes.snapshot.memoized(WebhookIndex)
        if hooks is not self._last_index:
            self._last_index = hooks
            self.calls.keep_only({each.key for each in hooks.all})
        return any(
            matching_resource(each.rules, each.is_equivalent, attributes)
            for each in hooks.candidates(attributes)
        )

    async def mutate(self, attributes: Attributes, reinvocation: Reinvocation) -> None:
        for hook in attributes.snapshot.memoized(WebhookIndex).candidates(attributes):
            if not (hook.is_mutating and reinvocation.is_due(hook)):
                continue
            resource = await _resource_if_matching(hook, attributes)
            if resource is not None:
                has_changed = await self._call_mutating(hook, attributes, resource, reinvocation.round)
                spec = cast("admissionregistration.MutatingWebhook", hook.spec)
                reinvocation.record_step(hook, spec.reinvocationPolicy, has_changed=has_changed)

    async def _call_mutating(
        self, hook: Hook, attributes: Attributes, resource: Resource, round_: int
    ) -> bool:
        """Calls a webhook and applies its patch. Returns whether the object has changed."""
        identity: Json = {"configuration": hook.configuration, "webhook": hook.name}
        has_changed = False
        await attributes.check_preconditions()
        try:
            with attributes.author.waiting(), waiting_for_webhook(), excused_wait():
                operations = await self.calls.call(hook, attributes, resource, round_)
            if operations:
                has_changed = await self._patch(hook, attributes, resource, operations)
                patch_record = {**identity, "patch": operations, "patchType": "JSONPatch"}
                # A patch may quote secret data from the object.
                attributes.annotate(
                    audit_key("patch", hook, round_), _compact_json(patch_record), quoted=resource.stored
                )
        finally:
            attributes.annotate(
                audit_key("mutation", hook, round_), _compact_json({**identity, "mutated": has_changed})
            )
        return has_changed

    async def _patch(
        self, hook: Hook, attributes: Attributes, resource: Resource, operations: list[Json]
    ) -> bool:
        """Applies a webhook's JSON patch to the request's object. Returns whether the object has changed."""
        before, _ = await attributes.documents(resource)
        if before is None:
            why = "attempted to modify the object, which is not supported for this operation"
            raise internal_error(f'admission webhook "{hook.name}" {why}')
        is_long = (
            attributes.is_large
            or exceeds_size(operations, OFFLOAD_THRESHOLD_BYTES)
            or any(each.get("op") == "copy" for each in operations)
        )

        def patched() -> Any:
            after = json_patch(before, operations, copies_max=ADMISSION_COPIES_BYTES_MAX)
            check_depth_and_size(after, "the patched object", values_max(resource))
            return after

        try:
            if (after := await run_in_thread_if_long(is_long, patched)) == before:
                return False
            await attributes.replace_object(resource, after, is_long=is_long)
        except (BadRequest, Invalid) as error:
            raise internal_error(
                f'the patch of admission webhook "{hook.name}" of the {hook.kind.kind} '
                f'"{hook.configuration}" does not apply: {error.message[:2048]}'
            ) from None
        return (await attributes.documents(resource))[0] != before

    async def validate(self, attributes: Attributes) -> None:
        matching: list[tuple[Hook, Resource]] = []
        for hook in attributes.snapshot.memoized(WebhookIndex).candidates(attributes):
            if not hook.is_mutating:
                resource = await _resource_if_matching(hook, attributes)
                if resource is not None:
                    matching.append((hook, resource))
        if not matching:
            return
        await attributes.check_preconditions()
        errors: list[ApiError] = []

        async def call(hook: Hook, resource: Resource) -> None:
            try:
                await self.calls.call(hook, attributes, resource)
            except ApiError as error:
                errors.append(error)

        with attributes.author.waiting(), waiting_for_webhook(), excused_wait():
            for _, resource in matching:
                # This caches the objects' encoded JSON, so that the concurrent calls do not each encode them.
                await attributes.encoded_documents(resource)
            async with asyncio.TaskGroup() as tasks:
                for hook, resource in matching:
                    tasks.create_task(call(hook, resource))
        if errors:
            raise errors[0]


async def _resource_if_matching(hook: Hook, attributes: Attributes) -> Resource | None:
    """Returns the API version in which a webhook gets the request, or None if the webhook does not match."""
    resource = matching_resource(hook.rules, hook.is_equivalent, attributes)
    if resource is None or not await hook.selectors.matches(attributes):
        return None
    if not hook.spec.matchConditions:
        return resource
    await import_in_thread("orchestra.apiserver.admission.expressions")
    from orchestra.apiserver.admission.expressions import conditions_hold

    with attributes.author.waiting(), waiting_for_webhook():
        outcome = await conditions_hold(hook.spec.matchConditions, attributes, resource)
    # Unlike in Kubernetes, a write that registers a node ignores a webhook's failure whatever its
    # failurePolicy, since the webhook's pod may be on that node. Only such a write has a total time limit
    # for its webhooks, `webhook_budget_seconds`.
    is_node_registration = attributes.author.webhook_budget_seconds is not None
    # A string is the message of an evaluation error.
    if isinstance(outcome, str) and not hook.fails_open and not is_node_registration:
        raise attributes.forbidden(outcome)
    return resource if outcome is True else None


def _compact_json(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))
