"""The project's own lint rules reject each golfed idiom, and accept its plain form."""

from pathlib import Path

import pytest

from scripts.testing.readability import MODULES_PER_FOLDER_MAX, findings_in, main


@pytest.mark.parametrize(
    ("golfed", "plain"),
    [
        ('text = f" ({cause})" * bool(cause)', 'text = f" ({cause})" if cause else ""'),
        ('words = ["-v"] * (level > 0)', 'words = ["-v"] * level'),
        ("for x in xs if wanted else (): pass", "for x in xs if wanted else ys: pass"),
        ("ys = [x for x in (xs if wanted else [])]", "ys = [x for x in xs if wanted]"),
        ("a, b = x, y", "a, b = b, a"),
        ("self.a, self.b = [], 0", "taken, self.a = self.a, []"),
        ("if ready and (x := f()): pass", "if (x := f()) is not None: pass"),
        ("print(x := f())", "ys = [y for x in xs if (y := f(x))]"),
        ('def f():\n    """Raises: OSError."""', 'def f():\n    """Reads it. Raises: OSError."""'),
        ("class VolumeKeeper: pass", "class VolumeProvisioner: pass"),
        ("# Mends the routes.", "# Recommends amending the routes."),
        ("stored_anew = 1", "stored_anew = 1  # released name"),
    ],
)
def test_a_rule_rejects_only_the_golfed_form(golfed, plain):
    assert len(findings_in(golfed)) == 1
    assert findings_in(plain) == []


@pytest.mark.parametrize(
    ("statements", "findings"),
    [
        (['await import_in_thread("a.b")', "from a.b import c"], 0),
        (['await import_in_thread("a.b")', "from a import b"], 0),
        (['await import_in_thread("a.b")', "import a.b"], 0),
        (['await import_in_thread("a.b")'], 1),
        (['await import_in_thread("a.b")', "from a import c"], 1),
        (["from a.b import c", 'await import_in_thread("a.b")'], 1),
        (['await import_in_thread("a.b")', "def g(): import a.b"], 1),
        (['await import_in_thread(f"{package}.b")', "from a.b import c"], 1),
    ],
)
def test_an_import_statement_follows_an_import_in_a_thread(statements, findings):
    assert len(findings_in("\n    ".join(["async def f():", *statements]))) == findings


def test_the_program_names_the_file_and_the_line(tmp_path: Path, capsys):
    (tmp_path / "module.py").write_text("x = 1\na, b = 1, 2\n")
    assert main([str(tmp_path)]) == 1
    assert "module.py:2: `a, b = x, y`" in capsys.readouterr().out


def test_a_folder_may_hold_a_limited_number_of_modules(tmp_path: Path, capsys):
    for number in range(MODULES_PER_FOLDER_MAX):
        (tmp_path / f"module_{number}.py").touch()
    assert main([str(tmp_path)]) == 0
    (tmp_path / "one_more.py").touch()
    assert main([str(tmp_path)]) == 1
    assert "group them by subject" in capsys.readouterr().out
