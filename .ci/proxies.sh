# shellcheck shell=bash
# The step proxies compares a two-node meshnode proxy with HAProxy, nginx, Caddy and a direct
# connection. It runs only when named. wrk sends requests with random keys over 64 connections to two
# backends, through each proxy in turn.
#
#   PROXY_ROUNDS=3    rounds; the step prints the median
#   PROXY_TIME=5      seconds per proxy, size and round
#   BASE_PORT=17101   the step uses loopback ports from BASE_PORT+100

# proxies_configure DIR PORT: writes the configurations. Backends listen on PORT and PORT+1, proxies above.
proxies_configure() {
  local dir=$1 port=$2
  head -c 64 /dev/zero | tr '\0' x >"$dir/64"
  head -c 16384 /dev/zero | tr '\0' x >"$dir/16384"
  cat >"$dir/servers.conf" <<EOF
user root; worker_processes 2; daemon off; pid $dir/servers.pid; error_log stderr crit;
events { worker_connections 4096; }
http {
  access_log off; keepalive_requests 1000000000; root $dir;
  server { listen 127.0.0.1:$port; }
  server { listen 127.0.0.1:$((port + 1)); }
}
EOF
  cat >"$dir/nginx.conf" <<EOF
worker_processes 2; daemon off; pid $dir/nginx.pid; error_log stderr crit;
events { worker_connections 4096; }
http {
  access_log off; keepalive_requests 1000000000;
  upstream servers {
    hash \$http_x_user consistent;
    server 127.0.0.1:$port; server 127.0.0.1:$((port + 1));
    keepalive 128; keepalive_requests 1000000000;
  }
  server {
    listen 127.0.0.1:$((port + 3));
    location / { proxy_pass http://servers; proxy_http_version 1.1; proxy_set_header Connection ""; }
  }
}
EOF
  cat >"$dir/haproxy.conf" <<EOF
global
  nbthread 2
  maxconn 4096
defaults
  mode http
  timeout connect 5s
  timeout client 30s
  timeout server 30s
frontend clients
  bind 127.0.0.1:$((port + 2))
  default_backend servers
backend servers
  balance hdr(X-User)
  hash-type consistent
  server a 127.0.0.1:$port
  server b 127.0.0.1:$((port + 1))
EOF
  cat >"$dir/Caddyfile" <<EOF
{
  admin off
  auto_https off
}
http://127.0.0.1:$((port + 4)) {
  reverse_proxy 127.0.0.1:$port 127.0.0.1:$((port + 1)) {
    lb_policy header X-User
  }
}
EOF
  cat >"$dir/keys.lua" <<'EOF'
function request() return wrk.format("GET", nil, {["X-User"] = "user-" .. math.random(100000)}) end
function done(summary, latency)
  local bad = summary.errors.status + summary.errors.connect + summary.errors.read + summary.errors.write + summary.errors.timeout
  io.write(string.format("RESULT %.0f %.2f %.2f %d\n", summary.requests / summary.duration * 1e6,
    latency:percentile(50) / 1000, latency:percentile(99) / 1000, bad))
end
EOF
}

run_proxies() {
  local dir=$work/proxies port=$((${BASE_PORT:-17101} + 100)) program=$work/meshnode name size round line
  local -A at=([direct]=0 [haproxy]=2 [nginx]=3 [caddy]=4 [meshnode]=5)
  mkdir -p "$dir"
  proxies_configure "$dir" "$port"
  go build -o "$program" ./cmd/meshnode
  background nginx -c "$dir/servers.conf"
  background nginx -c "$dir/nginx.conf"
  background haproxy -db -f "$dir/haproxy.conf"
  XDG_CONFIG_HOME=$dir XDG_DATA_HOME=$dir background caddy run --adapter caddyfile --config "$dir/Caddyfile"
  for name in 0 1; do
    background "$program" run --name "n$name" --bind "127.0.0.1:$((port + 10 + name))" --join "127.0.0.1:$((port + 10))" --bootstrap-expect 2 \
      --app "http://127.0.0.1:$((port + name))" --proxy "127.0.0.1:$((port + 5 + name))" --route header:X-User
  done
  for name in "${!at[@]}"; do
    if ! wait_for 30 curl -sf -o /dev/null -H 'X-User: a' "http://127.0.0.1:$((port + at[$name]))/64"; then
      printf '%s does not respond\n' "$name"
      tail -n 20 "$work/background.log"
      return 1
    fi
  done
  for ((round = 0; round < ${PROXY_ROUNDS:-3}; round++)); do
    for size in 64 16384; do
      for name in direct haproxy nginx caddy meshnode; do
        line=$(wrk -t 2 -c 64 -d "${PROXY_TIME:-5}" -s "$dir/keys.lua" "http://127.0.0.1:$((port + at[$name]))/$size" | grep RESULT)
        printf '%s %s %s\n' "$size" "$name" "${line#RESULT }" >>"$dir/results"
      done
    done
  done
  proxies_table "$dir/results"
}

# proxies_table RESULTS: prints the median per proxy and size, relative to Caddy and HAProxy.
proxies_table() {
  sort -k1,1n -k2,2 -k3,3n "$1" | awk '
    { key = $1 " " $2; rate[key, n[key]++] = $0 }
    END {
      for (key in n) { split(rate[key, int(n[key] / 2)], f, " "); got[key] = f[3]; p50[key] = f[4]; p99[key] = f[5]; bad[key] = f[6] }
      printf "%8s %-9s %10s %8s %8s %7s %9s %10s\n", "bytes", "proxy", "requests/s", "p50 ms", "p99 ms", "failed", "of caddy", "of haproxy"
      split("64 16384", sizes, " "); split("direct haproxy nginx caddy meshnode", names, " ")
      for (s = 1; s <= 2; s++) for (i = 1; i <= 5; i++) {
        key = sizes[s] " " names[i]
        printf "%8s %-9s %10d %8.2f %8.2f %7d %9.2f %10.2f\n", sizes[s], names[i], got[key], p50[key], p99[key], bad[key],
          got[key] / got[sizes[s] " caddy"], got[key] / got[sizes[s] " haproxy"]
      }
    }'
}
