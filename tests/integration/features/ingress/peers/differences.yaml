# The known differences between Orchestra and each peer. scenarios/README.md explains the fields.
nginx:
# Orchestra lacks something, and a program could notice.
- missing: HAProxy responds with 503 if it cannot connect, and runs no script for an error page then.
  where: {scenario: named-ports, requests: [/dead], aspects: status, ours: 503}
- missing: As above.
  where: {scenario: error-pages, requests: [/dead], aspects: status, ours: 503}
- missing: As above, for a failed TLS handshake.
  where: {scenario: backend-tls, requests: [wrong-name, wrong-ca], aspects: status, ours: 503}
- missing: HAProxy converts header names to lower case, and restores only the spellings in its table.
  where: {seen in: request-headers, aspects: '(a: )?spelling (x-unheard-of|http2-settings|content-type|cookie)', ours: 'x-unheard-of|http2-settings|Content-Type|Cookie'}
- missing: HAProxy forwards a request with the client's version of HTTP/1.
  where: {seen in: request-headers, requests: ['@version: 1.0'], aspects: 'a: (version|header connection)', ours: 'HTTP/1.0|keep-alive'}
- missing: HAProxy cannot downgrade a request to HTTP/1.0. It sends a length, and closes the connection.
  where: {scenario: response-edits, requests: [/old], aspects: 'e: (version|header connection)', ours: 'HTTP/1.1|close'}
- missing: HAProxy accepts status 101 only if the request has `Connection` too, as RFC 6455 requires.
  where: {scenario: websockets, requests: ['/ | Upgrade: websocket'], aspects: status, ours: 502}
- missing: An error page is fetched with `GET /`. X-Original-URI has the query.
  where: {scenario: error-pages, aspects: 'errors: (method|target|body|header content-length)', ours: "GET|/|b''|None"}
- missing: X-Accel-Redirect is not followed.
  where: {scenario: responses, requests: [X-Accel-Redirect], aspects: backends, ours: a}
- missing: The wildcard of an alias matches one label, as that of a host does.
  where: {scenario: aliases, requests: [x.y.wild], aspects: status, ours: 404}
- missing: The setting add-headers does not reach the redirect to HTTPS, or the 404 for an unmatched path.
  where: {seen in: global, requests: ['http://global-tls.test/x', /any], aspects: header (cache-control|x-frame-options), ours: None}
- missing: HAProxy compresses small responses too before version 3.2.
  where: {scenario: global, requests: ['/own | Accept-Encoding: gzip'], aspects: header (content-encoding|content-length|transfer-encoding|vary), before haproxy: '3.2', ours: 'gzip|None|chunked|Accept-Encoding'}
- missing: A rewritten path keeps the client's percent-encoding and an empty query. nginx encodes the path again.
  where: {scenario: rewrite-groups, requests: ['/app/x?', '%2B', /ä, '%22', '[a]', '%26'], aspects: 'a: target', ours: '/x\?|/a%2Bb|/Ã¤|/a%22%3C%3E%5B%5D%7B%7D|/\[a\]\{b\}\^`|/a%26b%3Dc'}
- missing: The 404 for an unmatched path has no HSTS header.
  where: {scenario: hsts, requests: [/unmatched], aspects: header strict-transport-security, ours: None}

# The two mean the same to a client or a backend.
- equivalent: Connections of HTTP/1.1 are persistent without this header. A proxy may close them at any time.
  where: {seen in: path-types, aspects: header connection, ours: None|close, theirs: keep-alive|close}
- equivalent: Both pass on the backend's offer to upgrade, which a client is free to ignore.
  where: {requests: ['Upgrade: h2,h2c'], aspects: header connection, ours: Upgrade}
- equivalent: As above, for the backend.
  where: {scenario: response-edits, requests: [/connection], aspects: 'd: header connection', ours: None}
- equivalent: The proxy's own requests use persistent connections of HTTP/1.1.
  where: {seen in: external, aspects: '(auth|errors|mirror): (version|header connection)', ours: 'HTTP/1.1|None'}
- equivalent: The proxy's own responses have no date, so a cache uses the time of their arrival.
  where: {seen in: path-types, aspects: header date, ours: None, given: {header served-by: None}}
- equivalent: HAProxy says that its own 302 and 400 are not to be cached, which is the default for them.
  where: {seen in: app-root, aspects: header cache-control, ours: no-cache, theirs: None, given: {header served-by: None}}
- equivalent: HAProxy passes on a response that ends with its connection as it is.
  where: {scenario: responses, requests: ['reply-framing: close'], aspects: header transfer-encoding, ours: None}
- equivalent: A cache may give an uncompressed response to every client.
  where: {scenario: global, requests: ['/own | reply-size'], aspects: header vary, ours: None}
- equivalent: A response with status 204 has no body.
  where: {seen in: cors, requests: [OPTIONS], aspects: header content-length, ours: None}
- equivalent: The list has spaces after its commas.
  where: {seen in: cors, aspects: header access-control-allow-headers, ours: '.*\w, \w.*', theirs: '\S*\w,\w\S*'}
- equivalent: More characters are percent-encoded.
  where: {scenario: sign-in, requests: ['~*()'], aspects: header location, ours: 'https://login.test/start\?rd=http://sign-in.test%2Fx%2Fa%2520b%3Fy%3D1%26z%3D%252F~%2A%28%29'}
- equivalent: The redirect to HTTPS comes first, and the other redirect follows there.
  where: {seen in: to-https, requests: [/dir], aspects: status, ours: 308, theirs: 301}
- equivalent: As above.
  where: {scenario: redirect-and-https, requests: [/moved, /unmatched], aspects: status, ours: 308, theirs: 301}
- equivalent: As above.
  where: {scenario: app-root-tls, aspects: status, ours: 308, theirs: 302}
- equivalent: Both refuse a request without a host or a path.
  where: {scenario: encodings, requests: ['@target: *'], aspects: status, ours: 404}
- equivalent: As above. Recent patch releases of HAProxy respond with 400 too.
  where: {requests: ['@target: admin'], aspects: status, ours: 404}
- equivalent: As above.
  where: {scenario: request-headers, requests: ['@no-host'], aspects: status, ours: 404}
- equivalent: As above.
  where: {scenario: methods, requests: [CONNECT], aspects: status, ours: 404}
- equivalent: Both refuse the requests of an Ingress whose Secret is missing.
  where: {scenario: certificates-named, requests: [no-ca], aspects: status, ours: 503}
- equivalent: Both refuse a path that no main Ingress has.
  where: {scenario: canary-value, requests: [/orphan], aspects: status, ours: 404}
- equivalent: Both say that the client has no certificate.
  where: {scenario: certificates-optional, aspects: 'a: header ssl-client-verify', ours: NONE, theirs: None}
- equivalent: Error backends and mirrors get the same headers about the client as other backends.
  where: {seen in: error-pages, aspects: '(errors|mirror): header x-(forwarded-\w+|real-ip|scheme|request-id|original-uri|format)', theirs: None, ours: '127.2.0.1|(error-pages|mirrors).test|80|http|ID|/empty.*|'}
- equivalent: nginx sends the same id twice.
  where: {scenario: fallback, aspects: 'errors: header x-request-id', ours: ID}
- equivalent: nginx asks the error backend for a page to replace that backend's own page.
  where: {scenario: error-pages, requests: [/empty], aspects: backends, ours: errors}
- equivalent: Without buffering, the backend itself asks for the body.
  where: {scenario: bodies, requests: [/stream], aspects: 'c: header expect', ours: 100-continue}

# Later versions of the peer behave as Orchestra does.
- peer's version: ingress-nginx 1.15 sends this header too.
  where: {seen in: request-headers, aspects: 'a: header x-original-forwarded-host', theirs: None, ours: 'public.test|one.test, two.test|forged'}
- peer's version: nginx 1.23 passes on all lines of such a header too.
  where: {scenario: external, requests: ['User: b'], aspects: 'a: header x-auth-request-user', ours: 'a; b'}

# Orchestra differs on purpose.
- better: A host that gets the default certificate, which is usually self-signed, has no HSTS header.
  where: {seen in: hsts, aspects: header strict-transport-security, ours: None, given: {certificate: the default}}
- better: The proxy's redirects, and its refusals of client certificates, have the HSTS header too.
  where: {seen in: certificates, aspects: header strict-transport-security, ours: 'max-age=31536000; includeSubDomains', theirs: None, given: {header served-by: None}}
- better: A host without a certificate is not redirected to HTTPS, where every client would fail.
  where: {scenario: hsts, requests: ['http://x.y.hsts.test/x'], aspects: status, ours: 200}
- better: The redirect to HTTPS keeps a final slash, which nginx even cuts off a query.
  where: {scenario: to-https, aspects: header location, ours: 'https://to-https.test/(x/(\?q=a/)?)?'}
- better: ACME challenges are not redirected to HTTPS, as the manual of ingress-nginx promises.
  where: {seen in: to-https, requests: [acme-challenge], aspects: status, ours: 200, theirs: 308}
- better: The slash before $request_uri is not doubled.
  where: {scenario: redirects, requests: [/variable], aspects: header location, ours: 'https://new.test/variable/a%20b\?x=1'}
- better: A rewrite-target that equals the path changes nothing. nginx then drops the rest of the path.
  where: {scenario: rewrite-plain, requests: [/same/x], aspects: 'b: target', ours: /same/x}
- better: nginx cuts a rewritten path off at an encoded line break.
  where: {scenario: rewrite-groups, requests: ['%0A'], aspects: 'a: target', ours: /a%0Ab}
- better: The backend gets the path that was matched, so it cannot resolve the dots to a protected one.
  where: {scenario: encodings, requests: [/./admin, /x/../admin, '%2e%2e', /admin/.], aspects: '[ab]: target', ours: '/admin/?|/x?'}
- better: A path that backends interpret in different ways is refused, or gets the more specific rule.
  where: {scenario: encodings, requests: ['..%2F', '#fragment', '#x', '/admin\x'], aspects: status|backends, ours: '400|b'}
- better: Dots above the root are ignored, as RFC 3986 says.
  where: {scenario: encodings, requests: [/../admin], aspects: status, ours: 200}
- better: Access control comes before an Ingress's redirect, and before telling whether it has pods.
  where: {scenario: basic-order, requests: [/moved, /empty], aspects: status, ours: 401}
- better: An auth-url without a path does not get the name of an internal location of nginx.
  where: {scenario: external-options, requests: [/no-path], aspects: 'auth: target', ours: /}
- better: Without this header, a cache would give one origin's response to another.
  where: {scenario: cors-origins, aspects: header vary, theirs: None, ours: Origin}
- better: A canary gets only the paths that it names. In nginx it gets all paths of the main Service.
  where: {scenario: canary-header, requests: [/main], aspects: backends, ours: a}
- better: Without a Service for error pages, the client gets the application's own page.
  where: {scenario: error-pages, requests: [/no-backend], aspects: body|header (content-length|content-type|served-by), ours: "b'from a'|6|text/plain|a"}
- better: No limit that only makes requests fail applies by default.
  where: {scenario: bodies, requests: ['POST / | @body: 2000000'], aspects: status, theirs: 413, ours: 200}
- better: As above.
  where: {scenario: request-headers, requests: ['@long-header: 12000'], aspects: status, ours: 200}
- better: Such headers are not lost. The proxy removes only the spellings that imitate a header of its own.
  where: {scenario: request-headers, requests: [x_under, x.dot], aspects: 'a: header x[_.]\w+', ours: 1}
- better: Content-Length is dropped beside Transfer-Encoding, as RFC 9112 allows.
  where: {scenario: bodies, requests: ['@chunked | Content-Length'], aspects: status, ours: 200}
- better: Frameworks prefer Forwarded to X-Forwarded-For, so a client could choose its address with it.
  where: {scenario: request-headers, requests: ['Forwarded: for'], aspects: 'a: header forwarded', ours: None}
- better: Recent patch releases of HAProxy remove h2c, whose tunnel would bypass all rules.
  where: {requests: [h2c], aspects: '(a: )?header upgrade', ours: None}
- better: gRPC needs this header.
  where: {scenario: request-headers, requests: ['te: trailers'], aspects: 'a: header te', ours: trailers}
- better: This header ends forwarding loops.
  where: {scenario: request-headers, requests: [X-Real-IP], aspects: 'a: header x-orchestra-hop', ours: 1}
- better: allow-backend-server-header works without also turning on server-tokens.
  where: {scenario: global, aspects: header server, theirs: None, ours: Apache}
- better: Only a trusted proxy can report the scheme and the earlier addresses.
  where: {scenario: forwarded, requests: ['@from: 127.3.0.1'], aspects: 'a: header x-(forwarded-(for|proto|scheme)|scheme)', ours: '127.3.0.1|http'}
- better: The port fits the reported scheme, so that applications do not append port 80 to an HTTPS URL.
  where: {seen in: forwarded, requests: [X-Forwarded-Proto], aspects: '[ab]: header x-forwarded-port', ours: '80|443'}
- better: Redirects and the authentication service get the scheme that a trusted proxy reports.
  where: {seen in: forwarded-redirects, requests: ['X-Forwarded-Proto: https'], aspects: 'header location|auth: header x-original-url', ours: 'https:.*'}
- better: The authentication service gets only the verified address and the host that has chosen the route.
  where: {scenario: forwarded-access, aspects: 'auth: header x-forwarded-(for|host)', ours: '192.0.2.1|None'}

# In all of these, Traefik differs from ingress-nginx too.
traefik:
- peer: It has no redirect to a final slash, and ranks a rule by the length of its text.
  where: {scenario: path-types, requests: [/api/v1, /exact], aspects: status|backends}
- peer: It has no redirect to a final slash.
  where: {scenario: no-root, requests: [/dir, /docs], aspects: status, ours: 301}
- peer: An unmatched path falls through to the wildcard host.
  where: {scenario: hosts, requests: [/other], aspects: status}
- peer: Go's regular expressions have no lookahead, and it decodes some characters.
  where: {scenario: patterns, requests: [/user/x, '%31'], aspects: 'status|c: target'}
- peer: It ranks a rule by the length of its text.
  where: {scenario: patterns-spread, requests: [/exact], aspects: backends}
- peer: It encodes a rewritten path in another way.
  where: {scenario: rewrite-groups, requests: ['%2F', '[a]'], aspects: 'a: target'}
- peer: It replaces only the matched part of a path.
  where: {scenario: rewrite-plain, requests: [/old/x, /older], aspects: 'a: target'}
- peer: It does not know queries in rewrite-target.
  where: {scenario: rewrite-query, aspects: '[ab]: target', theirs: '.*%3F.*'}
- peer: It keeps the method.
  where: {scenario: app-root, requests: [POST], aspects: status, theirs: 307}
- peer: app-root needs a rule for the path /.
  where: {scenario: app-root-tls, aspects: status, theirs: 404}
- peer: It drops the variable.
  where: {scenario: redirects, requests: [/variable], aspects: header location}
- peer: It merges slashes, and redirects only the paths of the Ingress that has the certificate.
  where: {scenario: to-https, requests: ['//c', /other, /keep/], aspects: status|header location}
- peer: It redirects only the paths of the Ingress that has the certificate.
  where: {scenario: redirect-and-https, requests: [/app/x, /unmatched], aspects: status, ours: 308}
- peer: An alias gets only the paths of its own Ingress.
  where: {scenario: aliases, requests: [/more], aspects: backends}
- peer: It normalizes the path for the backend, does not decode slashes, and refuses less.
  where: {scenario: encodings, requests: ['%61', //admin, /admin/., '%2D', /ä, '%2Fx', '%00', '@target: *'], aspects: 'status|backends|[abc]: target'}
- peer: It accepts only one space, and serves an Ingress whose Secret is missing.
  where: {scenario: basic, requests: ['Basic   ', /no-secret], aspects: status}
- peer: It asks for the password first.
  where: {scenario: basic-order, requests: [/dir, /small], aspects: status, theirs: 401}
- peer: It has no deny lists, and ignores an invalid allow list.
  where: {scenario: ranges, requests: [/deny, /both, /invalid], aspects: status, theirs: 200}
- peer: It passes every refusal of the service on to the client.
  where: {scenario: external, requests: ['status: 302', 'status: 404', 'status: 503'], aspects: status, ours: 500}
- peer: It has no cache.
  where: {scenario: external-options, requests: [/cached], aspects: backends}
- peer: It ignores auth-signin-redirect-param.
  where: {scenario: sign-in, requests: [/param], aspects: header location}
- peer: It responds with 429, counts each path by itself, and ignores limit-whitelist.
  where: {scenario: rates, requests: [/minute, /shared, /burst], aspects: status}
- peer: It asks for no certificate if only one of a host's Ingresses does.
  where: {scenario: certificates, aspects: status, theirs: 200}
- peer: It ends the handshake.
  where: {scenario: certificates-optional, requests: [stranger], aspects: status, theirs: no response}
- peer: It ends the handshake, ignores auth-tls-match-cn, and drops an Ingress whose Secret is missing.
  where: {scenario: certificates-named, requests: [bob, error-page, no-ca, 'https:///'], aspects: status}
- peer: It responds only to complete preflight requests, with 200, and after access control.
  where: {seen in: cors, requests: [OPTIONS], aspects: status, ours: 204}
- peer: It forwards CONNECT and TRACE.
  where: {scenario: methods, requests: [CONNECT, TRACE], aspects: status}
- peer: It limits a body only while it buffers.
  where: {scenario: bodies, requests: [/small], aspects: status, ours: 413}
- peer: It ignores proxy-redirect-from.
  where: {scenario: response-edits, requests: [/redirect], aspects: header location}
- peer: It removes an Upgrade header that Connection does not name.
  where: {scenario: websockets, requests: ['/ | Upgrade: websocket'], aspects: status}
- peer: It responds with 500.
  where: {scenario: backend-tls, requests: [wrong-name, wrong-ca], aspects: status, theirs: 500}
- peer: It sends no X-Code to the backend that stands in for a Service without pods.
  where: {seen in: fallback, requests: [/empty], aspects: status, ours: 503, theirs: 200}
- peer: It redirects to a relative and unencoded URL.
  where: {scenario: snippets, requests: [/old/], aspects: header location}
- peer: A session does not stay with the canary.
  where: {scenario: canary-affinity, requests: ['@cookies'], aspects: backends, theirs: a}
- peer: It ranks a rule by the length of its text, which the alias lengthens.
  where: {scenario: affinity-paths, requests: [/exact, /old], aspects: backends}
