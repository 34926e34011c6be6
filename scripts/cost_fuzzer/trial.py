"""Carries out one input of the cost fuzzer: makes its objects, sends and uses them, and deletes them again."""

import asyncio
from typing import Any, Final

from orchestra.objects import kinds
from orchestra.objects.codec.wire import count_values
from orchestra.objects.copying import copy_of
from scripts.cost_fuzzer.calls import CALLS
from scripts.cost_fuzzer.extensions import EXTENSIONS
from scripts.cost_fuzzer.growing import base_object, grow
from scripts.cost_fuzzer.search import LARGE, SMALL, Input
from scripts.cost_fuzzer.sending import CUSTOM_FORMS, PATCH_FORMS, Answer, Sender, Sent

# A refusal with one of these texts says that a smaller input may pass.
_TOO_LARGE: Final = ("too large", "too many", "too long", "at most", "more than")
_SHRINKS_MAX: Final = 12
_SERVED_LOOKS: Final = 100


async def carry_out(sender: Sender, wanted: Input, name: str) -> tuple[Input, Answer]:
    """Sends an input, and smaller forms of it for as long as it is over a limit. Returns the last one."""
    if wanted.shape in CALLS:
        return wanted, await CALLS[wanted.shape](sender, wanted.size)
    tried = wanted
    for attempt in range(_SHRINKS_MAX):
        send = _send_extension if wanted.shape in EXTENSIONS else _send_grown
        answer = await send(sender, tried, f"{name}x{attempt}")
        is_over = any(words in answer.text.lower() for words in _TOO_LARGE)
        if not is_over or not SMALL < tried.size <= LARGE:
            break
        tried = tried._replace(size=tried.size * 2 // 3)
    return tried, answer


async def _send_grown(sender: Sender, tried: Input, name: str) -> Answer:
    points = tried.shape.split("+")
    base = base_object(kinds.BY_NAME[points[0].partition(":")[0]], name)

    def grown(count: int) -> Any:
        obj = copy_of(base)
        for point in points:
            grow(obj, point, count, is_empty=tried.is_empty)
        return obj

    count = tried.size
    if SMALL < count <= LARGE:
        # The size counts values, and an item may have several.
        values = [
            count_values(base.DESCRIPTOR, grown(items).SerializeToString(), LARGE) for items in (10, 20)
        ]
        count = count * 10 // max(10, values[1] - values[0])
    is_status = any(":status" in point for point in points)
    form = "merge" if is_status and tried.form not in PATCH_FORMS else tried.form
    sent = Sent(grown(count))
    # An enlarged name would not fit into a URL, so the request uses the original name and path.
    sent.name = base.metadata.name
    sent.path = Sent(base).path
    if form in PATCH_FORMS:
        await sender.write(Sent(base), "json")
    return await _write_and_use(sender, sent, tried._replace(form=form), "status" if is_status else "")


async def _send_extension(sender: Sender, tried: Input, name: str) -> Answer:
    make = EXTENSIONS[tried.shape]
    *needed, sent = map(Sent, make(name, tried.size))
    form = tried.form if sent.kind or tried.form in CUSTOM_FORMS else "json"
    try:
        for each in needed:
            answer = await sender.write(each, "json")
            if not answer.is_success:
                return answer
        for _ in range(_SERVED_LOOKS):
            if (await sender.rest("GET", f"{sent.collection}?limit=1")).is_success:
                break
            await asyncio.sleep(0.1)
        if form in PATCH_FORMS:
            await sender.write(Sent(make(name, 1)[-1]), "json")
        return await _write_and_use(sender, sent, tried._replace(form=form), "")
    finally:
        for each in reversed(needed):
            await sender.remove(each)


async def _write_and_use(sender: Sender, sent: Sent, tried: Input, subresource: str) -> Answer:
    async with sender.watching(sent):
        answer = await sender.write(sent, tried.form, dry_run=tried.is_dry_run, subresource=subresource)
        if answer.is_success and not tried.is_dry_run and tried.size > SMALL:
            await sender.masters.settle()
            await sender.use(sent)
        await sender.remove(sent)
    return answer
