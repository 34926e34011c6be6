"""The file of shapes."""

from pathlib import Path

import pytest

from orchestra.features.node_autoscaler.shapes import parse_shapes

GOOD = "name: pi, resources: {cpu: 4, memory: 1Gi}, max: 2"


def test_the_example_is_valid():
    (shape,) = parse_shapes((Path(__file__).parents[4] / "examples/node-shapes.yaml").read_text())
    assert (shape.name, shape.min_nodes, shape.max_nodes, shape.removable) == ("pi", 0, 2, True)


def test_values_stay_as_they_are_written_and_nothing_is_removable_unasked():
    (shape,) = parse_shapes(f"shapes: [{{{GOOD}, labels: {{v: 1.10, gpu: no}}, taints: ['a=b:NoSchedule']}}]")
    assert shape.labels == {"v": "1.10", "gpu": "no"}
    assert (shape.taints, shape.removable) == ((("a", "b", "NoSchedule"),), False)


@pytest.mark.parametrize(
    ("entries", "said"),
    [
        ("", "1 to 100 shapes"),
        ("{", "line 1"),
        ("pi", "must be a map"),
        (f"{{{GOOD}}}, {{{GOOD}}}", r'shapes\[1\]: the name "pi" is used twice'),
        (f"{{{GOOD}, maks: 1}}", '"maks" is not one of'),
        (f"{{{GOOD}, min: 3}}", "more than max"),
        (f"{{{GOOD}, min: -1}}", "must be a number"),
        (f"{{{GOOD}, removable: yes}}", "true or false"),
        (f"{{{GOOD}, taints: [gpu]}}", "KEY=VALUE:EFFECT"),
        (f"{{{GOOD}, labels: [a]}}", "must be a map"),
        (f"{{{GOOD}, labels: {{a.node-restriction.kubernetes.io/b: c}}}}", "cannot give itself"),
        ("{name: pi, resources: {cpu: 4, memory: 1Gi}}", "max is missing"),
        ("{name: Pi, resources: {cpu: 4}, max: 1}", "is not valid"),
        ("{name: pi, resources: {cpu: 4}, max: 1}", "cpu and memory"),
        ("{name: pi, resources: {cpu: 4, memory: 1GB}, max: 1}", "resources: memory"),
        ("{name: pi, resources: {gpu: 4}, max: 1}", "a name with a domain"),
    ],
)
def test_mistakes(entries: str, said: str):
    with pytest.raises(ValueError, match=said):
        parse_shapes(f"shapes: [{entries}]")
