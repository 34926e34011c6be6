# Snippets that test_snippets.py gives to nginx and to Orchestra. Each case is one host.
#   server: the server-snippet.
#   paths: each Ingress of the host, as "PATH SERVICE [TYPE]", with its configuration-snippet. The default is "/ web".
#   requests: "[METHOD] TARGET", and after each " | " a header.
rewrites:
  server: |
    server_tokens off;
    rewrite ^/.well-known/first /index.php/.well-known/first last;
    rewrite ^/.well-known/meta /public.php?service=meta last;
    rewrite ^/.well-known/meta.json /public.php?service=never;
    rewrite ^/chain/(.*) /chained/$1;
    rewrite ^/chained/(.*)$ /api/$1;
    rewrite ^/drop /dropped? last;
    rewrite ^/replace /replaced?a=1? break;
    rewrite ^/user/(?<name>[^/]+)$ /profile?name=$name&from=$uri last;
    rewrite ^/find/(.+) /search?q=$1 last;
    rewrite "^/year/(\d{4})$" "/by year/$1" last;
    rewrite ^/to-location /hidden/x last;
    rewrite ^/old/(.*) /new/$1 permanent;
    rewrite ^/look-up/(.*) /search?q=$1 permanent;
    rewrite ^/temporary /new?a=1 redirect;
    rewrite (?i)^/outside(/.*)? https://example.org$1?;
    location /hidden/ { return 410; }
  paths: {"/ web": "", "/api api": "more_set_headers 'X-Api: 1';"}
  requests:
  - /.well-known/first?resource=a%40b
  - /.well-known/meta.json
  - /.well-known/meta?x=1
  - /chain/a%20b/%C3%A4%3F%25+,;=@?q=%2F
  - /drop?x=1
  - /replace?x=1
  - /user/ann?x=1
  - /find/a%26b
  - /year/2020
  - /year/20
  - /to-location
  - /old/a%20b?x=1
  - /look-up/a%26b?c
  - /temporary?b=2
  - /OUTSIDE/x?dropped
  - /outside
  - /untouched/a%2Fb?x
locations:
  server: |
    location = /exact { return 200 exact; }
    location =/robots.txt { return 200 "User-agent: *\nDisallow:  /%\n"; }
    location = /empty { allow all; log_not_found off; access_log off; }
    location = /dav { return 301 $scheme://$host/remote/dav; }
    location /pre { return 200 prefix; }
    location /prefix/longer { return 200 longer; }
    location ^~ /static/ { return 200 preferred; }
    location /api/closed { deny all; }
    location ~ \.php$ { default_type application/json; return 418 '{"php": "$uri"}'; }
    location ~* ^/(?:data|config)/ { deny all; }
    location ~ ^/go/(\w+)/(?<rest>.*) { return 302 /$rest/$1; }
    location ~ "/with space" { return 204; }
    location /inside { allow 127.0.0.0/8; deny all; }
    location /early { deny all; return 200 early; }
  paths: {"/ web": "", "/api api": "", "/static/app api": "", "/data/public api Exact": "", "/config/x api": ""}
  requests: [/exact, /exact/, /robots.txt, /empty, /dav, /pre, /prefix, /prefix/longer/x, /pre.php, /static/a.php,
    /static/app/a, /static/app/a.php, /api/closed/x, /api//%63losed, /api/open, /api/a.php, /DATA/x, /x/../data/x,
    /data%2Fx, /data/%0A, /data/public, /config/x, /config/x/y, /go/a/b/c, /with%20space, /inside, /early, /other]
conditions:
  server: |
    set $mobile 0;
    if ($http_user_agent ~* "(android|iphone)") { set $mobile 1; }
    if ( $mobile ) { return 302 https://m.example.org$request_uri; }
    if ($host != conditions.test) { return 421; }
    if ($request_method !~ ^(GET|POST|OPTIONS)$) { return 405; }
    if ($arg_debug = "on") { return 403 "no $arg_debug"; }
    set $both "";
    if ($uri ~ ^/private) { set $both P; }
    if ($cookie_key != $http_x_key) { set $both "${both}K"; }
    if ($both = PK) { return 401; }
    if ($uri = "/a b") { return http://example.org; }
    if ($uri = /arguments) { set $args "$args&added=1"; }
    if ($args ~ ^tracking=1&(.*)) { set $args $1; }
  paths:
    / web: |
      if ($request_uri ~ "^/raw/([^?]*)") { return 307 /decoded/$1; }
      rewrite ^(/app)$ $1/ redirect;
      rewrite ^/strip/(.*) /$1 break;
      if ($uri = /late) { return 409; }
      proxy_set_header X-Seen "$both|$uri|$args|$mobile|$1";
  requests:
  - "/x?y | User-Agent: an iPhone"
  - DELETE /
  - POST /
  - /?a=1&DEBUG=on&debug=off
  - /?xdebug=on
  - "/private | Cookie: a=1; key=k | X-Key: k"
  - "/private | Cookie: key=k"
  - "/private | Cookie: xkey=1; KEY=k; key=2 | Cookie: key=3 | X-Key: k"
  - /private
  - /a%20b
  - /arguments?a=1
  - /?tracking=1&a=1+2&b=3
  - /raw/a%20b%2Fc?x
  - /app?x=1
  - /strip/late?x=1
  - /late
headers:
  server: |
    more_set_headers "X-Level: server" "X-Server: $host";
    add_header X-Inherited 1;
    proxy_hide_header old;
    proxy_set_header X-Never inherited;
    location = /own { add_header X-Own 1 always; return 500; }
    location = /plain { return 200 plain; }
    if ($arg_stop) { return 403; }
  paths:
    / web: ""
    /set web: |
      more_set_headers 'X-Level: it\'s "100%" #1';
      more_set_headers -s '404 409' 'X-Missing: 1';
      more_set_headers -t 'text/html' 'X-Html: 1';
      more_clear_headers X-Server 'X-Gone-*';
      add_header X-Gone-Late 1;
      add_header X-Added a;
      add_header X-Added $http_x_in always;
      proxy_hide_header X-Other;
      if ($arg_fail) { return 409 failed; }
    /cors web: |
      add_header X-Outer 1 always;
      more_set_headers "X-Kept: 1";
      if ($http_origin ~ ^https://(.*)\.example\.org$) { more_set_headers "X-Origin: $1"; }
      if ($request_method = 'OPTIONS') {
        add_header X-Allowed 'GET, POST';
        add_header 'Content-Length' 0;
        return 204;
      }
    /request web: |
      proxy_set_header X-Copy $http_x_in;
      proxy_set_header X-Removed "";
      proxy_set_header X-Service $service_name.$namespace:$service_port;
      more_set_input_headers "X-Input: $request_method";
      more_clear_input_headers 'X-Drop-*';
    /day web: expires 1d12h; add_header Cache-Control public;
    /past web: expires -1;
    /max web: if ($arg_short) { expires 1h; } expires max;
  requests:
  - /
  - /own
  - /plain
  - /?stop=1
  - /set
  - "/set | X-In: b"
  - "/set?fail=1 | X-In: b"
  - /cors
  - "/cors | Origin: https://a.example.org"
  - "OPTIONS /cors | Origin: https://a.example.org"
  - "/request | X-Copy: forged | X-Removed: 1 | X-Input: old | X-Drop-A: 1"
  - "/request | X-In: a, b"
  - /day
  - /past
  - /max
  - /max?short=1
addresses:
  server: |
    allow 192.0.2.0/24;
    deny all;
    location = /health { allow all; return 200 ok; }
    location /inherits { }
    rewrite ^/detour /closed last;
    rewrite ^/shortcut /open last;
  paths:
    / web: ""
    /open web: allow 127.0.0.1; deny all;
    /closed web: allow 10.0.0.0/8; deny 127.0.0.0/8; allow all;
  requests: [/, /open, /closed, /health, /inherits, /detour, /shortcut]
without-root:
  server: |
    location = /health { return 200 ok; }
    rewrite ^/$ /app/ last;
    rewrite ^/app/lost /nowhere last;
  paths: {/app web: ""}
  requests: [/, /health, /app/lost, /other]
without-paths:
  server: return 301 https://example.org$request_uri;
  paths: {}
  requests: [/, "/a?b"]
