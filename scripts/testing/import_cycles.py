"""Fails if modules import each other in a cycle, even inside functions or under `TYPE_CHECKING`.

The arguments are top-level packages. import-linter's contract `acyclic_siblings` is stricter: it would also
forbid two packages to import different modules of each other.
"""

import graphlib
import itertools
import sys

import grimp


def find_cycles(packages: list[str]) -> list[list[str]]:
    """Returns cycles that have no import in common. Each module imports the next; the last is the first."""
    graph = grimp.build_graph(*packages, cache_dir=None)
    importers = {module: graph.find_modules_that_directly_import(module) for module in sorted(graph.modules)}
    cycles = []
    while True:
        try:
            graphlib.TopologicalSorter(importers).prepare()
        except graphlib.CycleError as error:
            cycle = error.args[1]
        else:
            return cycles
        cycles.append(cycle)
        for importer, imported in itertools.pairwise(cycle):
            importers[imported].remove(importer)


def main(packages: list[str]) -> int:
    cycles = find_cycles(packages)
    for cycle in cycles:
        print(" -> ".join(cycle))
    return 1 if cycles else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
