"""Resolves the paths in Compose files, by the rules of Unix or of Windows. It never looks at the disk."""

import ntpath
import posixpath
import re

_WINDOWS_ABSOLUTE = re.compile(r"[A-Za-z]:[\\/]|[\\/]{2}")


class Paths:
    """Path operations for one load. The form of the working directory decides which system's rules apply."""

    def __init__(self, working_directory: str, home: str) -> None:
        self.working_directory = working_directory
        self.is_windows = not working_directory.startswith("/")
        # The directory that `~` stands for, or "" if it is unknown.
        self._home = home
        self._rules = ntpath if self.is_windows else posixpath

    def join(self, directory: str, path: str) -> str:
        """Appends a path, even an absolute one, and removes `.` and `..` from the result."""
        joined = f"{directory}/{path}"
        return ntpath.normpath(joined) if self.is_windows else clean_unix_path(joined)

    def parent(self, path: str) -> str:
        return str(self._rules.dirname(path))

    def last_name(self, path: str) -> str:
        return str(self._rules.basename(path))

    def absolute(self, path: str, directory: str) -> str:
        """Returns the clean absolute path of a file that the loader reads."""
        path = self._with_home(path)
        is_absolute = _WINDOWS_ABSOLUTE.match(path) if self.is_windows else path.startswith("/")
        return self.join(path, ".") if is_absolute else self.join(directory, path)

    def on_host(self, path: str, directory: str) -> str:
        """Resolves a path that stays in the model, such as the source of a bind mount.

        An absolute path of either system stays as it is written: the containers may run on the other one.
        """
        path = self._with_home(path)
        if path.startswith("/") or _WINDOWS_ABSOLUTE.match(path):
            return path
        return self.join(directory, path)

    def for_messages(self, path: str) -> str:
        """Shortens an absolute path if it is below the working directory."""
        separator = str(self._rules.sep)
        return path.removeprefix(self.working_directory.rstrip(separator) + separator)

    def _with_home(self, path: str) -> str:
        return self.join(self._home, path[1:]) if path.startswith("~") and self._home else path


def clean_unix_path(path: str) -> str:
    """Removes `.`, `..` and repeated or trailing slashes."""
    cleaned = posixpath.normpath(path)
    # POSIX lets two leading slashes mean something else than one, so `normpath` keeps them.
    return cleaned[1:] if cleaned.startswith("//") else cleaned


def drive_as_directory(path: str) -> str:
    r"""Turns `C:\data` into `/c/data`, which the variable COMPOSE_CONVERT_WINDOWS_PATHS asks for."""
    if path[1:2] != ":":
        return path
    return f"/{path[0].lower()}" + path[2:].replace("\\", "/")
