"""Files that are not known to be world-readable are only in Secrets."""

import pytest

from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.disk_files import DiskFiles
from orchestra.features.compose.loading import DiskReader, load_project
from tests.unit.features.compose.conversion.converting import NODES, Converted, MemoryFiles, run, service

CONFIG = service("configs: [f]", "configs: {f: {file: conf/sub/app.conf}}")
INLINE = service("configs: [f]", "configs: {f: {content: marked}}")


def holders(result):
    return {type(obj).__name__ for obj in result.conversion.objects if b"marked" in obj.SerializeToString()}


@pytest.mark.parametrize(
    "text",
    [
        CONFIG,
        service("configs: [{source: f, mode: 0444}]", "configs: {f: {file: conf}}"),
        service("configs: [f]", "configs: {f: {file: link}}"),
        service("volumes: ['./conf:/etc/app:ro'], user: '7'"),
        service("volumes: ['./conf/sub/app.conf:/app.conf:ro']"),
    ],
)
@pytest.mark.parametrize(
    ("path", "mode", "kind"),
    [
        ("conf/sub/app.conf", 0o600, "Secret"),
        ("conf/sub/app.conf", 0o640, "Secret"),
        ("conf/sub", 0o700, "Secret"),
        ("conf", 0o750, "Secret"),
        (".", 0o700, "ConfigMap"),
    ],
)
def test_the_permissions_on_the_disk_decide(tmp_path, text, path, mode, kind):
    (tmp_path / "conf/sub").mkdir(parents=True)
    (tmp_path / "conf/sub/app.conf").write_text("marked")
    for each in tmp_path.rglob("*"):
        each.chmod(0o755)
    (tmp_path / "link").symlink_to("conf/sub/app.conf")
    (tmp_path / path).chmod(mode)
    assert holders(run(text, directory=str(tmp_path), disk=DiskFiles())) == {kind}


def test_a_file_from_windows_is_private():
    class WindowsFiles(MemoryFiles):
        def stat(self, path):
            return super().stat(path)._replace(has_permissions=False)

    disk = WindowsFiles({"/shop/conf/sub/app.conf": b"marked"})
    assert holders(run(CONFIG, directory="/shop", disk=disk)) == {"Secret"}


def test_pasted_content_is_private_and_deployed_content_keeps_its_kind():
    typed = run(INLINE)

    def paste(existing):
        target = Target(nodes=NODES, existing=existing, salt="salt")
        return Converted(typed.project, convert(typed.project, target))

    pasted = paste([])
    assert (holders(typed), holders(pasted)) == ({"ConfigMap"}, {"Secret"})
    assert paste(typed.stored).template("app") == typed.template("app")
    assert run(INLINE, after=pasted).template("app") == pasted.template("app")


@pytest.mark.parametrize(("mode", "is_private"), [(0o600, True), (0o644, False)])
def test_the_labels_of_a_private_file_are_private(tmp_path, mode, is_private):
    (tmp_path / "compose.yaml").write_text(service("label_file: labels"))
    (tmp_path / "labels").write_text("key=marked")
    (tmp_path / "labels").chmod(mode)
    project = load_project(["compose.yaml"], reader=DiskReader(str(tmp_path)), environment={}, name="shop")
    result = Converted(project, convert(project, Target()))
    assert (holders(result) <= {"Secret"}) == is_private
