"""The kinds that are stored and that nothing acts on. Verdicts, defaults and cells are those of Kubernetes 1.34."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.errors import BadRequest
from orchestra.objects.codec import from_json, from_manifest, served_text, to_json, to_manifest
from orchestra.objects.codec.zero_values import same
from orchestra.objects.generic import lifecycle
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.table import column_definitions, rows
from orchestra.objects.generic.validation import validate_create, validate_update
from orchestra.objects.kinds import BY_NAME, EVENT, KINDS, POD, SERVICE_ACCOUNT
from orchestra.objects.kinds.resources import view_named
from orchestra.objects.manifests import load_documents
from orchestra.pb import apiextensions, core, events
from tests.unit.objects.inert_kinds import PATH, decoded, manifest, manifests

NOW_NS = 1_700_000_000 * 10**9
GONE = object()
AUTOSCALERS = view_named("hpa.v1.autoscaling")
EVENTS = view_named("events.events.k8s.io")
SCHEMA = "spec.versions.0.schema.openAPIV3Schema"
FIELDS = f"{SCHEMA}.properties.spec.properties"


def steps(path):
    return [int(step) if step.isdigit() else step for step in path.split(".")]


def at(data, path):
    for step in steps(path):
        data = data[step]
    return data


def changed(kind, path, value):
    data = manifest(kind)
    parent, _, last = path.rpartition(".")
    holder = at(data, parent) if parent else data
    if value is GONE:
        del holder[steps(last)[0]]
    else:
        holder[steps(last)[0]] = value
    return data


def created(data):
    obj = decoded(data)
    set_defaults(obj)
    return lifecycle.prepare_create(obj, now_ns=NOW_NS, uid="1", name_suffix="bcdfg")


def test_all_of_them_load_from_a_manifest():
    result = load_documents(PATH.read_bytes(), "all.yaml")
    assert (result.problems, len(result.objects)) == ((), 18)


@pytest.mark.parametrize(
    ("kind", "path", "value"),
    [
        ("HorizontalPodAutoscaler", "spec.minReplicas", 1),
        ("HorizontalPodAutoscaler", "spec.behavior.scaleUp.policies.0", {"type": "Pods", "value": 4, "periodSeconds": 15}),
        ("NetworkPolicy", "spec.policyTypes", ["Ingress", "Egress"]),
        ("NetworkPolicy", "spec.ingress.0.ports.0.protocol", "TCP"),
        ("CSIDriver", "spec.attachRequired", True),
        ("CSIDriver", "spec.seLinuxMount", False),
        ("FlowSchema", "spec.matchingPrecedence", 1000),
        ("PriorityLevelConfiguration", "spec.limited.limitResponse.queuing.queueLengthLimit", 50),
        ("MutatingWebhookConfiguration", "webhooks.0.reinvocationPolicy", "Never"),
        ("MutatingWebhookConfiguration", "webhooks.0.rules.0.scope", "*"),
        ("ValidatingWebhookConfiguration", "webhooks.0.objectSelector", {}),
        ("ValidatingAdmissionPolicyBinding", "spec.matchResources.matchPolicy", "Equivalent"),
        ("CustomResourceDefinition", "spec.names.listKind", "WidgetList"),
        ("CustomResourceDefinition", "status.storedVersions", ["v1"]),
        ("APIService", "spec.service.port", 443),
    ],
)  # fmt: skip
def test_defaults(kind, path, value):
    assert at(to_json(created(manifest(kind))), path) == value


@pytest.mark.parametrize(
    ("kind", "path", "value", "said"),
    [
        ("HorizontalPodAutoscaler", "spec.maxReplicas", 0, "must be greater than 0"),
        ("HorizontalPodAutoscaler", "spec.scaleTargetRef.apiVersion", "v1", "must specify API group"),
        ("HorizontalPodAutoscaler", "spec.metrics.0.type", "Pods", "metrics[0].pods: Required"),
        ("HorizontalPodAutoscaler", "spec.metrics.3.external.target.value", "1", "may not set both"),
        ("Ingress", "spec.rules.0.host", "10.0.0.1", "not an IP address"),
        ("Ingress", "spec.rules.0.http.paths.0.path", "/a/..", "cannot end with '/..'"),
        ("Ingress", "spec.rules.0.http.paths.0.pathType", GONE, "pathType must be specified"),
        ("Ingress", "spec.tls.0.hosts.0", "a.*.com", "wildcard"),
        ("IngressClass", "spec.controller", "front", "domain-prefixed path"),
        ("IngressClass", "spec.parameters.scope", GONE, "namespace: Forbidden"),
        ("NetworkPolicy", "spec.ingress.0.from.0.ipBlock.except.0", "fd00::/64", "strict subset"),
        ("NetworkPolicy", "spec.ingress.0.from.1", {}, "must specify a peer"),
        ("NetworkPolicy", "spec.egress.0.ports.0.endPort", 54, "non-numeric"),
        ("CSIDriver", "spec.tokenRequests.0.expirationSeconds", 599, "less than 10 minutes"),
        ("CSINode", "spec.drivers.0.nodeID", GONE, "nodeID: Required"),
        ("CSIStorageCapacity", "capacity", "-1", "greater than or equal to 0"),
        ("VolumeAttachment", "spec.source", {}, "exactly one of"),
        ("FlowSchema", "spec.matchingPrecedence", 1, "only the schema named 'exempt'"),
        ("FlowSchema", "spec.rules.0.subjects.1.kind", "Group", "user is forbidden"),
        ("FlowSchema", "spec.rules.0.nonResourceRules.0.nonResourceURLs.0", "/a*", "suffix matching"),
        ("PriorityLevelConfiguration", "spec.limited.limitResponse.queuing.handSize", 16, "at most 60 bits"),
        ("MutatingWebhookConfiguration", "webhooks.0.name", "example.com", "three segments"),
        ("MutatingWebhookConfiguration", "webhooks.0.clientConfig.service.path", "/a//b", "segment[1]"),
        ("ValidatingWebhookConfiguration", "webhooks.0.clientConfig.url", "http://localhost", "only allowed URL"),
        ("ValidatingWebhookConfiguration", "webhooks.0.rules.0.resources.0", "*/status", "'*/status' is present"),
        ("ValidatingAdmissionPolicy", "spec.variables.0.name", "in", "CEL identifier"),
        ("ValidatingAdmissionPolicyBinding", "spec.validationActions.1", "Warn", "both Deny and Warn"),
        ("CustomResourceDefinition", "spec.names.plural", "gadgets", "must be spec.names.plural"),
        ("CustomResourceDefinition", "spec.versions.0.storage", False, "exactly one version"),
        ("CustomResourceDefinition", f"{FIELDS}.count.type", GONE, "[count].type: Required"),
        ("CustomResourceDefinition", f"{FIELDS}.color.default", "blue", "Unsupported value"),
        ("CustomResourceDefinition", f"{FIELDS}.count.default", "1", "must be of type integer"),
        ("CustomResourceDefinition", f"{FIELDS}.count.$ref", "#/a", "$ref is not supported"),
        ("CustomResourceDefinition", f"{FIELDS}.open.not.type", "object", "to be structural"),
        ("CustomResourceDefinition", f"{FIELDS}.parts.items.required", GONE, "a default or be a required"),
        ("APIService", "spec.caBundle", "cGVt", "if caBundle is present"),
    ],
)  # fmt: skip
def test_mistakes(kind, path, value, said):
    assert said in "\n".join(map(str, validate_create(created(changed(kind, path, value)))))


@pytest.mark.parametrize(
    ("kind", "path", "value"),
    [
        ("IngressClass", "spec.controller", "example.com/other"),
        ("CSIDriver", "spec.attachRequired", False),
        ("CSINode", "spec.drivers.0.nodeID", "i-2"),
        ("CSIStorageCapacity", "nodeTopology", GONE),
        ("VolumeAttachment", "spec.nodeName", "n2"),
    ],
)
def test_what_cannot_change(kind, path, value):
    [violation] = validate_update(created(changed(kind, path, value)), created(manifest(kind)))
    assert violation.message.endswith("field is immutable")


ROWS = {
    "HorizontalPodAutoscaler": ["Deployment/web", "memory: <unknown>/1Gi, <unknown>/1k + 4 more...", "1", 5, 0, "0s"],
    "Ingress": ["front", "www.example.com", "", "80, 443", "0s"],
    "IngressClass": ["example.com/front", "Settings.example.com/front", "0s"],
    "CSIDriver": [True, True, False, "vault", False, "Persistent,Ephemeral", "0s"],
    "PriorityLevelConfiguration": ["Limited", 30, 16, 4, 50, "0s"],
    "MutatingAdmissionPolicy": [2, "v1/ConfigMap", "0s"],
    "MutatingAdmissionPolicyBinding": ["fill", "default/limits", "0s"],
    "ValidatingAdmissionPolicyBinding": ["small", "*/limits", "0s"],
    "APIService": ["default/shop", "Unknown", "0s"],
}  # fmt: skip


def cells(kind, obj, now_ns):
    return next(rows(kind, [obj], now_ns))


@pytest.mark.parametrize("kind", ROWS)
def test_cells(kind):
    assert json.dumps(cells(BY_NAME[kind], created(manifest(kind)), NOW_NS)[1:]) == json.dumps(ROWS[kind])


def test_every_kind_has_a_table_with_the_columns_of_kubernetes():
    for kind in KINDS:
        assert len(cells(kind, kind.new(), NOW_NS)) == len(column_definitions(kind))

    def header(kind):
        return "|".join(one["name"] + "*" * one["priority"] for one in column_definitions(kind))

    assert header(POD) == "Name|Ready|Status|Restarts|Age|IP*|Node*|Nominated Node*|Readiness Gates*"
    assert header(SERVICE_ACCOUNT) == "Name|Age"
    assert header(EVENT) == "Last Seen|Type|Reason|Object|Subobject*|Source*|Message|First Seen*|Count*|Name*"
    assert cells(EVENT, core.Event(message="said", count=2), NOW_NS)[6:9] == ["said", "<unknown>", 2]


def test_an_autoscaler_loses_nothing_in_its_first_version():
    data = manifest("HorizontalPodAutoscaler")
    stored = created(data)
    stored.status.conditions.add(type="AbleToScale", status="True")
    current = stored.status.currentMetrics.add(type="Resource").resource
    current.name, current.current.averageUtilization, current.current.averageValue.string = "cpu", 7, "5m"
    first = to_manifest(AUTOSCALERS.from_stored(stored))
    assert first["apiVersion"] == "autoscaling/v1"
    assert first["spec"]["targetCPUUtilizationPercentage"] == 60
    assert first["status"]["currentCPUUtilizationPercentage"] == 7
    notes = {
        key.partition("/")[2]: json.loads(text) for key, text in first["metadata"]["annotations"].items()
    }
    assert notes["metrics"][0] == {
        "type": "Resource",
        "resource": {"name": "memory", "targetAverageValue": "1Gi"},
    }
    assert notes["behavior"]["ScaleDown"]["Policies"] == [{"Type": "Pods", "Value": 1, "PeriodSeconds": 30}]
    assert same(decoded(first), stored)


anything = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(st.characters(), max_size=3),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(
                [field.json_name for field in apiextensions.JSONSchemaProps.DESCRIPTOR.fields]
                + ["resource", "object", "target", "targetValue", "ScaleUp", "Policies", "\ud800"]
            ),
            inner,
            max_size=4,
        )
    ),
    max_leaves=12,
)


@given(st.sampled_from(["metrics", "current-metrics", "conditions", "behavior"]), anything)
def test_any_annotation_of_an_autoscaler_is_read_or_ignored(name, value):
    first = AUTOSCALERS.message()
    first.metadata.annotations[f"autoscaling.alpha.kubernetes.io/{name}"] = json.dumps(value)
    assert not AUTOSCALERS.to_stored(first).metadata.annotations


def test_an_event_is_the_same_in_both_groups():
    event = events.Event(note="said", reportingController="a.b/c", deprecatedCount=0, series={"count": 2})
    event.regarding.name = "web"
    stored = EVENTS.to_stored(event)
    assert to_json(stored, fill_required=False) == {
        "involvedObject": {"name": "web"},
        "message": "said",
        "count": 0,
        "series": {"count": 2},
        "reportingComponent": "a.b/c",
    }
    assert EVENTS.from_stored(stored) == event
    assert (
        EVENTS.stored_selector(r"regarding.name!=a\,b,type=Normal")
        == r"involvedObject.name!=a\,b,type=Normal"
    )
    with pytest.raises(BadRequest):
        EVENTS.stored_selector("involvedObject.name=web")


def test_an_older_event_shows_an_event_time_that_is_not_stored():
    created = {"creationTimestamp": {"seconds": 9}}
    for stored, seconds in (
        (core.Event(metadata=created, firstTimestamp={"seconds": 5}), 5),
        (core.Event(metadata=created), 9),
        (core.Event(metadata=created, action="Pull"), 9),
        (core.Event(metadata=created, eventTime={"seconds": 9}, action="Pull", reportingInstance="n1"), 9),
    ):
        served = EVENTS.from_stored(stored)
        assert (served.eventTime.seconds, EVENTS.to_stored(served)) == (seconds, stored)


def test_an_event_of_the_newer_group_is_complete_and_only_grows_a_series():
    def paths(new, old):
        return [violation.path for violation in EVENTS.view.violations(new, old)]

    assert paths(core.Event(count=1, series={"count": 1}), None) == [
        "series.count", "series.lastObservedTime", "eventTime", "type", "count"
    ]  # fmt: skip
    old = core.Event(type="Normal", eventTime={"seconds": 1})
    grown = core.Event(
        type="Normal",
        eventTime={"seconds": 1},
        action="",
        series={"count": 2, "lastObservedTime": {"seconds": 2}},
    )
    assert (paths(old, None), paths(grown, old)) == ([], [])
    grown.message = "other"
    assert paths(grown, old) == ["message"]


def test_a_schema_passes_through_protobuf_and_json_unchanged():
    given = manifests()["CustomResourceDefinition"]
    served = json.loads(
        served_text(apiextensions.CustomResourceDefinition, decoded(given).SerializeToString())
    )
    assert json.dumps(at(served, SCHEMA), sort_keys=True) == json.dumps(at(given, SCHEMA), sort_keys=True)


def test_mistakes_in_a_schema_have_their_paths():
    data = changed("CustomResourceDefinition", f"{FIELDS}.count", {"typ": "integer", "maximum": "9"})
    start = "spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[count]"
    assert [str(violation).removeprefix(start) for violation in from_manifest(data)[1]] == [
        ".typ: unknown field",
        '.maximum: expected a number, got "9" (a string)',
    ]


def test_a_schema_that_protobuf_could_not_read_back_is_refused():
    definition = created(manifest("CustomResourceDefinition"))
    schema = definition.spec.versions[0].schema.openAPIV3Schema.properties["deep"]
    for _ in range(45):
        schema.type, schema = "array", schema.items.schema
    schema.type = "string"
    assert "nested too deeply" in str(*validate_create(definition))
    assert "nested too deeply" in str(*from_manifest(to_manifest(definition))[1])


@given(anything)
def test_any_value_is_a_schema_or_a_mistake(value):
    definition = created(manifest("CustomResourceDefinition"))
    checked, mistakes = from_json(apiextensions.CustomResourceValidation, {"openAPIV3Schema": value})
    definition.spec.versions[0].schema.CopyFrom(checked)
    validate_create(definition)
    if not mistakes:
        again = json.loads(served_text(type(checked), checked.SerializeToString()))
        assert from_json(type(checked), again) == (checked, [])
