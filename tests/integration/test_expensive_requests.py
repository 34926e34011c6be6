"""What the cost fuzzer has found in the parts that need a socket or a process."""

import threading
from collections.abc import Iterator
from functools import partial

import pytest

from orchestra.aio.long_work import compute_in_thread
from orchestra.base.errors import BadRequest
from orchestra.master import pattern_worker
from orchestra.objects.cel import patterns
from orchestra.objects.inline_validation import TooSlowForInline, run_inline
from orchestra.objects.pattern_worker_hook import PatternWorker
from orchestra.objects.schemas.work_limit import ValidationBudget
from orchestra.pb import core
from scripts.cost_fuzzer.growing import grow
from tests.integration.clusters import cluster_of
from tests.unit.store.samples import metadata, pod


@pytest.fixture
def compiled_here(monkeypatch) -> Iterator[list[int]]:
    """Turns the worker on, as a master does. Yields the sizes of the patterns that this process compiles."""
    sizes: list[int] = []

    def note(frame, event, result):
        if event == "return" and frame.f_code is patterns.compile_with_re2.__code__:
            sizes.append(getattr(result, "programsize", 0))

    monkeypatch.setattr(PatternWorker, "ask", pattern_worker.compile_and_match)
    threading.setprofile(note)
    yield sizes
    threading.setprofile(None)


async def test_a_large_pattern_is_compiled_and_matched_by_the_worker(compiled_here):
    source = r"\pL{2,200}"
    with pytest.raises(TooSlowForInline):
        run_inline(lambda: patterns.compile_pattern(source, ValidationBudget().spend_on_pattern))

    def use():
        pattern = patterns.compile_pattern(source)
        return pattern.size, pattern.search("1äö"), pattern.search("1a"), list(pattern.find_all("äö 1 abc"))

    size, *found = await compute_in_thread(use, "schemas")
    assert size > 200_000
    assert found == [True, False, ["äö", "abc"]]
    assert compiled_here
    assert max(compiled_here) < 5000


@pytest.mark.exhaustive
async def test_a_pattern_that_takes_minutes_to_compile_is_refused(compiled_here):
    with pytest.raises(patterns.PatternError, match="takes too long to compile"):
        await compute_in_thread(partial(patterns.compile_pattern, "a{0,1000}" * 245), "schemas")
    assert await compute_in_thread(lambda: patterns.compile_pattern(r"\pL{1,150}").search("a"), "schemas")


async def test_grpc_refuses_too_many_values_and_takes_as_many_bytes():
    async with cluster_of(0) as (_, client):
        for count, said in (
            (50_000, 'pod "p" has more than 25000'),
            (200_000, "request has more than 300000"),
        ):
            large = pod("p")
            grow(large, "Pod:spec.containers", count, is_empty=True)
            with pytest.raises(BadRequest, match=said):
                await client.create(large, dry_run=True)
        await client.create(core.ConfigMap(metadata=metadata("a"), binaryData={"a": bytes(1_000_000)}))
