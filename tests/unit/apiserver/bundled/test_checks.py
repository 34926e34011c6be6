"""The checks of the bundled kinds that their OpenAPI schemas cannot express."""

import copy

import pytest

from orchestra.apiserver.bundled import bundled_crd, bundled_definitions
from orchestra.objects.custom import CustomDefinition
from tests.libraries import without_re2

VERSIONS = {each.kind.kind: each.storage for each in bundled_definitions()}
WEB = {"name": "web", "port": 80}
OBJECT = {"group": "", "kind": "ConfigMap", "name": "a"}
CERTIFICATE = {"certificateRefs": [{"name": "a"}]}
NEW_PREFIX = {"path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/b"}}
SETTINGS = {
    "RequestHeaderModifier": {"requestHeaderModifier": {}},
    "ResponseHeaderModifier": {"responseHeaderModifier": {}},
    "RequestMirror": {"requestMirror": {"backendRef": WEB}},
    "ExtensionRef": {"extensionRef": OBJECT},
    "RequestRedirect": {"requestRedirect": {}},
    "URLRewrite": {"urlRewrite": {}},
    "CORS": {"cors": {}},
}
GRPC_FILTERS = list(SETTINGS)[:4]
RULE = "spec.rules[0]"
FILTER = f"{RULE}.filters[0]"
PATH = f"{RULE}.matches[0].path"
METHOD = f"{RULE}.matches[0].method"


def made(kind, **spec):
    return {"kind": kind, "spec": spec}


def listener(protocol="HTTP", name="a", port=80, **more):
    return {"name": name, "protocol": protocol, "port": port, **more}


def gateway(*listeners, **spec):
    return made("Gateway", gatewayClassName="a", listeners=list(listeners) or [listener()], **spec)


def listener_set(*listeners):
    return made("ListenerSet", parentRef={"name": "a"}, listeners=list(listeners))


def addressed(address_type, *values):
    return gateway(addresses=[{"type": address_type, "value": value} for value in values])


def bound_to(hostname):
    return gateway() | {"status": {"addresses": [{"type": "Hostname", "value": hostname}]}}


def per_port(*ports):
    return gateway(tls={"frontend": {"default": {}, "perPort": [{"port": n, "tls": {}} for n in ports]}})


def rule(kind="HTTPRoute", **fields):
    return made(kind, rules=[fields])


def filters(*types, kind="HTTPRoute"):
    return rule(kind, filters=[{"type": name, **SETTINGS[name]} for name in types])


def filter_of(filter_type, **settings):
    [field] = SETTINGS[filter_type]
    return {"type": filter_type, field: SETTINGS[filter_type][field] | settings}


def filtered(filter_type, **settings):
    return rule(filters=[filter_of(filter_type, **settings)])


def path(value, path_type="PathPrefix"):
    return rule(matches=[{"path": {"type": path_type, "value": value}}])


def method(**fields):
    return rule("GRPCRoute", matches=[{"method": fields}])


def parents(*references):
    return made("HTTPRoute", parentRefs=[{"name": "a", **each} for each in references])


def server_names(*names):
    return made("TLSRoute", hostnames=list(names), rules=[{"backendRefs": [WEB]}])


def policy(*targets, **validation):
    validation = {"hostname": "a.test", **(validation or {"wellKnownCACertificates": "System"})}
    return made(
        "BackendTLSPolicy", targetRefs=[OBJECT | each for each in targets or [{}]], validation=validation
    )


def alternative_name(name_type, **fields):
    return policy(caCertificateRefs=[OBJECT], subjectAltNames=[{"type": name_type, **fields}])


def snapshot(**source):
    return made("VolumeSnapshot", source=source)


def content(**spec):
    usual = {
        "driver": "a",
        "deletionPolicy": "Delete",
        "source": {"volumeHandle": "a"},
        "volumeSnapshotRef": {"name": "a", "namespace": "a"},
    }
    return made("VolumeSnapshotContent", **(usual | spec))


def content_from(**source):
    return content(source=source)


# Each row has a valid object, a similar invalid one, the path of its error, and a part of the message.
def listener_rows():
    for owner in (gateway, listener_set):
        for valid, invalid, message in [
            *(
                ([listener(name)], [listener(name, tls=CERTIFICATE)], "cannot have tls")
                for name in ("HTTP", "TCP", "UDP")
            ),
            *(
                ([listener(hostname="a")], [listener(name, hostname="a")], "a hostname")
                for name in ("TCP", "UDP")
            ),
            (
                [listener("HTTPS", tls=CERTIFICATE)],
                [listener("HTTPS", tls={"mode": "Passthrough"})],
                "Terminate",
            ),
            ([listener("TLS", tls={"mode": "Passthrough"})], [listener("TLS")], "needs a tls.mode"),
            ([listener(), listener(name="b", hostname="b")], [listener(), listener(name="b")], "same port"),
            ([listener(), listener(name="b", port=81)], [listener(), listener(port=81)], "same name"),
        ]:
            yield owner(*valid), owner(*invalid), "spec.listeners", message
        terminating = [owner(listener("HTTPS", tls={"options": each})) for each in ({"a": "b"}, {})]
        yield *terminating, "spec.listeners[0].tls", "certificateRefs or options"


def gateway_rows():
    for kind, one, other in (("IPAddress", "10.0.0.1", "::1"), ("Hostname", "a", "*.b")):
        yield addressed(kind, one, other), addressed(kind, one, one), "spec.addresses", "same value"
    yield addressed("a.test/x", "A", "A"), addressed("Hostname", "A"), "spec.addresses[0]", "DNS name"
    yield (
        gateway(addresses=[{"type": "Hostname"}] * 2),
        addressed("Hostname", "a\n"),
        "spec.addresses[0]",
        "DNS",
    )
    yield bound_to("a.test"), bound_to("a_b"), "status.addresses[0]", "DNS name"
    yield per_port(1, 2), per_port(3, 3), "spec.tls.frontend.perPort", "same port"
    for field in ("labels", "annotations"):
        for keys in (("a.test/B_c", "A.test/b"), ("a" * 63, "a" * 64), ("a" * 252 + "/b", "a" * 253 + "/b")):
            objects = [gateway(infrastructure={field: {key: ""}}) for key in keys]
            yield *objects, f"spec.infrastructure.{field}", "must be a name"


def reference_rows():
    first = {"sectionName": "a"}
    second = {"sectionName": "b"}
    for owner, at in ((parents, "spec.parentRefs"), (policy, "spec.targetRefs")):
        yield owner(first, {"name": "b"}), owner(first, {}), at, "every reference"
        yield owner(first, second), owner(first, first), at, "different values"
        yield owner({}, {"kind": "Other"}), owner({}, {}), at, "different values"
    yield parents({}, {"namespace": "b"}), parents({"port": 1}, {"port": 2}), "spec.parentRefs", "different"
    for kind in ("HTTPRoute", "GRPCRoute", "TCPRoute", "UDPRoute"):
        objects = [rule(kind, backendRefs=[{"name": "a", "group": group}]) for group in ("a.test", "")]
        yield *objects, f"{RULE}.backendRefs[0]", "needs a port"
    mirrors = [
        filtered("RequestMirror", backendRef={"name": "a", "kind": kind}) for kind in ("Other", "Service")
    ]
    yield *mirrors, f"{FILTER}.requestMirror.backendRef", "needs a port"


def filter_rows():
    for kind, types in (("HTTPRoute", list(SETTINGS)), ("GRPCRoute", GRPC_FILTERS)):
        for name in types:
            valid = filters(name, kind=kind)
            other = "RequestMirror" if name == "ExtensionRef" else "ExtensionRef"
            yield valid, rule(kind, filters=[{"type": name}]), FILTER, f"the type {name} needs"
            yield (
                valid,
                rule(kind, filters=[filter_of(other) | SETTINGS[name]]),
                FILTER,
                f"only for the type {name}",
            )
            if name not in ("RequestMirror", "ExtensionRef"):
                repeated = filters(name, *["RequestMirror", "ExtensionRef"] * 2, kind=kind)
                yield repeated, filters(name, name, kind=kind), f"{RULE}.filters", f"only one {name}"
    yield filters("URLRewrite", "CORS"), filters("URLRewrite", "RequestRedirect"), f"{RULE}.filters", "both"
    whole = filtered("RequestMirror", fraction={"numerator": 100})
    at = f"{FILTER}.requestMirror"
    yield whole, filtered("RequestMirror", fraction={"numerator": 101}), f"{at}.fraction", "exceed"
    yield whole, filtered("RequestMirror", fraction={"numerator": 1}, percent=0), at, "both"
    for field, value in (("allowOrigins", "http://a"), ("allowMethods", "GET"), ("allowHeaders", "a")):
        objects = [filtered("CORS", **{field: values}) for values in (["*"], ["*", value])]
        yield *objects, f"{FILTER}.cors.{field}", "only item"
    for name in ("RequestRedirect", "URLRewrite"):
        [field] = SETTINGS[name]
        valid = filtered(name, path={"type": "ReplaceFullPath", "replaceFullPath": ""})
        for invalid, message in (
            ({"type": "ReplaceFullPath"}, "needs replaceFullPath"),
            ({"type": "ReplacePrefixMatch"}, "needs replacePrefixMatch"),
            (NEW_PREFIX["path"] | {"replaceFullPath": "/"}, "replaceFullPath is only"),
            (
                NEW_PREFIX["path"] | {"type": "ReplaceFullPath", "replaceFullPath": "/"},
                "replacePrefixMatch is only",
            ),
        ):
            yield valid, filtered(name, path=invalid), f"{FILTER}.{field}.path", message
        replacing = {"filters": [filter_of(name, **NEW_PREFIX)]}
        for fields in (replacing, {"backendRefs": [WEB | replacing]}):
            for matches in ([{"path": {"type": "Exact"}}], [{}, {}], []):
                yield rule(**fields), rule(**fields, matches=matches), RULE, "a single match"
    redirects = [rule(filters=[filter_of("RequestRedirect")], backendRefs=each) for each in ([], [WEB])]
    yield *redirects, RULE, "cannot have backendRefs"


def route_rows():
    for kind in ("HTTPRoute", "GRPCRoute"):
        full = [{"matches": [{} for _ in range(64)]} for _ in range(2)]
        yield made(kind, rules=full), made(kind, rules=[*full, {"matches": [{}]}]), "spec.rules", "128"
    for path_type in ("Exact", "PathPrefix"):
        yield path("/a/.b/%20", path_type), path("a", path_type), PATH, "must start"
    for part in ("//", "/./", "/../", "%2f", "%2F", "#"):
        yield path(f"/a{part}b", "RegularExpression"), path(f"/a{part}b"), PATH, f'contain "{part}"'
    for end in ("/.", "/.."):
        yield path(f"/a{end}b"), path(f"/a{end}"), PATH, f'end with "{end}"'
    for value in ("/a b", "/%2", "/a?b", "/é", "/a\n"):
        yield path("/-._~!$&'()*+,;=:@"), path(value), PATH, "percent-encode"
    for valid in ("0s", "1m1ms", "1h"):
        objects = [rule(timeouts={"request": each, "backendRequest": "60001ms"}) for each in (valid, "1m")]
        yield *objects, f"{RULE}.timeouts", "exceed"
    yield method(method="Get"), method(), METHOD, "a service, a method or both"
    yield method(service=".shop.V1._a"), method(service="shop."), METHOD, "the service must"
    yield method(method="a.*", type="RegularExpression"), method(method="a.b"), METHOD, "the method must"
    yield server_names("1.2.3.256"), server_names("a", "1.2.3.4"), "spec.hostnames", "IP address"
    for name in ("a.*.b", "A"):
        yield server_names("*.a.b"), server_names(name), "spec.hostnames", "DNS name"


def policy_rows():
    both = policy(caCertificateRefs=[OBJECT], wellKnownCACertificates="System")
    yield (
        policy(caCertificateRefs=[], wellKnownCACertificates="System"),
        both,
        "spec.validation",
        "exactly one",
    )
    yield policy(caCertificateRefs=[OBJECT]), policy(caCertificateRefs=[]), "spec.validation", "exactly one"
    values = {"hostname": "a", "uri": "spiffe://a/b"}
    at = "spec.validation.subjectAltNames[0]"
    for name_type in ("Hostname", "URI"):
        field = name_type.lower()
        valid = alternative_name(name_type, **{field: values[field]})
        yield valid, alternative_name(name_type), at, f"needs {field}"
        yield valid, alternative_name(name_type, **values), at, "is only for"


def snapshot_rows():
    for owner, one, other in (
        (snapshot, "persistentVolumeClaimName", "volumeSnapshotContentName"),
        (content_from, "volumeHandle", "snapshotHandle"),
    ):
        yield owner(**{one: "a"}), owner(), "spec.source", "exactly one"
        yield owner(**{other: ""}), owner(**{one: "a", other: ""}), "spec.source", "exactly one"
    source = {"persistentVolumeClaimName": "a"}
    classes = [made("VolumeSnapshot", source=source, volumeSnapshotClassName=name) for name in ("a", "")]
    yield *classes, "spec.volumeSnapshotClassName", "empty"
    for field in ("name", "namespace"):
        yield content(), content(volumeSnapshotRef={field: "a"}), "spec.volumeSnapshotRef", "a name and"


def update_rows():
    """Yields an object, a valid one that it cannot become, the path of the error, and a part of the message."""
    classes = [made("GatewayClass", controllerName=name) for name in ("a.test/a", "a.test/b")]
    yield *classes, "spec.controllerName", "changed"
    for owner, names in (
        (snapshot, ["persistentVolumeClaimName", "volumeSnapshotContentName"]),
        (content_from, ["volumeHandle", "snapshotHandle"]),
    ):
        for one, other in (names, names[::-1]):
            yield owner(**{one: "a"}), owner(**{one: "b"}), f"spec.source.{one}", "changed"
            yield owner(**{one: "a"}), owner(**{other: "a"}), "spec.source", f"{one} cannot be removed"
    block = content(sourceVolumeMode="Block")
    yield block, content(sourceVolumeMode="Filesystem"), "spec.sourceVolumeMode", "changed"
    yield block, content(), "spec", "sourceVolumeMode cannot be removed"


def errors_of(obj, old=None, *, version=None, warnings=None):
    schema = (version or VERSIONS[obj["kind"]]).schema
    obj, old = copy.deepcopy((obj, old))
    for each in filter(None, (obj, old)):
        assert schema.prune(each) == []
        schema.default(each)
    return schema.validate(obj, old, warnings=warnings)


def short_id(value):
    return value["kind"] if isinstance(value, dict) else value


TABLES = (listener_rows, gateway_rows, reference_rows, filter_rows, route_rows, policy_rows, snapshot_rows)
ROWS = [row for table in TABLES for row in table()]


@pytest.mark.parametrize(("valid", "invalid", "at", "message"), ROWS, ids=short_id)
def test_a_check_tells_similar_objects_apart(valid, invalid, at, message):
    assert errors_of(valid) == []
    for old in (None, valid):
        assert [each for each in errors_of(invalid, old) if each.path == at and message in each.message]


def test_the_verdicts_do_not_depend_on_re2():
    objects = [each for valid, invalid, *_ in ROWS for each in (valid, invalid)]
    objects += [gateway(listener(hostname=name)) for name in ("*.a.org", "a.org\n", "a b", "A.org")]
    expected = [errors_of(each) for each in objects]
    assert all(expected[-3:])
    with without_re2():
        assert [errors_of(each) for each in objects] == expected


@pytest.mark.parametrize(("old", "new", "at", "message"), list(update_rows()), ids=short_id)
def test_a_fixed_field_cannot_change(old, new, at, message):
    assert errors_of(new) == errors_of(old, old) == []
    [error] = errors_of(new, old)
    assert error.path == at
    assert message in error.message


def test_a_fixed_field_can_be_set_later():
    assert errors_of(content(sourceVolumeMode="Block"), content()) == []


def test_an_unchanged_invalid_value_only_gets_a_warning():
    old = path("a")
    new = {**old, "spec": old["spec"] | {"hostnames": ["a"]}}
    warnings = []
    assert errors_of(new, old, warnings=warnings) == []
    assert warnings == [f'{PATH}: Invalid value: the path must start with "/"']
    assert [each.path for each in errors_of(path("b"), old)] == [PATH]


@pytest.mark.parametrize(
    ("stored", "at", "message"),
    [
        (rule(filters=[{}]), FILTER, "cannot be checked"),
        (path(5), PATH, "cannot be checked"),
        (rule(timeouts={"request": "long", "backendRequest": "1s"}), f"{RULE}.timeouts", "cannot be checked"),
        (path("/", "Glob"), PATH, "unknown type"),
    ],
    ids=short_id,
)
def test_a_value_that_was_stored_under_another_schema_is_reported(stored, at, message):
    warnings = []
    reports = [*map(str, errors_of(stored, stored, warnings=warnings)), *warnings]
    assert [each for each in reports if each.startswith(f"{at}:") and message in each]


def test_an_installed_crd_with_the_same_schema_does_not_get_the_checks():
    installed = CustomDefinition(bundled_crd("httproutes")).storage
    assert installed.schema_hash == VERSIONS["HTTPRoute"].schema_hash
    assert errors_of(path("a"), version=installed) == []
    assert errors_of(path("a")) != []
    assert errors_of(path("a"), version=CustomDefinition(bundled_crd("httproutes")).storage) == []


def test_a_schema_is_built_off_the_event_loop_and_only_once():
    declared = VERSIONS["HTTPRoute"]
    fresh = copy.copy(declared)
    vars(fresh).pop("schema", None)
    assert fresh.is_slow_to_load
    assert fresh.schema.root is not None
    assert not fresh.is_slow_to_load
