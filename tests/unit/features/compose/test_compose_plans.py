"""A master turns a pasted Compose file into notes and steps, without any file or variable of its own."""

import json
from contextlib import ExitStack

import pytest

from orchestra.base.errors import BadRequest, TooManyRequests
from orchestra.features.compose.api.pasting import worker
from orchestra.features.compose.api.pasting.handler import BODY_BYTES_MAX, parse_request
from orchestra.features.compose.api.pasting.limits import REQUESTS_MAX, REQUESTS_PER_USER_MAX, RequestLimit
from orchestra.features.compose.api.pasting.messages import ClusterFacts, PlanRequest
from orchestra.features.compose.conversion.stopping import STOPPED
from orchestra.features.compose.project import Project
from orchestra.objects.codec.manifest import from_manifest

DATABASE = """
services:
  db:
    image: postgres:17
    restart: always
    volumes: [data:/var/lib/postgresql/data]
volumes: {data: }
"""


def plan_of(compose, applied=None, **fields):
    """Returns the plan for a cluster in which the plan `applied` has been carried out."""
    request = PlanRequest(compose, **{"name": "shop"} | fields)
    loaded = worker.load(request)
    if not isinstance(loaded, Project):
        return loaded
    manifests = [step["object"] for step in applied["apply"]] if applied else []
    objects = [(each["kind"], from_manifest(each)[0].SerializeToString()) for each in manifests]
    return json.loads(json.dumps(worker.plan(loaded, request, ClusterFacts(objects, "cluster.local"))))


def verbs(steps):
    return {step["object"]["kind"]: step["verb"] for step in steps}


def step_for(kind, plan):
    (step,) = (step for step in plan["apply"] if step["object"]["kind"] == kind)
    return step


def errors(plan):
    return [note for note in plan["notes"] if note["level"] == "error"]


@pytest.mark.parametrize(
    "rest",
    [
        "    env_file: {path}",
        "    label_file: {path}",
        "    extends: {{file: {path}, service: a}}",
        "include: [{path}]",
        "    secrets: [a]\nsecrets: {{a: {{file: {path}}}}}",
        "    secrets: [a]\nsecrets: {{a: {{environment: OF_THE_MASTER}}}}",
        "    volumes: [{{type: bind, source: {path}, target: /a, x-orchestra: {{copy: true}}}}]",
        "    command: ${{OF_THE_MASTER:?}}",
    ],
)
def test_files_and_variables_of_the_master_do_not_exist(tmp_path, monkeypatch, rest):
    path = tmp_path / "private"
    path.write_text("services: {a: {image: classified}}")
    monkeypatch.setenv("OF_THE_MASTER", "classified")
    plan = plan_of("services:\n  web:\n    image: nginx\n" + rest.format(path=path))
    assert [note["file"] for note in errors(plan)] == ["compose.yaml"]
    assert errors(plan)[0]["line"] >= 4
    assert plan["apply"] == []
    assert "classified" not in json.dumps(plan)


def test_a_project_needs_a_name_from_the_request_the_file_or_its_variables():
    assert [note["field"] for note in errors(plan_of(DATABASE, name=""))] == ["name"]
    assert plan_of(f"name: My_Shop{DATABASE}", name="")["namespace"] == "my-shop"
    assert plan_of(DATABASE, name="", env="COMPOSE_PROJECT_NAME=blog")["project"] == "blog"
    assert plan_of(DATABASE, namespace="team")["namespace"] == "team"


@pytest.mark.parametrize(
    "text", ["", "services: [", "\ud800", "a: &a [*a]", "services: {a: {image: a, profiles: [b]}}"]
)
def test_a_text_without_a_service_to_run_gets_an_error(text):
    assert errors(plan_of(text))


def test_the_steps_tell_new_changed_and_unchanged_objects_apart():
    first = plan_of(DATABASE)
    assert set(verbs(first["apply"]).values()) == {"create"}
    assert set(verbs(plan_of(DATABASE, first)["apply"]).values()) == {"unchanged"}
    newer = verbs(plan_of(DATABASE.replace(":17", ":18"), first)["apply"])
    assert (newer["StatefulSet"], newer["PersistentVolumeClaim"]) == ("update", "unchanged")


def test_a_stopped_service_is_started_and_one_that_has_exited_runs_again():
    text = "services: {web: {image: nginx}}"
    stored = plan_of(text)
    job = step_for("Job", stored)["object"]
    job["metadata"].setdefault("annotations", {})[STOPPED] = "1"
    step = step_for("Job", plan_of(text, stored))
    assert (step["verb"], step["patch"]["spec"]) == ("start", {"suspend": False})
    job["status"] = {"conditions": [{"type": "Complete", "status": "True"}]}
    assert verbs(plan_of(text, stored)["delete_before"]) == {"Job": "delete"}


def test_the_ports_and_the_workload_of_stopped_containers_are_released():
    text = "services: {web: {image: nginx, ports: ['80:80']}}"
    stored = plan_of(text)
    for step in stored["apply"]:
        metadata = step["object"]["metadata"]
        if step["object"]["kind"] == "Job":
            metadata["annotations"]["orchestra.dev/stopped-containers"] = "web"
        elif metadata["name"] == "web-ports":
            metadata.setdefault("annotations", {})["orchestra.dev/ports-suspended"] = "true"
    step = step_for("Job", plan_of(text, stored))
    patched = [
        each["object"]["metadata"]["name"] for each in (*step["patches_before"], *step["patches_after"])
    ]
    assert (step["verb"], patched) == ("start", ["web", "web-ports"])


WITHOUT_VOLUMES = "services: {db: {image: postgres:17, restart: always}}"


def test_an_image_that_has_been_read_gets_a_claim_for_its_volume():
    unread = plan_of(WITHOUT_VOLUMES)
    assert unread["unread_images"] == ["postgres:17"]
    assert "PersistentVolumeClaim" not in verbs(unread["apply"])
    settings = {"volumes": ["/var/lib/postgresql/data"], "ports": [], "health_test": []}
    read = plan_of(WITHOUT_VOLUMES, images={"postgres:17": settings})
    assert (read["unread_images"], verbs(read["apply"])["PersistentVolumeClaim"]) == ([], "create")
    # A user who may not read images does not detach that claim.
    later = plan_of(WITHOUT_VOLUMES, read, images={"postgres:17": None})
    assert (set(verbs(later["apply"]).values()), later["notes"]) == ({"unchanged"}, [])


def test_an_update_is_refused_if_an_image_cannot_be_read():
    text = WITHOUT_VOLUMES.replace(":17", ":18")
    plan = plan_of(text, plan_of(WITHOUT_VOLUMES), images={"postgres:18": None})
    assert "cannot be checked for VOLUME" in errors(plan)[0]["message"]
    assert plan["apply"] == plan["delete_before"] == []


def test_an_image_that_must_not_be_pulled_is_read_too():
    plan = plan_of("services: {db: {image: db, pull_policy: never}, web: {image: web}}")
    assert (plan["unread_images"], plan["unpulled_images"]) == (["db", "web"], ["db"])


def test_the_files_own_name_wins_and_the_plan_says_which_project_it_changes():
    def subject(plan):
        return plan["project"], plan["exists"], plan["deployed_services"]

    shop = plan_of(DATABASE)
    assert subject(shop) == ("shop", False, [])
    assert subject(plan_of(DATABASE, shop)) == ("shop", True, ["db"])
    blog = plan_of(f"name: blog{DATABASE}", name="shop")
    assert subject(blog) == ("blog", False, [])
    assert "the name shop is not used" in blog["notes"][0]["message"]
    assert plan_of("name: ${UNSET}" + DATABASE)["project"] == "shop"


def test_concurrent_requests_are_limited_for_each_user_and_in_all():
    limit = RequestLimit("working")
    with ExitStack() as stack:
        for number in range(REQUESTS_MAX):
            if number == REQUESTS_PER_USER_MAX:
                with pytest.raises(TooManyRequests):
                    stack.enter_context(limit.admit("user-0"))
            stack.enter_context(limit.admit(f"user-{number // REQUESTS_PER_USER_MAX}"))
        with pytest.raises(TooManyRequests):
            stack.enter_context(limit.admit("another"))
    with limit.admit("user-0"):
        pass


def test_a_folder_that_a_deployed_service_would_find_empty_gets_a_warning():
    text = "services: {web: {image: nginx, volumes: [./site:/site]}}"
    for stored, level in ((None, "info"), (plan_of("services: {web: {image: nginx}}"), "warning")):
        notes = plan_of(text, stored)["notes"]
        assert [note["level"] for note in notes if "starts empty" in note["message"]] == [level]


def test_plans_with_the_same_salt_name_their_secrets_alike():
    text = "services: {web: {image: nginx, env_file: .env}}"
    first, again, other = (plan_of(text, env="PASSWORD=x", salt=salt) for salt in "aab")
    assert first == again != other


def test_taking_a_service_off_its_data_needs_a_confirmation():
    text = "services: {db: {image: db, volumes: ['./data:/data']}}"
    first = plan_of(text)
    for step in first["apply"]:
        if step["object"]["kind"] == "PersistentVolumeClaim":
            step["object"]["spec"]["volumeName"] = "bound"
    changed = text.replace("./data", "./dta")
    refused = plan_of(changed, first)
    assert (refused["leaves_data"], refused["apply"]) == (True, [])
    assert "has its data in the claim data" in errors(refused)[0]["message"]
    assert plan_of(changed, first, start_empty=True)["apply"]


def test_a_renamed_service_gets_its_data_only_after_the_orphan_is_deleted():
    first = plan_of(DATABASE)
    renamed = DATABASE.replace("db:", "store:")
    refused = plan_of(renamed, first)
    assert (refused["orphans"], refused["apply"]) == (["db"], [])
    assert "still runs" in errors(refused)[0]["message"]
    accepted = plan_of(renamed, first, remove_orphans=True)
    assert verbs(accepted["delete_before"]) == {"Service": "delete", "StatefulSet": "delete"}
    assert verbs(accepted["apply"])["PersistentVolumeClaim"] == "unchanged"


@pytest.mark.parametrize(
    "body",
    [b"", b"[]", b"\xff", b'{"files": []}', b'{"compose": 1}', b'{"images": {"a": {}}}', b"[" * 9999],
    ids=lambda body: repr(body[:20]),
)
def test_a_wrong_request_is_refused(body):
    with pytest.raises(BadRequest):
        parse_request(body, "")


def test_a_long_request_is_refused():
    with pytest.raises(BadRequest, match="256 KiB"):
        parse_request(json.dumps({"compose": "#" * BODY_BYTES_MAX}).encode(), "")


def test_a_namespace_cannot_extend_the_label_selector():
    with pytest.raises(BadRequest, match="lower-case"):
        parse_request(b"{}", "a,b")


def test_the_name_of_a_new_secret_is_salted():
    text = "services: {a: {image: a, environment: {DB_PASSWORD: guess}}}"
    objects = [step["object"] for _ in range(2) for step in plan_of(text)["apply"]]
    assert len({each["metadata"]["name"] for each in objects if each.get("immutable")}) == 2


def test_an_image_that_the_browser_has_read_is_pinned_and_keeps_its_volumes():
    settings = {"volumes": ["/state"], "ports": [], "health_test": [], "digest": f"sha256:{'1' * 64}"}
    plan = plan_of(DATABASE, images={"postgres:17": settings})
    [container] = step_for("StatefulSet", plan)["object"]["spec"]["template"]["spec"]["containers"]
    assert (container["image"], plan["unread_images"]) == (f"postgres:17@{settings['digest']}", [])
    assert "/state" in [each["mountPath"] for each in container["volumeMounts"]]
    assert verbs(plan_of(DATABASE, plan)["apply"])["StatefulSet"] == "unchanged"
