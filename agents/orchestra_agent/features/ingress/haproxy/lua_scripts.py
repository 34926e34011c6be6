"""Provides the Lua scripts that the ingress proxy's HAProxy runs where its directives do not suffice.

The scripts are static files in the folder `lua`. A policy that uses one adds `lua_resources` to its backend.
The script is then written beside the configuration, so it reaches the proxy's pod and `haproxy -c` like any
other file, and HAProxy loads it only while a rule needs it. A HAProxy that is built without Lua rejects such
a backend, and `checks.py` reports that for the rule.

HAProxy continues with the next directive if a Lua action fails, or if the client aborts the request. So an
action that restricts access must set a variable on success, and a directive must refuse requests without it.
"""

import re
from functools import cache
from pathlib import Path
from typing import Final

from orchestra_agent.features.ingress.haproxy.spec import Resource, section

# Begins a part of the configuration, up to ".endif", that a HAProxy without Lua skips.
IF_LUA: Final = ".if feature(LUA)"
_FOLDER: Final = Path(__file__).with_name("lua")
_REQUIRE: Final = re.compile(r'\brequire\("(\w+)"\)')
# Resources are written in the order of their names, and these settings have to precede every `lua-load`.
_SETTINGS: Final = Resource(
    "global",
    "lua",
    section(
        [
            "lua-prepend-path ./?.lua",
            # In MB, for all scripts together. Above it, actions fail.
            "tune.lua.maxmem 256",
            # In older versions, a boolean sample reaches Lua as 0 or 1. Scripts should see no difference.
            ".if version_atleast(3.2)",
            "tune.lua.bool-sample-conversion pre-3.1-bug",
            ".endif",
        ]
    ),
)


@cache
def lua_resources(name: str, *, is_optional: bool = False) -> frozenset[Resource]:
    """Returns the resources that load `lua/NAME.lua`, including the modules that it requires.

    If the script `is_optional`, a HAProxy without Lua accepts them. Its uses then need IF_LUA too.
    """
    settings = _SETTINGS._replace(text=f"{IF_LUA}\n{_SETTINGS.text}.endif\n") if is_optional else _SETTINGS
    # This resource is the same in both cases, because a script must not be loaded twice.
    loading = Resource("global", f"lua-{name}", section([IF_LUA, f"lua-load {name}.lua", ".endif"]))
    return frozenset((settings, loading, *_files(name)))


def _files(name: str) -> set[Resource]:
    source = (_FOLDER / f"{name}.lua").read_text(encoding="utf-8")
    return {Resource("file", f"{name}.lua", source)}.union(*map(_files, _REQUIRE.findall(source)))
