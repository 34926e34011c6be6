"""What a fresh interpreter imports when it loads the kinds."""

import subprocess
import sys


def loaded_by(code: str) -> set[str]:
    """The modules that a new process has loaded after it has run the code."""
    answer = subprocess.run(
        [sys.executable, "-c", f"import sys\n{code}\nprint(*sys.modules)"],
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    return set(answer.stdout.split())


def test_names_load_no_messages() -> None:
    loaded = loaded_by("from orchestra.objects.kinds import kind_named\nkind_named('deploy')")
    assert not [name for name in loaded if name.startswith(("google.protobuf", "orchestra.pb."))]


def test_tables_load_no_rules_of_pods() -> None:
    code = (
        "from orchestra.objects.kinds import KINDS\nfrom orchestra.objects.strategies.strategy import strategy_of\n"
        "for kind in KINDS: strategy_of(kind).table_row(kind.new(), 0)"
    )
    loaded = loaded_by(code)
    assert not loaded & {"orchestra.objects.codec", "orchestra.objects.validation.pod.containers"}


def test_the_bundled_definitions_load_no_schema() -> None:
    loaded = loaded_by("from orchestra.apiserver.bundled import bundled_definitions\nbundled_definitions()")
    assert not loaded & {"orchestra.objects.schemas", "orchestra.apiserver.bundled.schemas"}


def test_the_bundled_kinds_are_validated_without_the_cel_compiler() -> None:
    code = (
        "from tests.unit.apiserver.bundled.test_checks import ROWS, errors_of\n"
        "assert all(errors_of(invalid, valid) and not errors_of(valid) for valid, invalid, *_ in ROWS)"
    )
    assert not [name for name in loaded_by(code) if name.startswith("orchestra.objects.cel.compiler")]
