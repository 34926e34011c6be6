"""Answers POST /compose/v1/plan, which converts a Compose file that was pasted into the dashboard.

It runs `worker.py` as a child process, and gives it the stored objects that the conversion needs, as far as
the caller may read them.
"""

import asyncio
import contextlib
import json
import pickle
import sys
from collections.abc import Sequence
from typing import Final

from orchestra.aio.long_work import CURRENT_FLOW_ACCOUNT
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.objects import list_bounded_page
from orchestra.api.rest.calls import RestCall
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, Forbidden, InternalError, NotFound, TooLarge
from orchestra.features.compose.api.pasting.limits import RequestLimit
from orchestra.features.compose.api.pasting.messages import ClusterFacts, ImageSettings, PlanRequest, Query
from orchestra.objects import kinds, names
from orchestra.objects.kinds import Kind
from orchestra.objects.network import ranges
from orchestra.objects.pods.dns import DEFAULT_DOMAIN
from orchestra.objects.selectors import Selector, parse_label_selector
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes

BODY_BYTES_MAX: Final = 256 << 10
# A child process that takes longer is killed.
_WORKER_SECONDS: Final = 30
# The limits for the stored objects of one kind, and for the plan as JSON.
_LISTED_MAX: Final = 5000
_LISTED_BYTES_MAX: Final = 16 << 20
_PLAN_BYTES_MAX: Final = 16 << 20
_JSON_TYPES: Final[dict[type, str]] = {str: "a string", bool: "true or false", dict: "an object"}


class ComposePlanner:
    """Serves the endpoint. It runs one child process at a time, and further requests wait."""

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        self._lock = asyncio.Lock()
        self._limit = RequestLimit("converting Compose files")

    async def answer(self, call: RestCall) -> HttpResponse:
        """Returns the `Plan` as JSON. A mistake in the Compose file is a note in it. Raises: ApiError."""
        namespace = call.query.text("namespace")
        # This keeps users without any rights from starting processes. `_facts` checks each kind later.
        if not await CALLER.get().may(Attributes("list", "", kinds.POD.plural, namespace)):
            where = f"in the namespace {namespace[:63]}" if namespace else "in all namespaces"
            raise Forbidden(f"you may not list pods {where}: enter a namespace that you may edit")
        request = parse_request(await call.read_body(), namespace)
        with self._limit.admit(CALLER.get().user.name):
            # While this request waits, it must not occupy a seat of API Priority and Fairness.
            CURRENT_FLOW_ACCOUNT.get().release_seat()
            async with self._lock:
                plan = await self._run_worker(request)
        return HttpResponse(200, (("content-type", "application/json"), ("cache-control", "no-store")), plan)

    async def _run_worker(self, request: PlanRequest) -> bytes:
        try:
            # -P keeps the working directory out of sys.path.
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-P", "-m", f"{__package__}.worker"),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                limit=_PLAN_BYTES_MAX,
            )
        except OSError as error:
            raise InternalError(f"this master cannot start the converter: {error.strerror}") from None
        assert process.stdin is not None
        assert process.stdout is not None
        limit = asyncio.timeout(_WORKER_SECONDS)
        try:
            async with limit:
                process.stdin.write(pickle.dumps(request))
                if query := (await _read_line(process.stdout)).strip():
                    process.stdin.write(pickle.dumps(await self._facts(json.loads(query))))
                plan = await _read_line(process.stdout)
                await process.wait()
                return plan
        except TimeoutError:
            if not limit.expired():
                raise
            raise TooLarge(
                f"converting took more than {_WORKER_SECONDS} s: use `orchestra compose up`"
            ) from None
        finally:
            process.stdin.close()
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                # The pipes must reach their end before `wait` returns, so the rest of the output is read.
                await process.stdout.read()
                await process.wait()

    async def _facts(self, query: Query) -> ClusterFacts:
        """Reads the objects of a query. Raises: Forbidden, TooLarge."""
        caller = CALLER.get()
        namespace = query["namespace"]
        by_name = {kind.kind: kind for kind in kinds.KINDS}
        found: list[tuple[str, bytes]] = []
        # With only a part of the namespace's objects, a plan could start a second writer on a volume.
        for name in query["kinds_inside"]:
            kind = by_name[name]
            await caller.require(Attributes("list", kind.group, kind.plural, namespace))
            found += await self._list(kind, namespace)
        selector = parse_label_selector(query["selector"])
        for name in query["kinds_outside"]:
            if await _may_list_all(by_name[name]):
                found += await self._list(by_name[name], "", selector)
        if await _may_list_all(kinds.NODE):
            found += await self._list(kinds.NODE, "")
        found += await self._related(namespace, found)
        return ClusterFacts(found, await self._cluster_domain())

    async def _list(
        self, kind: Kind, namespace: str, labels: Selector | None = None
    ) -> list[tuple[str, bytes]]:
        page = await list_bounded_page(
            self._objects, kind, namespace, _LISTED_MAX, _LISTED_BYTES_MAX, labels=labels
        )
        if page.continue_:
            raise TooLarge(f"there are too many {kind.plural} for the dashboard: use `orchestra compose up`")
        return [(kind.kind, item) for item in page.items]

    async def _related(self, namespace: str, found: Sequence[tuple[str, bytes]]) -> list[tuple[str, bytes]]:
        """Returns the Namespace, and the PersistentVolumes of its claims if the caller may list volumes."""
        wanted: list[tuple[Kind, str]] = [(kinds.NAMESPACE, namespace)]
        if await _may_list_all(kinds.PERSISTENT_VOLUME):
            claim_kind = kinds.PERSISTENT_VOLUME_CLAIM
            claims = (claim_kind.message.FromString(item) for name, item in found if name == claim_kind.kind)
            wanted += [
                (kinds.PERSISTENT_VOLUME, each.spec.volumeName) for each in claims if each.spec.volumeName
            ]
        related = []
        for kind, name in wanted:
            with contextlib.suppress(NotFound):
                related.append((kind.kind, (await self._objects.get(kind, "", name)).SerializeToString()))
        return related

    async def _cluster_domain(self) -> str:
        try:
            default = await self._objects.get(kinds.SERVICE_CIDR, "", ranges.KUBERNETES)
        except NotFound:
            return DEFAULT_DOMAIN
        return default.metadata.annotations.get(ranges.DOMAIN) or DEFAULT_DOMAIN


def parse_request(body: bytes, namespace: str) -> PlanRequest:
    """Checks and decodes a request's body and its parameter `namespace`. Raises: BadRequest."""
    if len(body) > BODY_BYTES_MAX:
        raise TooLarge(
            f"the file and its variables exceed {BODY_BYTES_MAX >> 10} KiB: use `orchestra compose up`"
        )
    try:
        request = PlanRequest(**json.loads(body), namespace=namespace)
    except (ValueError, TypeError, RecursionError):
        fields = ", ".join(field for field in PlanRequest._fields if field != "namespace")
        raise BadRequest(f"the body must be a JSON object with no other fields than {fields}") from None
    for field, default in PlanRequest._field_defaults.items():
        if not isinstance(getattr(request, field), type(default)):
            raise BadRequest(f"the field {field} must be {_JSON_TYPES[type(default)]}")
    if not all(each is None or _is_image_settings(each) for each in request.images.values()):
        raise BadRequest("each value of the field images must be a response of /compose/v1/image")
    if request.namespace and names.dns_label(request.namespace):
        raise BadRequest("a namespace has up to 63 lower-case letters, digits and hyphens")
    return request


def _is_image_settings(value: object) -> bool:
    if not isinstance(value, dict) or value.keys() - {"digest"} != ImageSettings.__required_keys__:
        return False
    lists = (value[key] for key in ImageSettings.__required_keys__)
    return isinstance(value.get("digest", ""), str) and all(
        isinstance(items, list) and all(isinstance(item, str) for item in items) for items in lists
    )


async def _may_list_all(kind: Kind) -> bool:
    return await CALLER.get().may(Attributes("list", kind.group, kind.plural))


async def _read_line(output: asyncio.StreamReader) -> bytes:
    try:
        line = await output.readline()
    except ValueError:
        raise TooLarge(
            "the project's objects are too large for the dashboard: use `orchestra compose up`"
        ) from None
    if not line.endswith(b"\n"):
        raise InternalError("the converter has failed: see the log of this master")
    return line
