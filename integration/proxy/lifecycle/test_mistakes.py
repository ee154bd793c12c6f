"""Mistakes that new users make in a config file or on the command line. Each error must lead to the fix."""
import pytest

from harness.sidecar import run

pytestmark = pytest.mark.unsanitized

# A valid file. A mistake takes the place of the comment that names its table.
FILE = """# top
[[listener]]
name = "in"
listen = "127.0.0.1:8080"
# listener
[[route]]
listener = "in"
cluster = "app"
match.path = "/first"
# route
[[route]]
listener = "in"
cluster = "app"
[route.retry]
# retry
[route.rate_limit]
rate = 1
# rate_limit
[route.match]
# match
[route.idempotency]
store = "keys"
# idempotency
[[cluster]]
name = "app"
endpoints = ["127.0.0.1:3000"]
# cluster
[cluster.health]
# health
[cluster.limits]
# limits
[store.keys]
kind = "memory"
# store
# end
"""

# For each table, what the user wrote, and what the error must contain.
SETTINGS = {
    "top": [
        ("port = 8080", 'listen = "127.0.0.1:8080" in [[listener]]'),
        ('service = "shop"', "in [node]"),
        ("worker_processes = 4", "workers = 2 in [runtime]"),
        ("maxconn = 4096", "max_connections = 10000 in [runtime]"),
        ('log_level = "debug"', "in [log]"),
        ('include = "more.toml"', "neither includes nor a version"),
        ("metrics = true", "/metrics"),
        ('control_plane = "10.0.0.1:2379"', "in [control]"),
        ("nonsense = 1", "the file can have these tables: node, "),
    ],
    "end": [
        ('[[upstream]]\nname = "a"', "'cluster'"),
        ('[[frontend]]\nname = "a"', "'listener'"),
        ("[entryPoints.web]", "in [[listener]]"),
        ("[routers.web]", "in [[route]]"),
        ("[middlewares.retry]", "no plugins"),
        ("[redis]", "in [store.NAME]"),
        ("[key_store]", "in [store.NAME]"),
        ("[stores.a]", "'store'"),
        ("[idempotency]", "in [[route]]"),
        ("[leader_election]", "in [leadership.NAME]"),
        ("[etcd]", "'control'"),
        ("[tracing]", "in [trace]"),
        ("[graceful_shutdown]", "in [drain]"),
        ("[logging]", "in [log]"),
        ('[log]\nformat = "json"', "access_format"),
        ('[log]\nfile = "/tmp/a"', "access = "),
        ("[admin]\nport = 9901", 'listen = "127.0.0.1:9901"'),
        ("[trace]\nsampling_rate = 1", "sample = "),
        ('[tls]\ncert_file = "a"', "certificate = "),
        ('[tls]\nprivate_key = "a"', "key = "),
        ('[gossip]\nseeds = ["a:1"]', "join = "),
        ('[leadership]\nbackend = "kubernetes"', "[leadership.NAME]"),
        ('[leadership.a]\npeers = ["a:1"]', "members = {"),
        ('[leadership.a]\nmembers = ["a:1"]', "members = { a = "),
        ('[leadership.a]\nlease_duration = "5s"', "lease = "),
        ('[leadership.a]\nbackend = "etcd"', "'control'"),
        ('[store.a]\nkind = "disk"', "'log'"),
        ('[[route]]\nlistener = "in"\ncluster = "127.0.0.1:3000"', "put the address in a [[cluster]]"),
        ('[[route]]\nidempotency = { store = "redis://a" }', "in a [store.NAME] table"),
        ("[[cluster]]\nhealth = true", "health = { path = "),
        ('[[cluster]]\nhealth = "/healthz"', "health = { path = "),
        ('[runtime]\nworkers = "auto"', "workers = 2"),
        ('[[listener]]\nname = "a"\nlisten = 8081', 'listen = "127.0.0.1:8080"'),
        ('[[cluster]]\nname = "a"\nendpoints = [3000]', 'endpoints = ["127.0.0.1:3000"]'),
        ('[[cluster]]\nname = "a"\nendpoints = [{ host = "a" }]', 'endpoints = ["127.0.0.1:3000"]'),
        ('[[cluster]]\nname = "a"\nendpoints = ["http://a"]', "'a:80'"),
        ('[[cluster]]\nname = "a"\nendpoints = ["https://a/v1"]', "'a:443'"),
    ],
    "listener": [
        ("port = 8080", "'listen'"),
        ('host = "0.0.0.0"', "listen = "),
        ("tls = true", '"off", "optional", "mutual", "public"'),
        ("ssl = true", 'tls = "public"'),
        ('tls = "mtls"', "'mutual'"),
        ('ssl_certificate = "a"', "in [tls]"),
        ('client_max_body_size = "10m"', "max_body_bytes"),
        ('max_body = "1MiB"', "max_body_bytes"),
        ('keepalive_timeout = "60s"', "idle_timeout"),
        ('trusted_proxies = ["10.0.0.0/8"]', "trust_forwarded"),
        ('set_real_ip_from = "10.0.0.0/8"', "trust_forwarded"),
        ('protocol = "grpc"', "without any setting"),
        ('timeout = "5s"', "'header_timeout' or 'idle_timeout'"),
        ("max_connections = 100", "in [runtime]"),
        ("proxy_protocol = true", "does not support the PROXY protocol"),
        ("http3 = true", "does not have this feature"),
    ],
    "route": [
        ('upstream = "app"', "'cluster'"),
        ('proxy_pass = "http://app"', "cluster = "),
        ('path = "/pay"', "in [route.match]"),
        ('methods = ["POST"]', "in [route.match]"),
        ('rule = "PathPrefix(`/a`)"', "match = {"),
        ("exactly_once = true", 'on_unknown = "exactly-once" in [route.idempotency]'),
        ("idempotent = true", "idempotency = { store = "),
        ("deduplicate = true", "idempotency = { store = "),
        ("idempotency = true", "idempotency = { store = "),
        ("webhook = true", 'mode = "webhook"'),
        ("leader_guard = true", "the name of a `[leadership]` group"),
        ("leader_only = true", "leader_guard = "),
        ("circuit_breaker = {}", "max_requests"),
        ("retry = 3", "retry = { attempts = 3"),
        ("max_retries = 3", "retry"),
        ("proxy_next_upstream = true", "retry = {"),
        ("rate_limit = 100", "rate_limit = { rate = 100"),
        ("limit_req = 10", "rate_limit = {"),
        ("stripPrefix = true", "rewrite = { prefix = "),
        ('rewrite = "/v2"', "rewrite = { prefix = "),
        ("proxy_set_header = {}", "headers = { request = { set = "),
        ("headers = { set = {} }", "headers = { request = { set = "),
        ('proxy_read_timeout = "5s"', "read_timeout = "),
        ("direct_response = {}", "respond = {"),
        ("weight = 10", "clusters = [{"),
        ('clusters = ["app"]', "clusters = [{"),
        ("batch = true", "batch = { format = "),
        ("websocket = true", "without any setting"),
        ("gzip = true", "does not have this feature"),
        ("jwt = {}", "in a gateway"),
        ("health_check = {}", "in [[cluster]]"),
    ],
    "match": [
        ('prefix = "/a"', "'path_prefix'"),
        ('method = "GET"', "'methods'"),
        ('path_regex = "^/a"', "{id}"),
        ('domains = ["a"]', "host = "),
    ],
    "retry": [
        ('methods = ["POST"]', "only if its method is idempotent"),
        ("num_retries = 2", "'attempts'"),
        ("maxAttempts = 2", "attempts = 3"),
        ("max_network_retries = 2", "attempts = 3"),
        ('retry_on = "5xx"', "on = ["),
        ("on = [503]", "put it in quotes"),
        ('initialInterval = "1s"', "backoff = {"),
        ('backoff = "1s"', "backoff = { base = "),
        ('timeout = "1s"', "per_try_timeout"),
    ],
    "rate_limit": [
        ("requests_per_second = 5", "rate = 100"),
        ("average = 5", "rate = 100"),
        ("per_ip = true", 'key = "source"'),
    ],
    "idempotency": [
        ("exactly_once = true", 'on_unknown = "exactly-once"'),
        ('mode = "exactly-once"', 'on_unknown = "exactly-once"'),
        ('on_unknown = "exactly_once"', "'exactly-once'"),
        ("fail_open = true", 'without protection while the key store is down, write on_store_error = "for'),
        ("fail_closed = true", 'on_store_error = "reject"'),
        ('on_store_error = "fail-open"', "'forward'"),
        ('retention = "7d"', "ttl = "),
        ('expires_after = "7d"', "ttl = "),
        ("required = true", "'require'"),
        ('header_name = "X-Key"', "header = "),
        ('tenant_header = "X-Tenant"', "scope = "),
        ("enabled = true", "on when its table is in the file"),
        ("cache_errors = false", "not_executed = "),
        ("on_unknown = true", '"reject", "reexecute", "exactly-once"'),
    ],
    "cluster": [
        ('url = "http://a"', "endpoints = "),
        ("port = 3000", "endpoints = "),
        ('server = "a:1"', "endpoints = "),
        ("circuit_breakers = {}", "limits = { max_requests = "),
        ("maxconn = 10", "max_connections = 100 in [cluster.limits]"),
        ("outlier_detection = {}", "outlier = {"),
        ("max_fails = 3", "outlier = {"),
        ('httpchk = "/healthz"', "health = { path = "),
        ("load_balancing = {}", "balance = "),
        ('balance = "leastconn"', "'least-request'"),
        ("sticky_sessions = true", "maglev"),
        ('protocol = "grpc"', "'http2'"),
        ("http2 = true", 'protocol = "http2"'),
        ("tls = true", "`off`, `mutual`, `public`"),
        ("insecureSkipVerify = true", "always verified"),
        ('ca_file = "a"', "ca = "),
        ('sni = "a"', "server_name = "),
        ("pipelining = true", "pipelining = {}"),
        ("keepalive = 32", "idle_timeout = "),
        ('timeout = "5s"', "'read_timeout'"),
        ('service_discovery = "dns"', "discover = "),
        ("panic_threshold = 50", "panic_percent = "),
    ],
    "health": [
        ("fall = 3", "unhealthy_after"),
        ("rise = 2", " healthy_after"),
        ("unhealthy_threshold = 3", "unhealthy_after"),
        ('uri = "/a"', "path = "),
        ("status = 200", "'expect_status'"),
        ('check_interval = "1s"', "'interval'"),
    ],
    "limits": [
        ("max_pending_requests = 1", "max_pending = "),
        ("connections = 1", "'max_connections'"),
    ],
    "store": [
        ('host = "redis"', "url = "),
        ('password = "a"', "url = "),
        ('ttl = "1d"', "in [route.idempotency]"),
        ("pool_size = 4", "max_connections = "),
        ("encryption = true", "encryption_keys"),
    ],
}

COMMANDS = [
    ("start", "`outrider run`"),
    ("--to 3000", "`outrider run`"),
    ("sidecar.toml", "`outrider run FILE`"),
    ("status", "`outrider top`"),
    ("stop", "`outrider drain`"),
    ("-t", "`outrider validate FILE`"),
    ("init", "--print-config"),
    ("migrate", "`outrider schema postgres`"),
    ("valdate", "did you mean 'validate'"),
    ("rollout", "`outrider ctl rollout`"),
    ("keys get a", "`outrider keys show KEY`"),
    ("keys delete a", "a retry is executed again"),
    ("ctl put a b", "`outrider ctl kv put`"),
    ("ctl backup", "`outrider ctl snapshot save FILE`"),
    ("ctl rollout rollback", "`outrider ctl rollout undo`"),
    ("run --to 3000 --admin-addr :9902", "use --admin"),
    ("run -to 3000", "did you mean '--to'"),
    ("run -f a.toml", "use -c"),
    ("run --upstream-url http://a", "use --to"),
    ("run --to 3000 --redis-url=redis://:sesame@a", "use --keys"),
    ("run --to 3000 --exactlyonce /pay", "did you mean '--exactly-once'?"),
    ("run --to 3000 --retention 7d", "use --key-ttl"),
    ("run --to 3000 --fail-open", 'on_store_error = "forward"'),
    ("run --to 3000 --retries 3", "retry = {"),
    ("run --to 3000 --health-check /up", "health = {"),
    ("run --to 3000 --log-level debug", "in [log] of a config file"),
    ("run --to 3000 --trust-proxy", "--behind-proxy"),
    ("run --to 3000 -d", "foreground"),
    ("run --to 3000 --nonsense", "available options: --config, --to, "),
    ("validate --file a.toml", "use -c"),
    ("check -c a.toml", "`outrider validate FILE`"),
    ("inject -f a.yaml -o b.yaml", "only prints"),
    ("inject -f a.yaml --leader-election", "use --leader"),
    ("keys list --unknown", "--state unknown"),
    ("keys resolve a --failed", "--not-executed"),
    ("exec --leader a -- true", "--group"),
]


@pytest.fixture
def errors(tmp_path):
    def validate(table, lines):
        path = tmp_path / "sidecar.toml"
        path.write_text(FILE.replace(f"# {table}\n", lines + "\n"))
        result = run("validate", path)
        said = (result.stdout + result.stderr).splitlines() if result.returncode else []
        return "\n".join(line for line in said if ": warning: " not in line)
    return validate


@pytest.mark.parametrize("table", SETTINGS)
def test_a_mistake_in_a_file_leads_to_the_fix(errors, table):
    assert not errors(table, "")
    assert not [(lines, said) for lines, fix in SETTINGS[table] if fix not in (said := errors(table, lines))]


def test_a_mistake_in_a_command_leads_to_the_fix():
    results = [(words, fix, run(*words.split())) for words, fix in COMMANDS]
    assert not [(words, result.stderr) for words, fix, result in results
                if result.returncode != 2 or fix not in result.stderr or "sesame" in result.stderr]


@pytest.mark.parametrize("table, lines, misleading", [
    ("route", 'upstream = "app"', "upstream_deduplicates"),
    ("listener", "port = 8080", "[cluster.health]"),
    ("retry", 'methods = ["POST"]', "[route.match]"),
    ("cluster", 'timeout = "5s"', "[cluster.health]"),
    ("route", "callers = []", "omit"),
    ("route", "callers = []", "remove")])
def test_a_hint_does_not_mislead(errors, table, lines, misleading):
    said = errors(table, lines)
    assert said and misleading not in said


@pytest.mark.parametrize("lines, setting", [
    ('[[cluster]]\nname = "a"\nendpoints = ["https://a"]', 'tls = "public"'),
    ('[[cluster]]\nname = "a"\nendpoints = ["grpcs://a:8443"]', 'tls = "public"'),
    ('[[listener]]\nname = "a"\nlisten = "https://0.0.0.0:443"', 'tls = "public"'),
    ('[[route]]\nlistener = "in"\nredirect = { host = "https://a" }', 'scheme = "https"'),
    ('[store.a]\nurl = "postgres://a/b?ssl_mode=on"', "sslmode=verify-full")])
def test_advice_about_an_address_keeps_tls(errors, lines, setting):
    assert setting in errors("end", lines), "the advice drops TLS"
