"""`./scripts/install`. It imports only the standard library, so that it works without .venv."""
