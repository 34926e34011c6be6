"""The web dashboard that every master serves below /dashboard/. `../page/` has what the browser runs."""
