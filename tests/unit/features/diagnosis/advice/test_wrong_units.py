"""The recognition of a quantity whose unit is the mistake."""

import pytest

from orchestra.features.diagnosis.control.advice.wrong_units import find_wrong_units
from orchestra.pb import core

LARGEST = {"cpu": 4000, "memory": 8 << 30, "ephemeral-storage": 30 << 30}


def found(resource, request, limit="", largest=LARGEST):
    spec = core.PodSpec()
    resources = spec.containers.add(name="web").resources
    resources.requests[resource].string = request
    if limit:
        resources.limits[resource].string = limit
    return find_wrong_units(spec, largest)


@pytest.mark.parametrize(
    ("resource", "written", "corrected"),
    [
        ("cpu", "500", "500m"),
        ("cpu", "1k", "1"),
        ("cpu", "250M", "250m"),
        ("cpu", "250Mi", "250m"),
        ("memory", "512Gi", "512Mi"),
        ("memory", "1Ti", "1Gi"),
        ("memory", "256G", "256M"),
        ("memory", "512m", "512Mi"),
        ("memory", "512", "512Mi"),
        ("memory", "2", "2Gi"),
        ("ephemeral-storage", "500Gi", "500Mi"),
    ],
)
def test_a_request_and_its_limit_are_corrected(resource, written, corrected):
    (wrong,) = found(resource, written, limit=written)
    assert (wrong.request, wrong.limit) == (corrected, corrected)
    assert wrong.sentence.endswith(f"probably means {corrected}.")


@pytest.mark.parametrize(
    "quantities",
    [
        ("cpu", "500m"),
        ("cpu", "32"),
        ("cpu", "50k"),
        ("memory", "0"),
        ("memory", "48Gi"),
        ("memory", "4", "1Gi"),
    ],
)
def test_no_unit_is_guessed_without_a_plausible_correction(quantities):
    assert found(*quantities) == []


@pytest.mark.parametrize("largest", [{}, {"cpu": 64_000}])
def test_a_large_request_is_judged_by_the_nodes(largest):
    assert found("cpu", "100", largest=largest) == []


def test_500_cores_are_a_mistake_also_among_large_nodes():
    assert found("cpu", "500", largest={"cpu": 192_000})[0].request == "500m"
