"""The output formats of -o."""

from collections.abc import Sequence
from typing import Any, NamedTuple, TextIO

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.printing.words import object_name
from orchestra.cli.sink import Sink, put
from orchestra.objects.kinds import ApiObject

_FORMS = (
    "custom-columns",
    "custom-columns-file",
    "go-template",
    "go-template-file",
    "json",
    "jsonpath",
    "jsonpath-as-json",
    "jsonpath-file",
    "name",
    "wide",
    "yaml",
)
_ALIASES = {"template": "go-template", "templatefile": "go-template-file"}


class Output(NamedTuple):
    """A format with its argument. `""` and `wide` are tables, which `tables` prints."""

    form: str = ""
    argument: str = ""
    headers: bool = True
    managed_fields: bool = False

    @property
    def tabular(self) -> bool:
        """Whether the format is a table."""
        return self.form in ("", "wide")

    def write(self, out: TextIO, objects: Sequence[ApiObject], *, as_list: bool) -> None:
        """Prints `text`. A Go template can give any bytes, such as those of a Secret."""
        text = self.text(objects, as_list=as_list)
        if self.form == "go-template":
            Sink(out).write(text.encode(errors="surrogateescape"))
        else:
            put(out, text)

    def text(self, objects: Sequence[ApiObject], *, as_list: bool) -> str:
        """Returns the objects in the format. With `as_list`, even a single one becomes a `kind: List`."""
        if self.form == "name":
            return "".join(object_name(obj) + "\n" for obj in objects)
        # Imported here because tables do not need it.
        from orchestra.cli.printing.columns import CustomColumns
        from orchestra.cli.printing.structured import json_text, listed, manifest
        from orchestra.objects.syntax.jsonpath import Template
        from orchestra.objects.syntax.yaml_writer import yaml_text

        manifests = [manifest(obj, managed_fields=self.managed_fields) for obj in objects]
        if self.form == "custom-columns":
            return CustomColumns(self.argument, headers=self.headers).text(manifests)
        data: Any = listed(manifests) if as_list or len(manifests) != 1 else manifests[0]
        if self.form == "json":
            return json_text(data)
        if self.form == "yaml":
            return yaml_text(data)
        if self.form == "go-template":
            from orchestra.cli.printing.go_template.template import GoTemplate

            return GoTemplate(self.argument).fill(data)
        template = Template(self.argument)
        if self.form == "jsonpath-as-json":
            return json_text(template.values(data))
        return template.fill(data)


def output_of(
    text: str,
    *,
    headers: bool = True,
    managed_fields: bool = False,
    allowed: Sequence[str] = _FORMS,
    template: str = "",
) -> Output:
    """Parses the value of -o, with its template. `template` is the value of --template.

    Raises: UsageError for an unknown format or a wrong template, OrchestraError for a file that cannot be
    read.
    """
    if template and "=" not in text:
        text = f"{text or 'go-template'}={template}"
    form, equals, argument = text.partition("=")
    form = _ALIASES.get(form, form)
    if not text:
        return Output(headers=headers, managed_fields=managed_fields)
    if form not in allowed:
        raise UsageError(
            f'unable to match a printer suitable for the output format "{text}", '
            f"allowed formats are: {','.join(allowed)}"
        )
    if form.endswith("-file"):
        from orchestra.objects.syntax.encodings import decode_text
        from orchestra.objects.syntax.tree import Unreadable

        try:
            with open(argument, "rb") as file:
                argument = decode_text(file.read(1 << 20))
        except (OSError, Unreadable) as error:
            raise OrchestraError(f"cannot read the template {argument}: {error}") from error
        form = form.removesuffix("-file")
        argument = _spec_in_file(argument) if form == "custom-columns" else argument
    if form.startswith("jsonpath") or form in ("custom-columns", "go-template"):
        _check(form, argument)
    elif equals:
        raise UsageError(f'the output format "{form}" takes no argument')
    return Output(form, argument, headers, managed_fields)


def _spec_in_file(text: str) -> str:
    from orchestra.cli.printing.columns import from_file

    return from_file(text)


def _check(form: str, argument: str) -> None:
    """Raises UsageError for a wrong template."""
    from orchestra.cli.printing.columns import CustomColumns
    from orchestra.objects.syntax.jsonpath import Template

    if form == "custom-columns":
        CustomColumns(argument)
        return
    if not argument:
        raise UsageError("template format specified but no template given")
    if form == "go-template":
        from orchestra.cli.printing.go_template.template import GoTemplate

        GoTemplate(argument)
    else:
        Template(argument)
