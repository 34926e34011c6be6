"""Building blocks on asyncio, for masters, agents and the command line.

- Structuring concurrent work: `supervisor` (restarts crashed tasks), `actor` (a task with a message queue),
  `workqueue` (as in client-go), `backoff`, `waiting`, and `racing` (the first success of several attempts).
- Keeping the event loop responsive: `time_slicing`, `long_work` (moves CPU-bound work to a thread, or spaces
  it out), `batches` (spreads the waking or cancelling of thousands of tasks over several loop iterations),
  `collector` (runs Python's garbage collector in short pauses) and `loop_monitor`.
- Running as a daemon: `lifetime` (start and stop), `notify` (systemd), `hangups` (SIGHUP) and `prometheus`.
- gRPC: `rpc` has servers and channels, and `http2` has the protocol without I/O.

Timeouts and delays use the event loop's clock, so that tests can run this code with a simulated clock.
"""
