"""Calls the admission webhooks that match a request: mutating ones in sequence, validating ones concurrently.

`WebhookReviewer` is the last dynamic admission step of a write (see `../reviewing.py`). It also applies the
webhooks' patches and implements `reinvocationPolicy`. A "form" (a `Resource`) is the API group and version in
which a webhook gets the request's objects.
"""

import asyncio
import json
import random
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, cast

from orchestra.aio.loading import import_in_thread
from orchestra.base.errors import ApiError, BadRequest, Invalid
from orchestra.base.offloading import LONG_BYTES
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.patches import json_patch
from orchestra.objects.patches.values import is_longer
from orchestra.objects.syntax.json_values import check_tree
from orchestra.store.objects.admission.attributes import Attributes, Json
from orchestra.store.objects.admission.contract import run
from orchestra.store.objects.admission.matching import matching_form
from orchestra.store.objects.admission.reviewing import Reviewer
from orchestra.store.objects.admission.webhooks.calling import Calls, annotation, internal, values_max
from orchestra.store.objects.admission.webhooks.hooks import Hook, Hooks
from orchestra.store.objects.extension_client import Remote

if TYPE_CHECKING:
    from orchestra.pb import admissionregistration

# How many bytes the "copy" operations in the patch of one webhook may copy.
_COPIES_BYTES_MAX = 128 << 10


class Webhooks(Reviewer):
    """Dispatches requests to the admission webhooks. All ObjectStores of a master share one instance."""

    def __init__(self, remote: Remote, rng: random.Random) -> None:
        self.calls = Calls(remote, rng)
        # The index that the last request used. A different one means that the configurations have changed.
        self._known: Hooks | None = None

    def wants(self, attributes: Attributes) -> bool:
        hooks = attributes.configured.derived(Hooks)
        if hooks is not self._known:
            self._known = hooks
            self.calls.keep_only({each.key for each in hooks.all})
        return any(
            matching_form(each.rules, each.is_equivalent, attributes) for each in hooks.covering(attributes)
        )

    async def mutate(self, attributes: Attributes, again: Callable[[], Awaitable[None]]) -> None:
        hooks = [
            each for each in attributes.configured.derived(Hooks).covering(attributes) if each.is_mutating
        ]
        # The webhooks with `reinvocationPolicy: IfNeeded` that have been called.
        content: set[Hook] = set()
        # The subset after whose call the object has changed. They are called again in the second round.
        due: set[Hook] = set()
        has_changed = False
        for round_ in (0, 1):
            for hook in hooks:
                if round_ and hook not in due:
                    continue
                form = await _matching(hook, attributes)
                if form is None:
                    continue
                if await self._mutate_by(hook, attributes, form, round_):
                    has_changed = True
                    due |= content
                if cast("admissionregistration.MutatingWebhook", hook.spec).reinvocationPolicy == "IfNeeded":
                    content.add(hook)
            if round_ or not has_changed:
                return
            before = attributes.obj
            await again()
            if attributes.obj != before:
                due |= content

    async def _mutate_by(self, hook: Hook, attributes: Attributes, form: Resource, round_: int) -> bool:
        """Calls a webhook and applies its patch. Returns whether the object has changed."""
        about: Json = {"configuration": hook.configuration, "webhook": hook.name}
        has_changed = False
        await attributes.confirm()
        try:
            with attributes.author.waiting():
                operations = await self.calls.call(hook, attributes, form, round_)
            if operations:
                has_changed = await self._patch(hook, attributes, form, operations)
                shown = {**about, "patch": operations, "patchType": "JSONPatch"}
                attributes.annotate(annotation("patch", hook, round_), _text(shown), quoted=form.stored)
        finally:
            attributes.annotate(
                annotation("mutation", hook, round_), _text({**about, "mutated": has_changed})
            )
        return has_changed

    async def _patch(
        self, hook: Hook, attributes: Attributes, form: Resource, operations: list[Json]
    ) -> bool:
        """Applies a webhook's JSON patch to the request's object. Returns whether the object has changed."""
        before, _ = await attributes.objects(form)
        if before is None:
            why = "attempted to modify the object, which is not supported for this operation"
            raise internal(f'admission webhook "{hook.name}" {why}')
        is_long = (
            attributes.is_large
            or is_longer(operations, LONG_BYTES)
            or any(each.get("op") == "copy" for each in operations)
        )

        def patched() -> Any:
            after = json_patch(before, operations, copies_max=_COPIES_BYTES_MAX)
            check_tree(after, "the patched object", values_max(form))
            return after

        try:
            if (after := await run(is_long, patched)) == before:
                return False
            await attributes.replace(form, after, is_long=is_long)
        except (BadRequest, Invalid) as error:
            raise internal(
                f'the patch of admission webhook "{hook.name}" of the {hook.kind.kind} '
                f'"{hook.configuration}" does not apply: {error.message[:2048]}'
            ) from None
        return (await attributes.objects(form))[0] != before

    async def validate(self, attributes: Attributes) -> None:
        matching: list[tuple[Hook, Resource]] = []
        for hook in attributes.configured.derived(Hooks).covering(attributes):
            if not hook.is_mutating:
                form = await _matching(hook, attributes)
                if form is not None:
                    matching.append((hook, form))
        if not matching:
            return
        await attributes.confirm()
        errors: list[ApiError] = []

        async def call(hook: Hook, form: Resource) -> None:
            try:
                await self.calls.call(hook, attributes, form)
            except ApiError as error:
                errors.append(error)

        with attributes.author.waiting():
            for _, form in matching:
                # Fill the cache first, so that concurrent calls do not each convert the same objects.
                await attributes.encoded(form)
            async with asyncio.TaskGroup() as calls:
                for hook, form in matching:
                    calls.create_task(call(hook, form))
        if errors:
            raise errors[0]


async def _matching(hook: Hook, attributes: Attributes) -> Resource | None:
    """Returns the form in which a webhook gets the request, or None if the webhook does not match."""
    form = matching_form(hook.rules, hook.is_equivalent, attributes)
    if form is None or not await hook.selectors.select(attributes):
        return None
    if not hook.spec.matchConditions:
        return form
    expressions = await import_in_thread("orchestra.store.objects.admission.expressions")
    with attributes.author.waiting():
        held = await expressions.conditions_hold(hook.spec.matchConditions, attributes, form)
    # A string is an evaluation error. Authors with a time budget for webhooks ignore all webhook failures.
    if isinstance(held, str) and not hook.fails_open and attributes.author.patience is None:
        raise attributes.forbidden(held)
    return form if held is True else None


def _text(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))
