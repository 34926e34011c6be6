"""The dashboard: its door, and in `page/` the files that the browser runs."""
