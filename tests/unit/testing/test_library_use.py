"""The check for patches and private names rejects each form of them, and what it allows is bounded and tested."""

import ast
import platform
from importlib.metadata import version

import pytest
from packaging.requirements import Requirement

from scripts.testing.library_use import ALLOWED, ROOT, Allowance, findings_in


def names_in(source: str) -> list[str]:
    return sorted({each.name for each in findings_in(ast.parse(source))})


@pytest.mark.parametrize(
    ("source", "name"),
    [
        ("import re\nre.compile = f", "re.compile"),
        ("import re as r\ndef f(): del r.compile", "re.compile"),
        ("from json import JSONDecoder\nJSONDecoder.decode = f", "json.JSONDecoder.decode"),
        ("import os.path\nsetattr(os.path, name, f)", "os.path"),
        ("import ast\nvars(ast).update(a=1)", "ast"),
        ("import ast\nast.__dict__['a'] = 1", "ast.__dict__"),
        ("import sys\ndef f(): sys.modules['ast'] = m", "sys.modules"),
        ("import sys\ndef f(): sys.modules['ast'].parse = f", "sys.modules.parse"),
        ("from sys import meta_path\ndef f(): meta_path.insert(0, m)", "sys.meta_path"),
        ("import os\nos.environ.setdefault('A', '')", "os.environ"),
        ("import os\nif x:\n  os.environ['A'] = ''", "os.environ"),
        ("PROGRAM = '''\nimport re\nre.compile = f\n'''", "re.compile"),
        ("from unittest import mock\nmock.patch('re.compile', f).start()", "with unittest.mock"),
        ("import importlib\nimportlib.import_module('re').compile = f", "re.compile"),
        ("import yaml\nyaml.SafeLoader.add_constructor(tag, f)", "yaml.SafeLoader"),
        ("import http.client\nhttp.client.responses.update(more)", "http.client.responses"),
        ("import _thread", "_thread"),
        ("from a._b.c import d", "a._b"),
        ("from a import _b", "a._b"),
        ("import sys\ndef _getframe(): sys._getframe()", "_getframe"),
        ("response._content = b''", "_content"),
        ("getattr(tls, '_sslobj', None)", "_sslobj"),
        ("import tarfile\nclass A(tarfile.TarInfo):\n  def _proc_member(self): pass", "_proc_member"),
        ("from asyncio import Queue\nclass A(Queue):\n  def f(self): return self._queue", "_queue"),
    ],
)
def test_it_finds(source: str, name: str) -> None:
    assert names_in(source) == [name]


@pytest.mark.parametrize(
    "source",
    [
        "from __future__ import annotations",
        "from orchestra.base import log\nlog.level = 1",
        "import os\ndef main(): os.environ['A'] = ''",
        "import sys\nif __name__ == '__main__': sys.path += more",
        "import os\nos.remove(path); os._exit(0); row._replace(a=1)",
        "class A:\n  def f(self, other): self._a = other._a",
        "import tarfile\nclass A(tarfile.TarInfo):\n  def _own(self): self._own()",
        "'''Prose about an\nimport that is lazy.'''",
    ],
)
def test_it_accepts(source: str) -> None:
    assert names_in(source) == []


@pytest.mark.parametrize(
    "allowance", sorted(set(ALLOWED.values())), ids=lambda each: each.test.partition("::")[2]
)
def test_an_allowed_use_is_within_its_bound_and_has_its_test(allowance: Allowance) -> None:
    bound = Requirement(allowance.bound)
    installed = platform.python_version() if bound.name == "python" else version(bound.name)
    assert bound.specifier.contains(installed, prereleases=True), (
        f"run {allowance.test}, then raise the bound"
    )
    file, _, test = allowance.test.partition("::")
    assert f"def {test}(" in (ROOT / file).read_text()
