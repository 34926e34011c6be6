"""Short ways to write pods with rules of affinity and spread, and clusters with zones."""

from orchestra.control.scheduling.model.pod_shape import shape_of
from orchestra.pb import core
from tests.unit.control.scheduling.algorithm.test_cycle import cluster, node

HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"


def _affinity(side, app, key, weight, fields):
    term = {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key, **fields}
    terms = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    if weight:
        terms = {
            "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": weight, "podAffinityTerm": term}]
        }
    return core.PodSpec(affinity={side: terms})


def near(app, key=HOST, weight=0, **fields):
    return _affinity("podAffinity", app, key, weight, fields)


def apart(app, key=HOST, weight=0, **fields):
    return _affinity("podAntiAffinity", app, key, weight, fields)


def spread(app, key=ZONE, **fields):
    given = {
        "labelSelector": {"matchLabels": {"app": app}},
        "maxSkew": 1,
        "whenUnsatisfiable": "DoNotSchedule",
    }
    return core.PodSpec(topologySpreadConstraints=[{**given, "topologyKey": key, **fields}])


def labelled(app, *rules, namespace="default", owner="", labels=None, **requests):
    made = core.Pod(metadata={"namespace": namespace, "labels": {"app": app, **(labels or {})}})
    if owner:
        made.metadata.ownerReferences.add(uid=owner, controller=True)
    container = made.spec.containers.add(name="c", command=["sleep", "1"])
    for resource, quantity in requests.items():
        container.resources.requests[resource].string = quantity
    for each in rules:
        made.spec.MergeFrom(each)
    return made


def shape(*words, **options):
    return shape_of(labelled(*words, **options))


def in_zone(name, **options):
    """A node such as a1 is in the zone a. One whose name begins with x is in none."""
    return node(name, labels={HOST: name, **({} if name[0] == "x" else {ZONE: name[0]})}, **options)


def zoned(*names):
    return cluster(*map(in_zone, names))
