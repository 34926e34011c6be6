"""Custom objects over gRPC at a real master: rights, the audit log, and what the command line loads."""

import json

import pytest

from orchestra.base.errors import Forbidden
from tests.integration.access.secure_master import secure_master
from tests.integration.shell import Shell
from tests.integration.test_short_reads import orchestra
from tests.unit.custom_resources.widgets import DEFINITION, DEPRECATED, define, text, widget

WIDGETS = "widgets.example.com"
MODULES = "print(*sys.modules, file=sys.stderr)"


async def test_roles_and_the_audit_log_name_the_resource(tmp_path):
    async with secure_master(tmp_path) as master:
        await define(master.owner)
        await master.good("create role maker --verb=create,get --resource=wg")
        await master.good("create rolebinding maker --role=maker --user=ada")
        ada = master.client(await master.user("ada"))
        made = await ada.create(widget("a"))
        assert await ada.get("wg.example.com", "default", "a") == made
        assert await master.good("auth can-i get wg --as ada") == "yes\n"
        elsewhere = {**widget("b"), "metadata": {"name": "b", "namespace": "kube-system"}}
        for refused in (
            lambda: ada.create(elsewhere),
            lambda: ada.list(WIDGETS, "default"),
            lambda: anext(ada.watch(WIDGETS, "default")),
            lambda: ada.update(made, subresource="status"),
            lambda: ada.apply(widget("a")),
            lambda: ada.server_apply(widget("a")),
            lambda: ada.get_scale(WIDGETS, "default", "a"),
            lambda: ada.delete_collection(WIDGETS, "default"),
            lambda: ada.delete(WIDGETS, "default", "a"),
        ):
            with pytest.raises(Forbidden, match=r'resource "widgets.*" in API group "example\.com"'):
                await refused()
    records = [json.loads(line) for line in (tmp_path / "audit.log").read_text().splitlines()]
    created = next(each for each in records if (each["user"]["username"], each["verb"]) == ("ada", "create"))
    assert created["objectRef"] == {
        "apiGroup": "example.com",
        "resource": "widgets",
        "namespace": "default",
        "name": "a",
    }


async def test_commands_load_no_cel_and_a_short_read_no_asyncio(master, tmp_path):
    (path := tmp_path / "all.yaml").write_text(f"{DEFINITION}---\n{text('a')}")
    server = "--server", master.address
    for line in ("apply --dry-run=client", "apply"):
        code, _, modules = await orchestra(*line.split(), "-f", str(path), *server, then=MODULES)
        assert code == 0, modules
        assert not [name for name in modules.split() if name.startswith("orchestra.objects.cel.compiler")]
    code, out, modules = await orchestra("get", "wg", *server, then=MODULES)
    assert (code, out) == (0, await master.good("get wg"))
    assert "asyncio" not in modules.split()
    assert (await orchestra("get", "wg.v1beta1.example.com", *server))[2] == f"Warning: {DEPRECATED}\n"


async def test_edit_shows_the_line_of_a_mistake_and_a_refusal_keeps_its_warning(
    master, tmp_path, monkeypatch
):
    await define(master.owner)
    await master.owner.create(widget("a", "{size: 1, baseURL: x}"))
    editor = Shell(None, tmp_path).editor("s/size: 1/size: 11/; /baseURL: x/d", "s/size: 11/size: 2/")
    monkeypatch.setenv("ORCHESTRA_EDITOR", editor)
    assert await master.good("edit wg a") == "widget.example.com/a edited\n"
    assert "# widgets-a.yaml:12: spec.size: Invalid value: 11" in (tmp_path / "editor.sh.seen.2").read_text()
    assert (await master.owner.get(WIDGETS, "default", "a"))["spec"] == {"size": 2, "color": "red"}
    _, _, err = await master.run("get wg.v1beta1.example.com none")
    assert err.splitlines() == [
        f"Warning: {DEPRECATED}",
        f'Error from server (NotFound): {WIDGETS} "none" not found',
    ]
