"""Prints what verbs changed: `deployment.apps/web scaled`, or the objects with -o."""

from orchestra.base.errors import UsageError
from orchestra.cli.printing.output import Output, output_of
from orchestra.cli.printing.words import object_name
from orchestra.cli.session import Session
from orchestra.objects.kinds import ApiObject, kind_of

_FORMS = (
    "json",
    "yaml",
    "name",
    "jsonpath",
    "jsonpath-as-json",
    "jsonpath-file",
    "go-template",
    "go-template-file",
)


class Changes:
    """Prints a line for each change. With -o it prints all changed objects in finish()."""

    def __init__(self, session: Session) -> None:
        self._session = session
        options = session.options
        self._dry_run: str = getattr(options, "dry_run", "none")
        self._output: Output = output_of(
            getattr(options, "output", ""),
            managed_fields=getattr(options, "show_managed_fields", False),
            allowed=_FORMS,
        )
        self._objects: list[ApiObject] = []
        if self._dry_run not in ("none", "client", "server"):
            raise UsageError(
                f'invalid dry-run value ({self._dry_run}): must be "none", "server", or "client"'
            )

    @property
    def client_only(self) -> bool:
        """--dry-run=client: the verb must not send the change."""
        return self._dry_run == "client"

    @property
    def server_only(self) -> bool:
        """--dry-run=server: the server validates the change and does not store it."""
        return self._dry_run == "server"

    async def create(self, obj: ApiObject) -> None:
        """Creates an object that was made from flags, and prints the change.

        With --dry-run=client only prints.
        """
        settings = self._session.settings
        if kind_of(obj).namespaced and (settings.namespace_given or not self.client_only):
            obj.metadata.namespace = settings.namespace
        if not self.client_only:
            obj = await self._session.client.create(obj, dry_run=self.server_only)
        self.report(obj, "created")

    def report(self, obj: ApiObject, what: str) -> None:
        """Prints one change, such as (object, "scaled")."""
        if self._output.form == "name":
            self._session.say(object_name(obj))
        elif self._output.form:
            self._objects.append(obj)
        else:
            self.line(f"{object_name(obj)} {what}")

    def line(self, text: str) -> None:
        """Prints a line, with "(dry run)" where it applies."""
        suffix = {"client": " (dry run)", "server": " (server dry run)"}.get(self._dry_run, "")
        self._session.say(text + suffix)

    def finish(self) -> None:
        """Prints the changed objects if -o asks for them."""
        if self._objects:
            self._output.write(self._session.out, self._objects, as_list=len(self._objects) > 1)
