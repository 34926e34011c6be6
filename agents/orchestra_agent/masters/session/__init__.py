"""The agent's session with the leading master: one stream with updates coming in and reports going out.

`master_session.py` opens one `stream.py` after another, `master_choice.py` decides which master to dial, and
`outbox.py` queues the reports.
"""
