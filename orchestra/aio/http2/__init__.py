"""Orchestra's own implementation of HTTP/2, without I/O.

The caller passes in received bytes and the current time, and gets back events and the bytes to send.
`orchestra.aio.rpc` connects this package to sockets.

Start reading at `connection`, which is the state machine of a client's or a server's connection. Comments
cite the section of RFC 9113 or RFC 7541 that sets each rule.
"""
