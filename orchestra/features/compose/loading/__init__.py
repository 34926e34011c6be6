"""Reads a Compose project into the canonical model, with the result that `docker compose config` gives.

`load_project` does no I/O itself: a `Reader` supplies the files.

The steps, in order:

1. `discovery` finds the Compose files and reads `.env`.
2. `composition` parses each file (`yaml_documents`), substitutes its variables (`interpolation`), rewrites
   short syntax as long syntax (`short_syntax`), follows `include` and `extends`, and merges it over the
   earlier files (`merging`). These steps work on `TreeNode`s, which remember their file and line.
3. `defaults` adds what the files leave out, and `schema` checks the tree and converts it into the model.
4. `selection` applies profiles, `consistency` checks the references between the parts, and
   `service_files` reads `env_file` and `label_file`.

No library does this job. podman-compose is a program under the GPL. The packages compose-spec, compose-py and
pycomposefile turn one file into objects. We also need Docker's merging of several files, and the line of
every value for the messages of the conversion. `scripts/compose-compare` compares this loader with Docker's.
"""

from orchestra.features.compose.loading.context import Limits
from orchestra.features.compose.loading.loader import PASTED_TEXT_LIMITS, load_project
from orchestra.features.compose.loading.readers import DiskReader, MemoryReader, Reader

__all__ = [
    "PASTED_TEXT_LIMITS",
    "DiskReader",
    "Limits",
    "MemoryReader",
    "Reader",
    "load_project",
]
