"""Lists the generated reference pages, for `__main__.py` and for the test that they are current."""

from collections.abc import Callable
from typing import Final

from scripts.installer.programs import ROOT
from scripts.reference_pages.annotations import annotations_page
from scripts.reference_pages.commands import commands_page, daemon_flags_page
from scripts.reference_pages.ingress_annotations import ingress_annotations_page, ingress_settings_page
from scripts.reference_pages.metrics import metrics_page

FOLDER: Final = ROOT / "docs/reference"
# The function that returns a page's text, by the name of its file. It may raise IncompleteSource.
PAGES: Final[dict[str, Callable[[], str]]] = {
    "commands.md": commands_page,
    "flags.md": daemon_flags_page,
    "annotations.md": annotations_page,
    "ingress-annotations.md": ingress_annotations_page,
    "ingress-settings.md": ingress_settings_page,
    "metrics.md": metrics_page,
}
