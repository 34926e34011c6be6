"""Decides whether `orchestra status` and `orchestra doctor` have done their job, whatever ails the cluster."""

import json
import re
from typing import Final, NamedTuple

COMMANDS: Final = ("status", "doctor")
_FAILED_CHECK: Final = re.compile(r"[^\"\n]*\bcheck (?:of [^\"\n]* )?has (?:failed|not finished)[^\"\n]*")


class Answer(NamedTuple):
    """What one of COMMANDS has printed with `-o json`."""

    command: str
    stdout: str
    stderr: str

    def defects(self) -> list[str]:
        """Returns the faults of the diagnosis itself: a crash, or a check that has failed."""
        try:
            json.loads(self.stdout)
        except ValueError:
            return [f"{self.command} has printed no report: {self.stderr.strip()[-2000:]}"]
        found = _FAILED_CHECK.findall(self.stdout) + re.findall("the overview has crashed.*", self.stdout)
        # A check may meet an election twice, which is a fault of the cluster.
        return [f"{self.command}: {each}" for each in found if not each.endswith("; retry")]

    def problems(self) -> list[str]:
        """Returns the texts of what the command has found. Raises: ValueError if it has printed no report."""
        report = json.loads(self.stdout)
        if self.command == "doctor":
            return [each["problem"] for each in report["findings"] if each["scope"] == "cluster"]
        texts = [f"{each['name']} {each['text']}".strip() for each in report["problems"]]
        return texts or ([] if report["ok"] else [report["status"]])
