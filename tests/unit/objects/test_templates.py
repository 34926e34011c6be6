"""Comparison of pod templates, and the requests that servers added to them."""

import pytest

from orchestra.objects.codec import from_json
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.templates import template_of
from orchestra.objects.workloads.templates import same_template
from orchestra.pb import apps, core


def template(**resources):
    containers = [{"name": "a", "resources": resources}]
    made, violations = from_json(core.PodTemplateSpec, {"spec": {"containers": containers}})
    assert violations == []
    return made


def requests(made):
    return {name: value.string for name, value in made.spec.containers[0].resources.requests.items()}


@pytest.mark.parametrize(
    "kind", [apps.Deployment, apps.ReplicaSet, core.ReplicationController, core.PodTemplate]
)
def test_requests_default_to_limits_in_pods_only(kind):
    limited = template(limits={"cpu": "1"})
    obj = kind()
    template_of(obj).CopyFrom(limited)
    set_defaults(obj)
    assert requests(template_of(obj)) == {}
    pod = core.Pod(spec=limited.spec)
    set_defaults(pod)
    assert requests(pod) == {"cpu": "1"}


def test_templates_of_equal_pods_are_the_same():
    copied = template(limits={"cpu": "1"}, requests={"cpu": "1"})
    copied.metadata.labels["pod-template-hash"] = "x"
    assert same_template(template(limits={"cpu": "1"}), copied)
    assert not same_template(template(limits={"cpu": "2"}), copied)
    assert not same_template(template(limits={"cpu": "1"}, requests={"cpu": "500m"}), copied)
