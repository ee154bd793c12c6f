// Draws the sidecar's page from /overview. It runs after elements.js.

const POINTS = 720, BARS_MAX = 120, ROUTES_MAX = 200;
let data = JSON.parse(document.getElementById('data').textContent);
let hour = null;                      // the series, as far as they have been fetched
let lost = null;                      // when the sidecar stopped responding
let chosen = '';                      // the route that the charts show
let cursor = null;                    // the selected bar
let begin = data.hour.begin;          // the first point that was sampled

function summary() {
  if (lost) return ['bad', 'The sidecar is not responding', h('span', {}, `since ${clock(lost)}. The data below is stale.`)];
  const line = data.headline;
  return [line.tone, line.text, line.since ? since(line.since, data.time) : null];
}

function version(r) {
  const file = r.local_config ? 'its local config file' : 'no config version';
  const own = r.suspended ? 'no config version' : !r.serves ? file : `version ${r.serves}${r.local_config ? ': local config file' : ''}`;
  const behind = r.current != null && r.current !== r.serves && !r.canary;
  const more = r.canary ? ' as a canary' : behind ? `, but version ${r.current} is current` : r.next ? `, version ${r.next} is proposed` : '';
  return h('a', {id: 'version', href: '/rollout', class: behind || r.suspended ? 'warn' : null}, `serves ${own}${more}`);
}

function top_part() {
  const s = data.server, [tone, title, when] = summary();
  const changes = data.leaders.filter(g => g.members_change);
  mark_tab(tone, `${title} · ${s.node.name || 'outrider'}`);
  return [
    h('header', {}, h('b', {}, s.node.name || 'outrider'), s.node.service ? h('span', {}, s.node.service) : null, data.rollout ? version(data.rollout) : null,
      h('span', {}, `outrider ${s.version}`),
      h('span', {}, `up ${spell(s.uptime_seconds)}`), h('span', {class: 'wide'}, `config generation ${s.config.generation}`), zone_note(),
      h('span', {class: 'live dot ' + (lost ? 'bad' : 'good')}, lost ? 'no response' : 'live')),
    h('div', {role: 'status'}, h('h1', {class: tone}, title), h('p', {}, when)),
    h('ul', {class: 'alerts', hidden: data.alerts.length + changes.length ? null : ''}, data.alerts.map(a =>
      h('li', {class: a.failing ? 'failing' : ''}, h('div', {}, h('b', {}, message(a.what)), since(a.since, data.time)),
        a.details.length ? h('ul', {}, a.details.map(d => h('li', {}, message(d)))) : null, h('p', {}, message(a.action)),
        a.id.startsWith('key_outcomes_unknown') ? h('p', {}, h('a', {class: 'button', href: '/idempotency'}, 'Review these keys')) : null)),
      changes.map(g => h('li', {class: g.members_change.settled ? 'done' : ''}, h('b', {}, `Group ${g.group}: `, message(g.members_change.detail))))),
  ];
}

// The charts span the time since the start, up to an hour. So a bar is 5 s at first, and 30 s in the end.
const first_point = () => Math.max(begin, hour.last - POINTS + 1);
const bar_points = () => Math.max(1, Math.ceil((hour.last - first_point() + 1) / BARS_MAX));

// Bars begin at multiples of their size, so they keep their shape.
function bars() {
  const series = hour && (chosen ? hour.routes.get(chosen) : hour.all);
  if (!series) return [];
  const out = [], first = first_point(), size = bar_points();
  for (let from = Math.floor(first / size) * size; from <= hour.last; from += size) {
    const bar = {from, points: 0, requests: 0, failures: 0, p50_us: 0, p99_us: 0};
    for (let n = Math.max(from, first); n < from + size && n <= hour.last; ++n) {
      const i = n - hour.first;
      bar.points += 1;
      bar.requests += series.requests[i];
      bar.failures += series.failures[i];
      bar.p50_us += series.p50_us[i] * series.requests[i];
      bar.p99_us = Math.max(bar.p99_us, series.p99_us[i]);
    }
    if (bar.requests) bar.p50_us /= bar.requests;
    bar.rate = bar.requests / Math.max(1, bar.points) / hour.step_seconds;     // the newest bar is not complete
    out.push(bar);
  }
  return out;
}

const time_of = point => Date.parse(hour.last_time) + (point - hour.last) * hour.step_seconds * 1e3;

function axis(all) {
  if (!all.length) return h('span', {}, 'The first data arrives within 5 s.');
  const from = time_of(all[0].from - 1), length = time_of(hour.last) - from;
  return [0, 1, 2, 3, 4].map(i => h('span', {class: i % 2 ? 'wide' : null}, i < 4 ? clock(from + length * i / 4, length < 6e5) : 'now'));
}

// A client that gives up waiting got no response either, although its request does not count as a failure.
const unserved = counts => counts.failures + (counts.abandoned || 0);
const failed_title = all => all.some(counts => counts.abandoned) ? 'Failed or abandoned' : 'Failed';
const failed_share = (counts, plain = 'soft') =>
  h('span', {class: counts.failures ? 'bad' : counts.abandoned ? 'warn' : plain}, share(unserved(counts), counts.requests));

function traffic() {
  const all = bars(), many = Math.max(.01, ...all.map(b => b.rate)), slow = Math.max(1, ...all.map(b => b.p99_us));
  const at = cursor != null && all[cursor], route = chosen && data.routes.find(r => r.name === chosen);
  const now = at || (route ? route.minute : data.minute);
  const gap = Math.min(.2, all.length / 200);
  const block = (i, height) => `M${i + gap / 2} ${100 - height}h${1 - gap}v${height}h${gap - 1}z`;
  const line = key => all.map((b, i) => {
    const y = 100 - 96 * b[key] / slow;
    return b.requests ? `${all[i - 1]?.requests ? '' : `M${i} ${y}`}L${i + .5} ${y}${all[i + 1]?.requests ? '' : 'h.5'}` : '';
  }).join('');
  const width = Math.max(1, all.length), seconds = hour ? (hour.last - first_point() + 1) * hour.step_seconds : 0;
  const verticals = [
    hour ? hour.reloads.map(r => (r.point - (all[0] ? all[0].from : 0)) / bar_points()).filter(x => x >= 0).map(x => h('line', {class: 'mark', x1: x, x2: x, y1: 0, y2: 100})) : [],
    at ? h('line', {class: 'cursor', x1: cursor + .5, x2: cursor + .5, y1: 0, y2: 100}) : null];
  const chart = (name, ...inner) => h('svg', {class: name, viewBox: `0 0 ${width} 100`, preserveAspectRatio: 'none', 'aria-hidden': 'true'},
    h('line', {class: 'base', x1: 0, x2: width, y1: 100, y2: 100}), inner, verticals.flat().map(v => v && v.cloneNode()));
  const failures = all.map((b, i) => b.failures ? block(i, Math.max(3, 96 * b.rate / many * b.failures / b.requests)) : '').join('');
  const reloads = hour ? hour.reloads : [];
  return [
    h('div', {class: 'head'}, h('h2', {}, seconds >= 3600 ? 'The last hour' : seconds ? `The last ${spell(seconds)}` : 'Requests'), h('select', {id: 'route', 'aria-label': 'Route'}, h('option', {value: ''}, 'all requests'),
      Object.keys(data.hour.routes).map(name => h('option', {id: 'option ' + name, value: name}, name)))),
    h('div', {class: 'card traffic'},
      h('dl', {class: 'figures'}, [
        [at ? `Requests, ${clock(time_of(at.from - 1))}` : 'Requests, last minute', count(now.requests)],
        [failed_title([now]), failed_share(now, '')],
        ['p50', latency(now.p50_us)], ['p99', latency(now.p99_us)]].map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value)))),
      h('div', {class: 'chart', id: 'chart', tabindex: 0, role: 'img', 'aria-label': 'Requests and latency over time. Use the arrow keys to see the values at a point in time.'},
        h('span', {class: 'scale'}, many > .01 ? `${digits(many)} requests/s` : '\u00a0'),
        chart('requests', h('path', {class: 'all', d: all.map((b, i) => b.requests ? block(i, 96 * b.rate / many) : '').join('')}),
          h('path', {class: 'failed', d: failures})),
        h('span', {class: 'scale'}, slow > 1 ? latency(slow) : '\u00a0'),
        chart('latency', h('path', {class: 'p50', d: line('p50_us')}), h('path', {class: 'p99', d: line('p99_us')}))),
      h('div', {class: 'axis'}, axis(all)),
      h('p', {class: 'key'}, h('span', {}, h('i', {}), 'requests'), h('span', {}, h('i', {class: 'f'}), 'failed'), h('span', {}, h('i', {class: 'q'}), 'p50'),
        h('span', {}, h('i', {class: 's'}), 'p99'),
        reloads.length ? h('span', {}, h('i', {class: 'm'}), `reload: ${reloads.slice(-3).map(r => clock(time_of(r.point), false)).join(', ')}`) : null)),
  ];
}

// A phone shows each row of a `stacked` table as a block, with the data-label before each cell.
const table = (heads, rows, style) => h('table', {class: style}, h('thead', {}, h('tr', {}, heads.map(([name, style]) => h('th', {class: style, scope: 'col'}, name)))),
  h('tbody', {}, rows.map(row => h('tr', {}, row.map((cell, i) => h('td', {class: heads[i][1], 'data-label': style === 'stacked' && i ? heads[i][0] : null}, cell))))));

// The sidecar keeps only this much of a path (kTextMax in proxy/telemetry/).
const PATH_BYTES_MAX = 200;
const request_line = r => `${r.method} ${r.path}${r.path.length >= PATH_BYTES_MAX ? '…' : ''}`;

// An alert above this section names the newest keys with an unknown outcome, and the count links to all of
// them.
function keys() {
  if (!data.stores.length) return null;
  const known = n => n == null ? '–' : count(n);
  const total = (store, name) => data.routes.reduce((sum, r) => sum + (r.keys?.store === store ? r.keys[name] : 0), 0);
  const heads = [['Store', 't'], ['State', 't'], ['Executed*', ''], ['Retries replayed*', ''], ['In flight', ''], ['Done', ''], ['Unknown', '']];
  const row = s => [
    [s.store, ' ', h('span', {class: 'soft'}, s.kind)],
    store_state(s),
    count(total(s.store, 'executed')), count(total(s.store, 'replayed')), known(s.in_flight), known(s.done),
    s.unknown ? h('a', {class: 'warn', href: `/idempotency/${encodeURIComponent(s.store)}?state=unknown`}, count(s.unknown)) : known(s.unknown)];
  const storedErrors = ' If the service reports errors such as an expired token in a 200, a 302 or a 500, Outrider stores them as results' +
    ' and rejects the corrected retry. Make the service send a 4xx before it executes anything (docs/tokens-and-graphql.md).';
  const reused = r => h('p', {class: 'note'},
    `Route ${r.name} rejected ${count(r.keys.reused)} of its requests with 422 because their key had been used for a different request.`,
    ' Clients must use a new key for each operation, and send the same bytes in each retry.', storedErrors);
  const otherCredentials = r => h('p', {class: 'note'},
    `Route ${r.name} rejected ${count(r.keys.other_credentials)} of its retries with 409 because their credentials had changed.`,
    r.keys.compared_fields && ` Headers compared for the latest one: ${r.keys.compared_fields}.`,
    r.keys.changed_fields && ` A recent one differed in: ${r.keys.changed_fields}.`,
    ' If clients refresh their token between retries, set idempotency.scope to a verified header that identifies the user (docs/tokens-and-graphql.md).',
    ' If a gateway changes a header that is not a credential, list it in ignore_headers.', storedErrors);
  const lookup = r => h('p', {class: r.keys.lookup.state === 'off' ? 'note warn' : 'note'}, `Route ${r.name}: `, message(r.keys.lookup.text));
  const trial = r => h('div', {class: 'trial'},
    h('p', {class: 'note warn'}, `Route ${r.name} is on trial: every retry is executed.`, r.keys.trial.length ? '' : ' So far, its keys would have changed nothing.'),
    r.keys.trial.map(row => h('p', {class: row.harms ? 'note bad' : 'note'}, row.text)));
  return [h('div', {class: 'head'}, h('h2', {}, 'Idempotency keys'), h('a', {class: 'soft', href: '/idempotency'}, 'Find or review a key')),
    h('div', {class: 'card plain'}, table(heads, data.stores.map(row), 'stacked')),
    h('p', {id: 'counted-since', class: 'note'}, `* By this sidecar, in the ${spell(data.server.uptime_seconds)} since it started.`,
      data.server.config.generation > 1 ? ' A route that was added or renamed counts from that reload.' : '', ' The other figures count the keys that are now in the store.'),
    ...data.routes.filter(r => r.keys?.trial).map(trial), ...data.routes.filter(r => r.keys?.lookup).map(lookup),
    ...data.routes.filter(r => r.keys?.echo).map(r => h('p', {class: 'note'}, message(r.keys.echo))),
    ...data.routes.filter(r => r.keys?.other_credentials).map(otherCredentials), ...data.routes.filter(r => r.keys?.reused).map(reused)];
}

// Most reasons name the status already.
function failure_reason(f) {
  const at = f.reason.indexOf(f.status), status = h('span', {class: 'bad'}, f.status);
  return at < 0 ? [status, ' ', message(f.reason)] : [f.reason.slice(0, at), status, message(f.reason.slice(at + 3))];
}

function failures(route) {
  if (!route.newest_failures.length) return h('p', {class: 'soft'}, 'No request has failed on this route so far.');
  return table([['Time', 't'], ['Newest failures', 't'], ['Reason', 't'], ['Duration', 'wide']], route.newest_failures.map(f => [
    h('time', {datetime: f.time, title: f.time}, Date.parse(data.time) - Date.parse(f.time) > 86400e3 ? date(f.time) : null, clock(f.time)), [request_line(f), h('small', {}, f.request_id)],
    [failure_reason(f), h('small', {}, [f.endpoint, f.attempts > 1 ? `${f.attempts} attempts` : ''].filter(Boolean).join(', '))],
    f.duration_ms ? latency(f.duration_ms * 1e3) : '< 1 ms']), 'failures');
}

function routes() {
  // Among many routes, those that fail must not be out of sight.
  const many = data.routes.length > 20, failed = r => unserved(r.minute) > 0;
  const shown = many ? [...data.routes].sort((a, b) => failed(b) - failed(a)).slice(0, ROUTES_MAX) : data.routes;
  return [h('h2', {}, 'Routes'), h('div', {class: 'card'},
    h('div', {class: 'row', 'aria-hidden': 'true'}, h('span', {}, 'in the last minute'), h('span', {}, 'Requests'), h('span', {}, failed_title(shown.map(r => r.minute))), h('span', {class: 'wide'}, 'p50'), h('span', {}, 'p99'),
      h('span', {class: 'wide'}, 'Retries, total')),
    shown.map(r => {
      const m = r.minute;
      return h('details', {id: 'route ' + r.name}, h('summary', {}, h('span', {}, r.name), h('span', {}, count(m.requests)),
        failed_share(m), h('span', {class: 'wide'}, latency(m.p50_us)), h('span', {}, latency(m.p99_us)),
        h('span', {class: 'wide'}, r.retry ? count(r.retry.retries) : '–')), h('div', {class: 'inside'}, failures(r)));
    })), shown.length < data.routes.length ? h('p', {class: 'note'}, h('a', {href: '/routes'}, `and ${count(data.routes.length - shown.length)} more`)) : null];
}

function paths() {
  if (!data.paths.length) return null;
  const heads = [['failing, slowest and busiest in the last minute', 't'], ['Requests', ''], [failed_title(data.paths), ''], ['Mean wait', ''], ['Longest', 'wide']];
  const row = p => [
    [`${p.method} ${p.path}`,
      data.routes.length > 1 ? h('span', {class: 'soft'}, ` · ${p.route}`) : null,
      p.overdue ? h('span', {class: 'warn'}, ` · ${count(p.overdue)} overdue`) : null],
    count(p.requests),
    failed_share(p),
    latency(p.mean_wait_us),
    latency(p.longest_wait_us)];
  return [h('h2', {}, 'Paths'), h('div', {class: 'card plain'}, table(heads, data.paths.map(row), 'paths'))];
}

// Younger requests come and go with each poll, and would make the layout jump.
const IN_FLIGHT_AGE_MIN_MS = 500;

function in_flight() {
  const oldest = data.in_flight.requests.filter(r => r.age_ms >= IN_FLIGHT_AGE_MIN_MS);
  if (!oldest.length) return null;
  const row = r => [
    [duration(r.age_ms * 1e3), r.has_client ? null : h('small', {}, 'client disconnected')],
    [request_line(r), h('small', {}, r.request_id)],
    [r.waits_for, h('small', {}, r.endpoint)]];
  return list('requests', 'Oldest requests in flight', ['Age', 'Request', 'Waiting for'], oldest.map(row), data.in_flight.count - oldest.length);
}

function duplicates() {
  const d = data.duplicates;
  if (!d?.requests) return null;
  return [h('h2', {}, 'Duplicates'), h('div', {class: 'card plain'},
    h('p', {}, `Observed writes: ${count(d.requests)}. With an idempotency key: ${count(d.with_key)}. Duplicates blocked: ${count(d.stopped)}. Duplicates forwarded: ${count(d.repeats)}.`),
    d.paths.map(p => h('div', {class: 'repeats', id: `repeats ${p.route} ${p.method} ${p.path}`},
      h('b', {}, p.summary), p.details ? h('p', {}, message(p.details)) : null,
      p.advice ? h('p', {class: 'soft'}, message(p.advice)) : null, p.lines ? h('pre', {}, p.lines) : null))),
    h('p', {class: 'note'}, d.note)];
}

const TONES = {healthy: 'good', cold: 'soft', new: 'warn', avoided: 'warn', down: 'bad', unhealthy: 'bad', ejected: 'bad'};
function clusters() {
  if (!data.clusters.length) return null;
  return [h('h2', {}, 'Clusters'), h('div', {class: 'card'}, data.clusters.map(c => {
    const sorted = [...c.endpoints].sort((a, b) => (a.state === 'healthy') - (b.state === 'healthy')), shown = sorted.slice(0, 20);
    return h('div', {class: 'cluster', id: 'cluster ' + c.name}, h('div', {class: 'head'}, h('b', {}, c.name),
      h('span', {class: c.usable < c.endpoints.length || !c.usable ? 'warn' : 'soft'}, `${c.usable} of ${c.endpoints.length} usable${c.pending ? `, ${count(c.pending)} waiting` : ''}`)),
      shown.length ? table([['Endpoint', 't'], ['State', 't'], ['In flight', 'wide'], ['Attempts', ''], ['Failed', '']], shown.map(e => [
        e.endpoint, [h('span', {class: 'dot ' + (TONES[e.state] || 'soft')}, e.state || 'unknown'), e.reason ? h('small', {}, e.reason, e.since ? [', ', since(e.since, data.time)] : null) : null],
        count(e.in_flight), count(e.requests), [count(e.failures), e.failures ? h('small', {}, share(e.failures, e.requests)) : null]]), 'endpoints') : null,
      sorted.length > shown.length ? h('p', {class: 'soft'}, `and ${sorted.length - shown.length} more`) : null);
  }))];
}

const list = (id, title, heads, rows, more) => [h('h2', {}, title), h('div', {class: 'card plain', id},
  table(heads.map(name => [name, 't']), rows, 'list'), more > 0 ? h('p', {class: 'note'}, h('a', {href: '/' + id}, `and ${count(more)} more`)) : null)];
const named = name => name === data.server.node.name ? `${name} (this sidecar)` : name;

function leader(g) {
  if (g.partitions) return [g.leaderless ? dot('bad', `${g.leaderless} without a leader`) : dot('good', 'each has a leader'),
    Object.entries(g.led_by).map(([name, n]) => h('small', {}, `${named(name)} leads ${n}`))];
  return [g.leader ? [dot('good', named(g.leader)), h('small', {}, `for ${spell(g.since_seconds)}, token ${g.token}`)] : dot('bad', 'no leader'),
    g.detail ? h('small', {}, message(g.detail)) : null];
}

function peers() {
  const m = data.members, left = c => (Date.parse(c.not_after) - Date.parse(data.time)) / 1e3;
  return [
    data.leaders.length ? list('leader', 'Leaders', ['Group', 'Leader', 'Running members'], data.leaders.map(g => [
      [g.group, g.partitions ? h('small', {}, plural(g.partitions, 'partition')) : null], leader(g),
      h('span', {class: 'names'}, (g.members || []).map(one => h('span', {}, one.name, one.may_lead ? null : h('span', {class: 'soft'}, ' (not eligible)'))))])) : null,
    m ? list('members', `Gossip members: ${count(m.ready)} of ${count(m.count)} ready`, ['Member', 'State', 'Service', 'Address'], m.listed.map(one => [
      named(one.name), one.ready ? dot('good', 'ready') : one.state === 'alive' ? dot('warn', 'not ready') : dot({suspect: 'warn', dead: 'bad'}[one.state] || 'soft', one.state),
      one.service, one.address]), m.count - m.listed.length) : null,
    data.certificates.length ? list('certificates', 'Certificates', ['Role', 'Expiry', 'Name'], data.certificates.map(c => [c.role,
      [left(c) <= 0 ? dot(c.expires_soon ? 'bad' : 'soft', `expired ${spell(-left(c))} ago`) : dot(c.expires_soon ? 'warn' : 'good', `expires in ${spell(left(c))}`),
        h('small', {}, moment(c.not_after))], c.name])) : null,
  ];
}

function extras() {
  const batches = data.routes.filter(r => r.batch);
  const loneCall = b => b.lone_call_ms === null ? '' : latency(b.lone_call_ms * 1e3);
  const sharedCall = b => b.shared_call_ms === null ? '' : `${latency(b.shared_call_ms * 1e3)} for ${Math.round(b.shared_call_size)} requests`;
  const part = (title, heads, rows, path) => [h('h2', {}, title), h('div', {class: 'card plain'}, table(heads, rows.slice(0, ROUTES_MAX), 'stacked'),
    rows.length > ROUTES_MAX ? h('p', {class: 'note'}, h('a', {href: path}, `and ${count(rows.length - ROUTES_MAX)} more`)) : null)];
  const pipelines = data.clusters.flatMap(c => c.endpoints.filter(e => 'pipelined' in e).map(e => [
    [c.name, ' ', h('span', {class: 'soft'}, e.endpoint), e.pooled_because ? h('small', {}, 'pooled, because ' + e.pooled_because) : null],
    share(e.pipelined, e.requests), share(e.kept_apart, e.requests), latency(e.wait_behind_others_ms * 1e3)]));
  return [
    batches.length ? part('Batches', [['Route', 't'], ['Calls', ''], ['Waiting', ''], ['Batched', ''], ['Sent alone', ''],
      ['Mean single call', ''], ['Mean batched call', ''], ['Most common reason', 't']],
      batches.map(r => [r.name, count(r.batch.calls), count(r.batch.waiting), count(r.batch.shared), count(r.batch.alone),
        loneCall(r.batch), sharedCall(r.batch), r.batch.alone_reason || '']), '/routes') : null,
    pipelines.length ? part('Pipelining', [['Endpoint', 't'], ['Pipelined', ''], ['Pooled to separate users or IDs', ''], ['Mean wait behind others', '']], pipelines, '/clusters') : null,
  ];
}

function draw(first = false) {
  const page = document.getElementById('page');
  const part = (id, content) => h('section', {id}, content);
  redraw(page, h('main', {id: 'page', class: first ? 'first' : lost ? 'stale' : null}, part('now', top_part()),
    first ? null : [part('keys', keys()), part('hour', traffic()), part('routes', routes()), part('paths', paths()), part('in-flight', in_flight()),
      part('clusters', clusters()), part('duplicates', duplicates()), part('peers', peers()), part('more', extras())]));
}

// Appends the new points. Point numbers continue across a restart of the sidecar, so the history stays.
function take(fresh) {
  // A route may have any name, such as `constructor`, which every plain object seems to have.
  const next = {...fresh.hour, routes: new Map(Object.entries(fresh.hour.routes))};
  if (!next.routes.has(chosen)) chosen = '';
  if (hour && next.first === hour.last + 1) {
    const join = (old, more) => Object.fromEntries(Object.entries(more).map(([key, points]) =>
      [key, [...(old ? old[key] : Array(hour.last - hour.first + 1).fill(0)), ...points].slice(-POINTS)]));
    next.all = join(hour.all, next.all);
    for (const [name, points] of next.routes) next.routes.set(name, join(hour.routes.get(name), points));
    next.first = next.last - next.all.requests.length + 1;
    hour = next;
  } else {
    begin = next.begin;
    hour = next.first > next.last - POINTS + 1 ? null : next;     // null: refetch the whole hour
  }
  data = fresh;
}

async function poll() {
  let pause = 1000;
  try {
    const response = await fetch('/overview' + (hour ? '?after=' + hour.last : ''), {signal: AbortSignal.timeout(5000)});
    if (!response.ok) throw new Error(response.status);
    take(await response.json());
    lost = null;
    if (!hour) pause = 0;
  } catch {
    lost = lost || Date.now();
  }
  draw();
  poll_after(pause, poll);
}

document.addEventListener('change', event => {
  if (event.target.id !== 'route') return;
  chosen = event.target.value;
  draw();
});
function look(bar) {
  const at = bar == null ? null : Math.max(0, Math.min(bars().length - 1, bar));
  if (cursor === at) return;
  cursor = at;
  draw();
}
document.addEventListener('pointermove', event => {
  const chart = event.target.closest('#chart');
  if (!chart) return event.pointerType === 'mouse' && document.activeElement.id !== 'chart' && look(null);
  const box = chart.getBoundingClientRect();
  look(Math.floor((event.clientX - box.left) / box.width * bars().length));
});
document.addEventListener('keydown', event => {
  if (event.target.id !== 'chart') return;
  const step = {ArrowLeft: -1, ArrowRight: 1}[event.key];
  if (event.key === 'Escape') look(null);
  if (!step) return;
  event.preventDefault();
  look((cursor ?? bars().length) + step);
});
document.addEventListener('focusout', event => event.target.id === 'chart' && look(null));

// The problems are painted first, all the rest in the next frame.
draw(true);
requestAnimationFrame(() => setTimeout(() => {
  draw();
  poll();
}));
