"""Operators that are made with controller-runtime and with kopf do their job in pods, also when the leader dies."""

import base64
import string
import sys
import sysconfig
from pathlib import Path

import pytest
import pytest_asyncio

from scripts.installer.programs import EXTERNAL_TOOLS
from tests.images import busybox, layer, with_libraries
from tests.integration.installed_tools import program
from tests.integration.kubernetes.operators.sites import site_in
from tests.needs import needs, needs_pod_network
from tests.waiting import until

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    needs_pod_network,
    needs("openssl", "busybox"),
]

HERE = Path(__file__).parent
V1, OLD = "example.com/v1", "example.com/v1alpha1"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with site_in(tmp_path_factory.mktemp("site")) as made:
        yield made


async def install_greeter(site) -> None:
    site.push_program("library/greeter:1", Path(program("greeter")))
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout KEY -out CERTIFICATE"
    names = "-subj /CN=greeter -addext subjectAltName=DNS:greeter.greeter.svc"
    await site.admin.good(f"{request} {names}", program="openssl")
    keys = {
        name: base64.b64encode((site.admin.folder / name).read_bytes()).decode()
        for name in ("KEY", "CERTIFICATE")
    }
    await site.admin.good("apply -f -", string.Template((HERE / "greeter.yaml").read_text()).substitute(keys))
    await site.rolled_out("greeter")


async def install_notes(site) -> None:
    """The image has this Python with its standard library, and kopf."""
    python, library = Path(sys.executable).resolve(), Path(sysconfig.get_path("stdlib"))
    modules = [path for path in library.glob("**/*.py") if not {"test", "site-packages"} & {*path.parts}]
    packages = Path(program("kopf"))
    entries = with_libraries(python, *library.glob("lib-dynload/*.so"))
    entries |= {str(path): path for path in modules} | {"/notes.py": EXTERNAL_TOOLS / "kopf/notes.py"}
    # Python would ignore compiled files, because the sources in a layer have no modification time.
    files = [path for path in packages.glob("**/*") if path.is_file() and path.suffix != ".pyc"]
    entries |= {f"/kopf/{path.relative_to(packages)}": path for path in files}
    config = {"Entrypoint": [str(python), "-m", "kopf", "run"], "WorkingDir": "/kopf"}
    site.images.push("library/notes:1", [busybox(), layer(entries)], config)
    await site.admin.good(f"apply -f {HERE / 'notes.yaml'}")
    await site.rolled_out("notes")


async def test_controller_runtime_reconciles_with_its_webhooks_and_its_election(site):
    await install_greeter(site)
    # A node's report that the pods are ready and the Service's endpoints are two writes.
    await until(lambda: site.apply(V1, "Greeting", "a", {"whom": "world"}), "".__eq__)
    await site.until_field("configmap a", ".data.text", "hello world")
    await site.admin.good("wait --for=condition=Ready greeting/a --timeout=2m")
    assert (await site.admin.good("get greetings")).split() == ["NAME", "READY", "a", "True"]
    assert await site.field("greetings.v1alpha1.example.com a", ".spec.text") == "hello world"
    refusal = 'admission webhook "vgreeting.example.com" denied the request: greet somebody'
    assert refusal in await site.apply(OLD, "Greeting", "b", {"text": "hi nobody"})
    assert "whom cannot change" in await site.apply(V1, "Greeting", "a", {"whom": "moon"})
    assert await site.apply(V1, "Greeting", "b", {"whom": "everybody"}) == "Warning: that is a lot\n"

    async with site.without_the_leader():
        await until(lambda: site.apply(OLD, "Greeting", "c", {"text": "moin sea"}), "".__eq__)
        await site.until_field("configmap c", ".data.text", "moin sea")
        await site.admin.good("delete configmap a")
        await site.until_field("configmap a", ".data.text", "hello world")

    holder = (await site.field("-n greeter lease greeter", ".spec.holderIdentity")).partition("_")[0]
    await site.admin.good(f"-n greeter delete pod {holder}")
    await until(lambda: site.field("greeting a", ".status.by"), lambda name: name != holder)
    await site.admin.good("delete greetings --all")
    await site.until_field("configmap a b c", "..data.text", "")
    await until(lambda: site.field("events", "..message"), lambda said: "goodbye sea" in said)


# In CI, the test above has an operator with finalizers and events across the loss of the leader.
@pytest.mark.exhaustive
async def test_kopf_handles_the_life_of_an_object(site):
    await install_notes(site)
    assert await site.apply(V1, "Note", "first", {}) == ""
    await site.until_field("nt first", ".status.create.card", "first")
    assert await site.field("configmap first", ".data.text") == "empty"

    async with site.without_the_leader():
        assert await site.apply(V1, "Note", "first", {"text": "changed"}) == ""
        await site.until_field("configmap first", ".data.text", "changed")
        await site.admin.good("delete note first")
        await site.until_field("configmap first", ".data.text", "")
    await until(lambda: site.field("events", "..message"), lambda said: "the note is gone" in said)
