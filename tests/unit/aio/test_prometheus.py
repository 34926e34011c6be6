"""The encoding of a scrape."""

import asyncio

from prometheus_client.parser import text_string_to_metric_families

from orchestra.aio.prometheus import Metrics


def test_names_types_and_bounds_stay_as_they_were_given():
    metrics = Metrics(timestamp=1.5)
    metrics.counter("evictions", "a", 2)
    metrics.gauge("inodes_total", "b", 3)
    metrics.histogram("seconds", "c", (1,), [1, 2], 9)
    assert metrics.text().splitlines() == [
        *("# HELP evictions a", "# TYPE evictions counter", "evictions 2.0 1500"),
        *("# HELP inodes_total b", "# TYPE inodes_total gauge", "inodes_total 3.0 1500"),
        *("# HELP seconds c", "# TYPE seconds histogram"),
        *('seconds_bucket{le="1"} 1.0 1500', 'seconds_bucket{le="+Inf"} 3.0 1500'),
        *("seconds_count 3.0 1500", "seconds_sum 9.0 1500"),
    ]


async def test_a_large_family_is_encoded_whole_without_blocking():
    labels = [{"pod": str(number), "node": "n"} for number in range(3000)]
    labels += [{"node": "n", "pod": "swapped"}, {"device": "sda"}]
    metrics = Metrics()
    for each in labels:
        metrics.gauge("pods", "a", 1, **each)
    await Metrics().encode()
    encoding = asyncio.create_task(metrics.encode())
    await asyncio.sleep(0)
    assert not encoding.done()
    (family,) = text_string_to_metric_families((await encoding).decode())
    assert [sample.labels for sample in family.samples] == labels
