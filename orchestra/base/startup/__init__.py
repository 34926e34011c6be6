"""Makes Orchestra's programs start faster: speeds up or defers imports, and skips garbage collections."""
