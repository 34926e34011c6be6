"""The web dashboard that every master (control plane server) serves below /dashboard/.

`handler.py` answers its requests, `files.py` loads its static files, and `page/` has these files: the HTML,
CSS and JavaScript that the browser runs. `sign_in/` signs browsers in through an OpenID Connect provider.
"""
