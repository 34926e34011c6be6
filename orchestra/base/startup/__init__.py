"""Makes Orchestra's programs start faster, by cheaper or deferred imports and fewer garbage collections."""
