"""The values of variables are only in Secrets."""

import asyncio

import pytest

from orchestra.features.diagnosis.control.checks import exposure
from orchestra.objects.kinds import kind_of
from orchestra.objects.pods.isolation import OPTIONS_REVISION_LABEL, RUNTIME_LABEL
from orchestra.objects.pods.start_order import PROTECTED
from orchestra_agent.pod_model.spec.environment import expand
from tests.unit.features.compose.conversion.converting import node, run, service
from tests.unit.features.diagnosis.checking import run_checks, sources_of
from tests.unit.features.ingress.control.leader import leading
from tests.unit.objects.traffic import making
from tests.unit.store import samples

FILES = {".env": b"V=marked", "more.env": b"a:b=marked\nPLAIN=${V}"}


def holders(result):
    """Returns the kinds of the objects that have the value."""
    return {type(obj).__name__ for obj in result.conversion.objects if b"marked" in obj.SerializeToString()}


def variables(result):
    secrets = result.all("Secret")
    names = (each.secretRef.localObjectReference.name for each in result.container("app").envFrom)
    return {key: value.decode() for name in names for key, value in secrets[name].data.items()}


@pytest.mark.parametrize(
    ("keys", "rest"),
    [
        ("command: 'redis-server --requirepass ${V}'", ""),
        ("command: [a, '--pass=$V']", ""),
        ("entrypoint: [sh, -c, 'a ${UNSET:-${V}}']", ""),
        ("environment: {SLACK_WEBHOOK_URL: 'https://example.org/${V}'}", ""),
        ("environment: ['A=$V', '$V=1']", ""),
        ("environment: [V]", ""),
        ("environment: {'Db:Url': $V}", ""),
        ("env_file: more.env", ""),
        ("healthcheck: {test: 'a $V'}", ""),
        ("healthcheck: {test: [CMD, a, $V]}", ""),
        ("post_start: [{command: 'a $V'}]", ""),
        ("pre_stop: [{command: a, environment: {A: $V}}]", ""),
        ("pre_stop: [{command: a}, {command: [b, $V]}]", ""),
        ("pre_start: [{command: [a, $V], environment: {A: $V}}], environment: {B: $V}", ""),
        ("labels: {key: $V, 'widgets[0].key': $V, users: 'a:$V'}", ""),
        ("labels: ['${V}.rule=a']", ""),
        ("labels: {orchestra.dev/backup-command: 'dump -p$V'}", ""),
        ("configs: [a]", "configs: {a: {content: 'pass $V'}}"),
        ("configs: [a]", "configs: {a: {environment: V}}"),
        ("extends: base", "  base: {image: a, command: [a, $V]}"),
        (
            "network_mode: 'service:db', depends_on: {db: {condition: service_healthy}}",
            "  db: {image: a, healthcheck: {test: [CMD, a, $V]}}",
        ),
    ],
)
def test_a_value_is_only_in_secrets(keys, rest):
    first = run(service(keys, rest), files=FILES)
    assert holders(first) == {"Secret"}
    again = run(service(keys, rest), files=FILES, after=first)
    assert again.template("app") == first.template("app")


@pytest.mark.parametrize(
    ("keys", "rest"),
    [
        ("annotations: {a: $V}", ""),
        ("deploy: {labels: {a: $V}}", ""),
        ("volumes: [db:/a]", "volumes: {db: {labels: {a: $V}}}"),
    ],
)
def test_a_value_without_a_private_place_is_left_out(keys, rest):
    result = run(service(keys, rest), files=FILES)
    assert not holders(result)
    assert "is left out, because viewers would see" in result.notes("warning")


def test_the_container_gets_its_words_unchanged():
    result = run(
        service("""command: "serve $$$$ --pass '$V' $E --last\""""), files={".env": b"V='a $(B) $$'\nE="}
    )
    arguments = result.container("app").args
    assert arguments[0] == "serve"
    expanded = [expand(word, variables(result)) for word in arguments]
    assert expanded == ["serve", "$$", "--pass", "a $(B) $$", "--last"]


def test_a_changed_value_replaces_the_pod_and_an_escaped_dollar_is_no_variable():
    text = service("labels: {a: $V}, command: [a, $$B]")
    first = run(text, files=FILES)
    assert list(first.container("app").args) == ["a", "$B"]
    assert run(text, files={".env": b"V=other"}, after=first).template("app") != first.template("app")


@pytest.mark.parametrize("keys", ["command: [a, %s]", "environment: {TOKEN: a, URL: %s}", "labels: {a: %s}"])
def test_the_revisions_that_show_a_value_are_dropped_once(keys):
    def limit_after(before, value, image="app"):
        text = service(f"restart: always, {keys % value}").replace("image: app", f"image: {image}")
        result = run(text, files=FILES, after=before)
        return result, result.manifest("Deployment", "app")["spec"].get("revisionHistoryLimit")

    visible, _ = limit_after((), "marked")
    moved, limit = limit_after(visible, "$V")
    assert (limit, limit_after(moved, "$V")[1], limit_after(moved, "$V", "newer")[1]) == (0, 0, None)


def test_a_label_stays_if_a_policy_depends_on_it():
    policy = making.policy(
        "shop/closed", "{podSelector: {matchLabels: {tier: marked}}, policyTypes: [Ingress]}"
    )
    result = run(service("labels: {tier: $V, key: $V}"), files=FILES, after=[policy])
    assert {"tier", "key"} & set(result.template("app").metadata.labels) == {"tier"}


def test_a_dump_command_without_a_shell_cannot_have_a_variable():
    result = run(
        service("""labels: {orchestra.dev/backup-command: '["dump", "$V"]'}"""), files=FILES, may_fail=True
    )
    assert "only as a shell command" in result.notes("error")


@pytest.mark.parametrize(
    ("keys", "is_refused"),
    [("healthcheck: {test: 'a $V'}", True), ("labels: {a: $V}", True), ("command: [a, $V]", False)],
)
def test_what_an_older_node_would_get_wrong_is_refused(keys, is_refused):
    old = node("n1")
    old.metadata.labels.update({RUNTIME_LABEL: "namespaces", OPTIONS_REVISION_LABEL: "2"})
    result = run(service(keys), files=FILES, nodes=[old], may_fail=True)
    assert ("has an older Orchestra" in result.notes("error")) == is_refused


@pytest.mark.parametrize(("keys", "kind"), [("restart: always", "Deployment"), ("restart: 'no'", "Job")])
async def test_status_names_a_project_of_an_older_release(keys, kind):
    result = run(service(keys))
    workload = result.all(kind)["app"]
    workload.metadata.namespace = "default"
    async with leading() as leader:
        await leader.create(workload, samples.deployment("other"))
        assert not await run_checks(sources_of(leader), exposure.old_projects)
        await leader.objects.mutate(
            kind_of(workload), "default", "app", lambda live: live.metadata.annotations.pop(PROTECTED)
        )
        await asyncio.sleep(1)
        [problem] = await run_checks(sources_of(leader), exposure.old_projects)
    assert problem.cause.endswith(f": {result.conversion.project}")


def test_a_default_is_converted_like_a_written_value():
    written = run(service("command: [a, b], environment: {A: c}"))
    default = run(service("command: [a, '${B:-b}'], environment: {A: '${C-c}'}"), files=FILES)
    assert default.template("app") == written.template("app")
