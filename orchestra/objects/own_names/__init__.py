"""The names under `orchestra.dev/`: their list, and the check of what a client writes against it.

A name that is misspelled or in the wrong place has no effect, so its writer would rely on a protection that
does not exist. `usages` finds the names in an object, and loads nothing else. `problems` checks them
against `annotations.yaml`.
"""

from typing import Final

# The field manager of all subcommands of `orchestra snapshot`. What a restore writes is not refused.
RESTORER: Final = "orchestra-snapshot"
# The annotation of a ControllerRevision that a client has created with an invalid pod template.
INVALID_TEMPLATE: Final = "orchestra.dev/invalid-template"
