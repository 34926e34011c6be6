"""Parses the -o flag, and prints objects in the format that it names, as kubectl does.

Ordinary tables are left to `tables.py`. The other formatters are imported lazily, so that `get` starts fast.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple, TextIO

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.printing.names import object_name
from orchestra.cli.standard_output import ByteWriter, make_private, write_text
from orchestra.objects.kinds import SECRET, ApiObject

_ALL_FORMATS = (
    "custom-columns",
    "custom-columns-file",
    "go-template",
    "go-template-file",
    "json",
    "jsonpath",
    "jsonpath-as-json",
    "jsonpath-file",
    "kyaml",
    "name",
    "wide",
    "yaml",
)
_ALIASES = {"template": "go-template", "templatefile": "go-template-file"}


class OutputFormat(NamedTuple):
    """An output format with its options."""

    # The name of the format, without "-file". "" and "wide" are tables, which `tables.py` prints.
    name: str = ""
    # The template, or the spec of custom columns.
    argument: str = ""
    # Whether a table or custom columns begin with a row of column names.
    headers: bool = True
    # Whether metadata.managedFields is printed.
    managed_fields: bool = False

    @property
    def is_table(self) -> bool:
        """Whether the format is a table."""
        return self.name in ("", "wide")

    def write(self, out: TextIO, objects: Sequence[ApiObject], *, as_list: bool) -> None:
        """Prints the objects. A Go template may produce bytes that are not UTF-8, such as a Secret's."""
        text = self.text(objects, as_list=as_list)
        if self.name != "name" and any(isinstance(each, SECRET.message) for each in objects):
            make_private(out)
        if self.name == "go-template":
            ByteWriter(out).write(text.encode(errors="surrogateescape"))
        else:
            write_text(out, text)

    def text(self, objects: Sequence[ApiObject], *, as_list: bool) -> str:
        """Returns the objects in the format. With `as_list`, even a single one becomes a `kind: List`."""
        if self.name == "name":
            return "".join(object_name(obj) + "\n" for obj in objects)
        # Imported here, so that printing a table or names does not load these modules.
        from orchestra.cli.printing.columns import CustomColumns
        from orchestra.cli.printing.structured import as_list_manifest, json_text, manifest
        from orchestra.objects.syntax.jsonpath import Template
        from orchestra.objects.syntax.yaml_writer import yaml_text

        manifests = [manifest(obj, managed_fields=self.managed_fields) for obj in objects]
        if self.name == "custom-columns":
            return CustomColumns(self.argument, headers=self.headers).text(manifests)
        data: Any = as_list_manifest(manifests) if as_list or len(manifests) != 1 else manifests[0]
        if self.name == "json":
            return json_text(data)
        if self.name == "yaml":
            return yaml_text(data)
        if self.name == "kyaml":
            from orchestra.objects.syntax.kyaml_writer import kyaml_text

            return kyaml_text(data)
        if self.name == "go-template":
            from orchestra.cli.printing.go_template.template import GoTemplate

            return GoTemplate(self.argument).fill(data)
        template = Template(self.argument)
        if self.name == "jsonpath-as-json":
            return json_text(template.values(data))
        return template.fill(data)


def parse_output_format(
    text: str,
    *,
    headers: bool = True,
    managed_fields: bool = False,
    allowed: Sequence[str] = _ALL_FORMATS,
    template: str = "",
) -> OutputFormat:
    """Parses the value of -o, with its template. `template` is the value of --template.

    Raises: UsageError for an unknown format or a wrong template, OrchestraError for a file that cannot be
    read.
    """
    if template and "=" not in text:
        text = f"{text or 'go-template'}={template}"
    format_name, equals, argument = text.partition("=")
    format_name = _ALIASES.get(format_name, format_name)
    if not text:
        return OutputFormat(headers=headers, managed_fields=managed_fields)
    if format_name not in allowed:
        raise UsageError(
            f'unable to match a printer suitable for the output format "{text}", '
            f"allowed formats are: {','.join(allowed)}"
        )
    if format_name.endswith("-file"):
        from orchestra.objects.syntax.encodings import decode_file

        try:
            with open(argument, "rb") as file:
                argument = decode_file(file.read(1 << 20), argument)
        except OSError as error:
            raise OrchestraError(f"cannot read the template {argument}: {error}") from error
        format_name = format_name.removesuffix("-file")
        argument = _columns_spec_from_file(argument) if format_name == "custom-columns" else argument
    if format_name.startswith("jsonpath") or format_name in ("custom-columns", "go-template"):
        _check_template(format_name, argument)
    elif equals:
        raise UsageError(f'the output format "{format_name}" takes no argument')
    return OutputFormat(format_name, argument, headers, managed_fields)


def _columns_spec_from_file(text: str) -> str:
    """Converts the contents of a custom-columns-file to the form `HEADER:PATH,HEADER:PATH`."""
    from orchestra.cli.printing.columns import spec_from_file

    return spec_from_file(text)


def _check_template(format_name: str, argument: str) -> None:
    """Parses a template, only to raise UsageError if it is invalid."""
    from orchestra.cli.printing.columns import CustomColumns
    from orchestra.objects.syntax.jsonpath import Template

    if format_name == "custom-columns":
        CustomColumns(argument)
        return
    if not argument:
        raise UsageError("template format specified but no template given")
    if format_name == "go-template":
        from orchestra.cli.printing.go_template.template import GoTemplate

        GoTemplate(argument)
    else:
        Template(argument)
