"""Calls one admission webhook, applies its failurePolicy, and keeps statistics for metrics and diagnosis."""

import asyncio
import random
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.aio.long_work import CURRENT_FLOW_ACCOUNT, LongStepPacer, compute_in_thread_if
from orchestra.apiserver.admission.attributes import Attributes, Json, internal_error
from orchestra.apiserver.admission.webhooks import reviews
from orchestra.apiserver.admission.webhooks.hooks import Hook, HookKey, WebhookIndex
from orchestra.apiserver.extension_client import ExtensionClient, FailureCause, RemoteError
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES
from orchestra.base.uuids import uuid4_of
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.strategies.strategy import strategy_of

log = get_logger("admission")

# The limit of concurrent calls of one webhook; further calls wait. The HTTP client allows more than this for
# one server, so that other webhooks on the same server can still be called.
CONCURRENT_CALLS_MAX: Final = 96
# Reviews with larger objects are encoded one at a time, with pauses, because many webhooks may be called at
# once and the encoding blocks the event loop.
_LARGE_REVIEW_BYTES: Final = 256 << 10
# A call ends this long before the deadline of the write's author, who then learns which webhook was slow.
_MARGIN_SECONDS: Final = 0.25
# The limit on the JSON values in a patch is this or `values_max`, whichever is higher.
_PATCH_VALUES: Final = 50_000


class CallFailure(NamedTuple):
    """A failed call of a webhook."""

    why: FailureCause
    message: str
    # When the call failed, by the event loop's clock.
    at: float


@dataclass(slots=True)
class WebhookState:
    """One master's concurrency limit and statistics for one webhook."""

    call_slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(CONCURRENT_CALLS_MAX))
    # The number of calls by (operation, outcome). An outcome is "allowed", "denied", "failed" or "ignored".
    outcomes: Counter[tuple[str, str]] = field(default_factory=Counter)
    # The total duration of all calls.
    seconds: float = 0
    # The latest failure, or None if a call has succeeded since.
    failure: CallFailure | None = None


class WebhookCaller:
    """Makes the webhook calls of one master, and keeps a `WebhookState` for each configured webhook."""

    def __init__(self, remote: ExtensionClient, rng: random.Random) -> None:
        # The state of each webhook that has been called.
        self.records: dict[HookKey, WebhookState] = {}
        # Makes tasks encode their large reviews one at a time, with a pause before each.
        self._pacer = LongStepPacer()
        self._remote = remote
        self._rng = rng

    def keep_only(self, keys: Collection[HookKey]) -> None:
        """Forgets the webhooks that are no longer configured."""
        self.records = {key: state for key, state in self.records.items() if key in keys}

    async def call(
        self, hook: Hook, attributes: Attributes, resource: Resource, round_: int = 0
    ) -> list[Json]:
        """Sends a request to a webhook, and returns the operations of its JSON patch.

        round_: 0 for the first call of a mutating webhook, and 1 for its reinvocation.
        Raises: the webhook's denial; InternalError if the call fails and the failure is not ignored.
        """
        state = self.records.get(hook.key) or self.records.setdefault(hook.key, WebhookState())
        now = _now()
        author_seconds_left = attributes.author.seconds_left()
        # Only a write that registers a node has a time limit for all its webhooks together, which ends at
        # `webhook_deadline`. For any other write, that is infinite.
        seconds = min(hook.spec.timeoutSeconds, attributes.webhook_deadline - now)
        is_capped_by_author = (
            author_seconds_left is not None and author_seconds_left - _MARGIN_SECONDS < seconds
        )
        if author_seconds_left is not None and is_capped_by_author:
            seconds = author_seconds_left - _MARGIN_SECONDS
        outcome = "failed"
        try:
            response, operations = await self._send_review(hook, state, attributes, resource, seconds)
            outcome = "denied" if response.refusal else "allowed"
            state.failure = None
        except (RemoteError, reviews.InvalidResponse) as error:
            if isinstance(error, RemoteError):
                failure = CallFailure(error.why, f"failed to call webhook: {error}", _now())
            else:
                failure = CallFailure(FailureCause.BAD_ANSWER, str(error), _now())
            why = failure.why
            # A timeout is the webhook's fault only if the webhook had its full timeoutSeconds.
            if why is not FailureCause.TIMEOUT or seconds == hook.spec.timeoutSeconds:
                if state.failure is None:
                    log.warning("a webhook fails", webhook=hook.name, of=hook.configuration, why=error)
                state.failure = failure
            # A timeout caused by the author's deadline is not ignored, or an author could bypass the webhook
            # by setting a short deadline.
            may_pass = hook.fails_open and not (is_capped_by_author and why is FailureCause.TIMEOUT)
            # Unlike Kubernetes, Orchestra ignores the failure in two more cases, whatever the failurePolicy.
            # In both, refusing the write could keep a webhook's own pod from ever serving again:
            # 1. A node writes a pod's status or requests a service account token, and the namespace is one
            #    that has the Service of any webhook.
            webhooks = attributes.snapshot.memoized(WebhookIndex)
            is_needed_by_webhook_pod = webhooks.is_needed_by_webhook_pod(attributes)
            # 2. The write registers a node, on which the webhook's pod may run. Only such writes have
            #    `webhook_budget_seconds`, the length of the time limit above.
            is_node_registration = attributes.author.webhook_budget_seconds is not None
            if not (may_pass or is_needed_by_webhook_pod or is_node_registration):
                raise _call_failed_error(hook, failure) from None
            outcome = "ignored"
            prefix = "mutation" if hook.is_mutating else "validating"
            attributes.annotate(f"failed-open.{audit_key(prefix, hook, round_)}", hook.name)
            return []
        finally:
            state.outcomes[attributes.operation, outcome] += 1
            state.seconds += _now() - now
        for key, value in response.annotations:
            attributes.annotate(key, value)
        for warning in response.warnings:
            attributes.warn(warning)
        if response.refusal is not None:
            raise response.refusal
        return operations

    async def _send_review(
        self, hook: Hook, state: WebhookState, attributes: Attributes, resource: Resource, seconds: float
    ) -> tuple[reviews.ReviewResponse, list[Json]]:
        deadline = _now() + seconds
        uid = uuid4_of(self._rng.getrandbits(128))
        version = reviews.review_version(hook.spec.admissionReviewVersions)
        # Give up this request's seat in API Priority and Fairness while it waits for the webhook.
        CURRENT_FLOW_ACCOUNT.get().release_seat()
        try:
            async with asyncio.timeout(seconds):
                await state.call_slots.acquire()
        except TimeoutError:
            why = f"context deadline exceeded: {CONCURRENT_CALLS_MAX} earlier calls wait for their answers"
            raise RemoteError(FailureCause.TIMEOUT, why) from None
        try:
            new_and_old_json = await attributes.encoded_documents(resource)
            if sum(map(len, new_and_old_json)) > _LARGE_REVIEW_BYTES:
                await self._pacer.wait()
            body = reviews.encode_review(
                version, uid, attributes.admission_request(resource), *new_and_old_json
            )
            if (seconds := deadline - _now()) <= 0:
                raise RemoteError(FailureCause.TIMEOUT, "context deadline exceeded")
            # The size limit grows with the request, because some webhooks send the request back.
            limit = reviews.RESPONSE_BYTES + 2 * len(body)
            response_body = await self._remote.post(
                hook.spec.clientConfig, body, seconds=seconds, limit=limit
            )

            def read() -> tuple[reviews.ReviewResponse, list[Json]]:
                response = reviews.decode_response(
                    response_body, hook.name, version, uid, is_mutating=hook.is_mutating
                )
                if response.refusal is not None or not response.patch:
                    return response, []
                return response, reviews.parse_patch_operations(
                    response.patch, max(values_max(resource), _PATCH_VALUES)
                )

            is_large = len(response_body) > OFFLOAD_THRESHOLD_BYTES
            return await compute_in_thread_if(is_large, read, queue_name="decoding")
        finally:
            state.call_slots.release()


def values_max(resource: Resource) -> int:
    """Returns how many fields and list items an object may have after a patch."""
    return strategy_of(resource.stored).values_max


def audit_key(prefix: str, hook: Hook, round_: int) -> str:
    """Returns Kubernetes' audit annotation key for one call.

    `prefix` is for example "mutation" or "patch".
    """
    return f"{prefix}.webhook.admission.k8s.io/round_{round_}_index_{hook.index}"


def _call_failed_error(hook: Hook, failure: CallFailure) -> ApiError:
    from orchestra.apiserver.admission.webhooks import advice

    remedy = advice.remedy(hook, failure.why)
    return internal_error(
        f'failed calling webhook "{hook.name}": {failure.message.rstrip(".")}. '
        f'The webhook belongs to the {hook.kind.kind} "{hook.configuration}", '
        f"and {advice.describe_cause(hook.spec.clientConfig, failure.why)}. {remedy[0].upper()}{remedy[1:]}"
    )


def _now() -> float:
    return asyncio.get_running_loop().time()
