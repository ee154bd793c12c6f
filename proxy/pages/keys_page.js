// Draws the page of idempotency keys from the paths below /idempotency. It runs after keys_resolve.js.
//
// The URL holds the whole view, so an operator can send a link:
//   /idempotency[/STORE]?state=&route=&status=&since=   a list
//   /idempotency?key=TEXT                               the result of a search
//   /idempotency/STORE/KEY                              one key
// A list never changes by itself, because its rows must not move while the operator selects them.
const ROWS_MAX = 100;
// One request reads a bounded part of a store. After this many, the operator decides whether to go on.
const REQUESTS_MAX = 10;
const TABS = [['unknown', 'Needs review'], ['in_flight', 'In flight'], ['done', 'Done'], ['', 'All']];
const FILTERS = ['route', 'status', 'since', 'service', 'method', 'path', 'value'];

const [path_store, path_key] = location.pathname.split('/').slice(2).map(part => {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
});
const query = new URLSearchParams(location.search);
const searched = path_key ?? query.get('key');
const tab = query.get('state') ?? 'unknown';
// A list that ignored a mistyped filter would offer the wrong keys for release.
const mistyped = [...query.keys()].find(name => !['state', 'key', ...FILTERS].includes(name));
const chosen_stores = path_store ? [path_store] : sidecar.stores;
const clock_ahead = Date.parse(sidecar.time) - Date.now();

let stores = null;                    // the status of each store
let found = null;                     // {entries, errors, reasons, cursors}; null until the first answer
let loading = 0;                      // counts the loads, so that an outdated one is dropped
let reading = false;
let picked = new Set();               // of entry_path()
let result = null;                    // of the last resolution
let response = null;                  // the stored response, or {error}
let opened = null;                    // the only result of the search, even if it has vanished since
let outdated = false;                 // the key changed while its response was read
const services = new Set();           // of all entries listed so far
let namesakes = 0;                    // the other entries with the shown key

// ---- words ----

const query_text = pairs => pairs.map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join('&');
const filters = () => FILTERS.filter(name => query.get(name)).map(name => [name, query.get(name)]);
const list_url = (state, store = path_store) => `${store ? store_path(store) : '/idempotency'}?${query_text([['state', state], ...filters()])}`;
const search_url = key => '/idempotency?key=' + encodeURIComponent(key);
const seconds_until = time => (Date.parse(time) - Date.now() - clock_ahead) / 1e3;
const relative = time => seconds_until(time) > 1 ? 'in ' + spell(seconds_until(time)) : spell(-seconds_until(time)) + ' ago';
const size = n => n < 1024 ? plural(n, 'byte') : n < 2 ** 20 ? digits(n / 1024) + ' KiB' : n < 2 ** 30 ? digits(n / 2 ** 20) + ' MiB' : digits(n / 2 ** 30) + ' GiB';
const request_of = entry => `${entry.method} ${entry.path}${entry.path_may_be_cut ? '…' : ''}`.trim();
const recorded = entry => Object.entries(entry.recorded || {});
const needs_review = entry => 'cause' in entry;
const selectable = () => found.entries.filter(entry => !entry.released);
// A gRPC call has the HTTP status 200 even if it has failed.
const status_of = entry => entry.grpc && entry.status === 200 ? 'gRPC' : entry.status;

function pill(entry) {
  const [tone, text] = entry.released ? ['soft', entry.state === 'expired' ? 'Dismissed' : 'Released'] : entry.state === 'unknown' ? ['warn', 'Outcome unknown'] : entry.state === 'expired' ? ['warn', 'Expired unreviewed']
    : entry.state === 'in_flight' ? ['soft', 'In flight']
    : needs_review(entry) ? ['bad', `${status_of(entry)} · needs review`]
    : [entry.status >= 500 ? 'bad' : entry.status >= 400 || entry.grpc ? 'soft' : 'good', entry.status ? `${status_of(entry)} · done` : 'Done'];
  return h('span', {class: 'pill ' + tone}, text);
}

// ---- parts of every view ----

const search_form = () => h('form', {id: 'search', class: 'search', role: 'search'},
  h('input', {id: 'key', type: 'search', value: searched, placeholder: 'Key, request ID or recorded value', 'aria-label': 'Idempotency key, key ID, request ID or recorded value',
    autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', required: ''}), h('button', {}, 'Find'));
const back_link = () => h('p', {class: 'back'}, h('a', {class: 'soft', href: '/idempotency'}, '← Keys to review'));

function trouble(store, error) {
  if (!error.status) return ['The sidecar is not responding', 'If you use a port-forward, check that it is still running.'];
  if (error.status === 400) return ['The filter is not valid', sentence(error.message)];
  if (error.status < 500) return ['The sidecar refused the request', sentence(error.message)];
  return [`Store ${store} could not be read, so keys may be missing or outdated here`, sentence(error.message)];
}

function notices() {
  const named = entries => entries.slice(0, 3).map(entry => `${key_name(entry)} (request ${entry.request_id})`).join(', ') + (entries.length > 3 ? ` and ${count(entries.length - 3)} more` : '');
  const notice = (style, title, lines = []) => h('li', {class: style}, h('b', {}, title), lines.map(line => h('p', {}, line)));
  const items = [
    result?.resolved.length ? notice('done', `Resolved ${plural(result.resolved.length, 'key')} as ${result.outcome.replace('-', ' ')}`,
      [named(result.resolved), ...result.outcome === 'executed' || result.resolved.every(entry => entry.state === 'expired') ? []
        : [`The next retry of ${result.resolved.length === 1 ? 'that request' : 'each of those requests'} will be executed.`]]) : null,
    outdated ? notice('', 'The key has changed since it was shown', ['This is its present state.']) : null,
    result?.failed.length ? notice('failing', `Could not resolve ${plural(result.failed.length, 'key')}`,
      result.failed.map(({entry, error}) => [h('span', {class: 'mono'}, key_name(entry)), ': ', message(error.message),
        error.status < 500 ? '' : '. The change may still have been applied.'])) : null,
    ...[...new Map((found?.errors || []).map(pair => trouble(...pair)))].map(([title, text]) => notice('failing', title, [message(text)])),
  ].filter(Boolean);
  return h('div', {id: 'notices', role: 'status', tabindex: -1}, items.length ? h('ul', {class: 'alerts'}, items) : null);
}

// ---- a list ----

function row(entry) {
  const path = entry_path(entry), other_service = entry.service && entry.service !== sidecar.service;
  const where = [request_of(entry), 'route ' + entry.route, other_service && 'service ' + entry.service, sidecar.stores.length > 1 && 'store ' + entry.store,
    searched != null && 'request ' + entry.request_id, entry.trial && 'trial', ...recorded(entry).map(pair => pair.join(' '))];
  return h('li', {id: path, class: entry.released ? 'entry released' : picked.has(path) ? 'entry picked' : 'entry'},
    h('label', {}, entry.released ? null : h('input', {type: 'checkbox', 'data-entry': path, 'aria-label': 'Select ' + key_name(entry)})),
    h('div', {}, entry.released ? h('span', {class: 'mono'}, key_name(entry)) : h('a', {class: 'mono', href: path}, key_name(entry)), h('small', {}, where.filter(Boolean).join(' · '))),
    h('div', {}, pill(entry), needs_review(entry) && !entry.released ? h('small', {}, sentence(entry.cause)) : null),
    h('div', {}, relative(entry.claimed), h('small', {}, moment(entry.claimed))));
}

function rows(nothing) {
  if (!found?.entries.length) return h('div', {id: 'list', class: 'card'}, h('p', {class: 'empty'}, !found || reading ? 'Reading the store…' : nothing));
  return [
    h('div', {id: 'list', class: 'card'},
      h('div', {class: 'entry titles'}, h('label', {}, h('input', {type: 'checkbox', id: 'all', 'aria-label': 'Select all keys shown'})),
        h('span', {}, plural(found.entries.length, 'key') + ', newest first'), h('span', {class: 'wide'}, 'State'), h('span', {class: 'wide'}, 'Received')),
      h('ul', {class: 'entries'}, found.entries.map(row))),
    picked.size ? h('div', {id: 'selection', class: 'card selection'}, h('b', {}, plural(picked.size, 'key') + ' selected'),
      h('div', {class: 'buttons'}, h('button', {id: 'executed'}, 'Resolve as executed…'), h('button', {id: 'not-executed'}, 'Resolve as not executed…'))) : null];
}

// A value from the URL is offered too, so that the controls never hide a filter.
function choice(name, title, options, value = query.get(name) || '') {
  const all = value && !options.some(([each]) => each === value) ? [...options, [value, value]] : options;
  return h('select', {id: name, 'aria-label': title}, [['', title], ...all].map(([each, text]) =>
    h('option', {id: `${name} ${each}`, value: each, selected: each === value ? '' : null}, text)));
}

function tools() {
  const same = names => [...new Set(names)].sort().map(name => [name, name]), entries = found?.entries || [];
  return h('div', {id: 'tools', class: 'tools'},
    h('div', {class: 'tabs'}, TABS.map(([state, title]) => h('a', {href: list_url(state), 'aria-current': state === tab ? 'true' : null}, title))),
    h('div', {class: 'filters'},
      sidecar.stores.length > 1 ? choice('store', 'All stores', same(sidecar.stores), path_store || '') : null,
      has_other_services(services) || query.get('service') ? choice('service', 'All services', same(services)) : null,
      ['method', 'path', 'value'].map(name => query.get(name) ? choice(name, 'Any ' + name, []) : null),
      choice('route', 'All routes', same([...sidecar.routes, ...entries.map(entry => entry.route)])),
      choice('status', 'Any status', same(['2xx', '3xx', '4xx', '5xx', ...entries.filter(entry => entry.status).map(entry => String(entry.status))])),
      choice('since', 'Any time', [['15m', 'Last 15 minutes'], ['1h', 'Last hour'], ['6h', 'Last 6 hours'], ['24h', 'Last 24 hours'], ['7d', 'Last 7 days']]),
      h('button', {id: 'refresh'}, 'Refresh')));
}

function list_heading() {
  if (!sidecar.stores.length) return ['soft', 'No key store', 'Add [route.idempotency] to a route to make its retries safe (docs/key-stores.md).'];
  const own = stores?.filter(s => chosen_stores.includes(s.store)) || [];
  // The count in a store's status may be some minutes old, so a complete list overrules it.
  const complete = found && tab === 'unknown' && !filters().length && !reading && !found.cursors.size && !found.errors.length && found.entries.length < ROWS_MAX;
  const counted = own.length && own.every(s => s.unknown != null) ? own.reduce((sum, s) => sum + s.unknown, 0) : null;
  const open = complete ? found.entries.length : counted;
  // A store counts only this service's keys, so the list may have more.
  if (open == null || !found || found.errors.length || open < found.entries.filter(needs_review).length) return ['', 'Idempotency keys', '\u00a0'];
  if (!open) return ['good', 'No keys need review', 'A key needs review if its outcome is unknown, or if its stored server error has blocked a retry.'];
  return ['warn', `${plural(open, 'key')} ${open === 1 ? 'needs' : 'need'} review`, 'Outrider cannot tell whether these requests took effect. Look each one up in your service, and then resolve it.'];
}

function list_note() {
  if (!found) return null;
  if (reading) return found.entries.length ? 'Still reading the store…' : null;
  if (found.cursors.size) return ['Only a part of the store has been read, so newer keys may be missing. ', h('button', {id: 'more'}, 'Keep reading')];
  return found.entries.length < ROWS_MAX ? null : ['These are the newest keys. Narrow the filters, or use ', h('code', {}, 'outrider keys list'), ' to get all of them.'];
}

function store_card(s) {
  const used = (part, limit) => limit ? `${size(part)} of ${size(limit).replace(' ', '\u00a0')}` : null, known = n => n == null ? null : count(n);
  const facts = [['State', store_state(s)], ['In flight', known(s.in_flight)], ['Done', known(s.done)], ['Duplicates waiting', known(s.waiting)],
    ['Memory', used(s.memory_bytes, s.memory_bytes_max)], ['Disk', used(s.disk_bytes, s.disk_bytes_max)], ['Database', s.database],
    ['Workers connected', s.workers ? `${s.workers_connected} of ${s.workers}` : null], ['Oldest key', s.oldest && relative(s.oldest)]];
  return h('div', {class: 'item'}, h('h3', {}, s.store, ' ', h('span', {class: 'soft'}, s.kind)), facts_list(facts),
    [s.problem, s.forecast].map(text => text ? h('p', {class: 'note'}, message(sentence(text))) : null));
}

const facts_list = (facts, style = '') =>
  h('dl', {class: 'facts ' + style}, facts.filter(([, value]) => value).map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value))));

function why_empty() {
  if (found?.errors.some(([, error]) => error.status === 400)) return h('a', {href: '/idempotency'}, 'Clear the filters');
  if (found?.errors.length) return 'The keys cannot be shown.';
  if (found?.cursors.size) return 'No keys have been found so far.';
  if (!filters().length) return tab === 'unknown' ? 'Nothing to review.' : 'There are no such keys.';
  return tab ? ['No keys on this tab match these filters. ', h('a', {href: list_url('')}, 'Show the matches among all keys')] : 'No keys match these filters.';
}

function list_view() {
  const [tone, title, advice] = list_heading(), heading = [h('h1', {class: tone}, title), h('p', {}, advice)];
  if (!sidecar.stores.length) return heading;
  return [heading, search_form(), notices(), tools(), h('div', {id: 'rows'}, rows(why_empty())), h('p', {id: 'list-note', class: 'note', tabindex: -1}, list_note()),
    stores ? h('section', {id: 'stores'}, h('h2', {}, stores.length === 1 ? 'Key store' : 'Key stores'), h('div', {class: 'card sheet'}, stores.map(store_card))) : null];
}

// ---- a search without exactly one result ----

function search_view() {
  const matches = found?.entries.length, released = result?.resolved.length && !matches;
  const relation = found?.entries.every(entry => entry.key === searched) ? 'used this key' : 'match this search';
  const title = !found ? 'Searching…' : matches ? `${count(matches)}${matches >= ROWS_MAX ? ' or more' : ''} ${matches === 1 ? 'request' : 'requests'} ${relation}`
    : released ? opened?.state === 'expired' ? 'The note is dismissed' : 'The key is released' : found.errors.length ? 'The search is incomplete'
    : opened ? 'This entry is no longer in the store' : 'No key was found';
  return [back_link(), h('h1', {}, title),
    h('p', {}, matches > 1 ? 'Each caller, host and service has its own keys, so these are separate requests.' : null), search_form(), notices(),
    matches ? [h('div', {class: 'tools'}), h('div', {id: 'rows'}, rows())] : null,
    found?.reasons.length && !matches && !released && !found.errors.length ? h('section', {id: 'reasons'}, h('h2', {}, 'Possible reasons'),
      h('div', {class: 'card sheet reasons'}, group_by(found.reasons, reason => reason.title).map(([title, reasons]) =>
        h('div', {class: 'item'}, h('h3', {}, title), [...new Set(reasons.map(reason => reason.text))].map(text => h('p', {}, message(text)))))),
      h('p', {class: 'note'}, 'The search needs the whole key or ID, in the same letter case.')) : null];
}

// ---- one key ----

function timeline(entry) {
  const step = (time, text) => h('li', {class: seconds_until(time) > 1 ? 'ahead' : null}, text, h('small', {}, moment(time), ' · ', relative(time)));
  const steps = [
    [entry.claimed, `Outrider received ${request_of(entry) || 'the request'}`],
    [entry.responded, entry.source === 'lookup' ? 'The lookup found the request' : 'Outrider recorded the response'],
    [entry.resolved, 'An operator resolved it as executed'],
    [entry.attempt_end, seconds_until(entry.attempt_end) > 1 ? 'The service may execute it until' : 'The time for the service to execute it ended'],
    [entry.expires, entry.state === 'expired' ? 'The key expired' : 'The key expires, and a retry is executed as a new request']];
  return h('ol', {class: 'timeline'}, steps.filter(([time]) => time).sort(([a], [b]) => Date.parse(a) - Date.parse(b)).map(pair => step(...pair)));
}

// Indents JSON without parsing its values, because JavaScript would round a large number.
function indented(text) {
  try {
    if (text.length > 1e6 || typeof JSON.parse(text) !== 'object') return text;
  } catch {
    return text;
  }
  let depth = 0;
  const line = () => '\n' + '  '.repeat(Math.min(depth, 20));
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, token =>
    token === '{' || token === '[' ? (++depth, token + line()) : token === '}' || token === ']' ? (--depth, line() + token)
    : token === ',' ? ',' + line() : token === ':' ? ': ' : token.trim());
}

const SOURCES = {service: 'Your service', mark: 'A call of outrider.mark()', operator: 'An operator', lookup: 'The route\'s lookup'};
function stored_response(entry) {
  if (!entry.replayable) return null;
  const lines = fields => fields.map(field => `${field.name}: ${field.value}`).join('\n');
  const problem = response?.error?.message || entry.response_problem;
  const content = response?.headers ? [
    h('b', {}, `${entry.grpc ? 'HTTP status' : 'Status'} ${response.status}`),
    response.headers.length ? h('pre', {class: 'box'}, lines(response.headers)) : null,
    response.body_encoding === 'base64' ? h('p', {class: 'note'}, 'The body is not text, and is shown in base64.') : null,
    response.body ? h('pre', {class: 'box', id: 'response-body'}, indented(response.body)) : h('p', {class: 'note'}, 'The body is empty.'),
    response.trailers.length ? h('pre', {class: 'box'}, lines(response.trailers)) : null] : [
    h('div', {class: 'choice'}, h('div', {}, h('b', {}, `${entry.grpc ? 'HTTP status' : 'Status'} ${entry.status}, ${size(entry.response_bytes)} stored`),
      h('p', {}, 'It may contain personal data, so the sidecar logs each read. Cookies are masked.')),
      sidecar.may_change ? h('button', {id: 'show-response'}, 'Show response') : null),
    sidecar.may_change ? null : run_it_there([keys_command('show', entry.store, [entry.id, '--response'])]),
    problem ? h('p', {class: 'note bad'}, message(sentence(problem))) : null];
  return h('section', {id: 'response', tabindex: -1}, h('h2', {}, 'Stored response'), h('div', {class: 'card sheet'}, content));
}

function resolve_part(entry) {
  if (entry.state === 'in_flight') return null;
  const option = (outcome, title) => {
    const terms = entry.resolutions[outcome];
    return h('div', {class: 'item choice'}, h('div', {}, h('b', {}, title), h('p', {}, message(terms.text))),
      h('button', {id: outcome, disabled: terms.allowed ? null : ''}, `Resolve as ${outcome.replace('-', ' ')}…`));
  };
  return h('section', {id: 'resolve'}, h('h2', {}, needs_review(entry) ? 'Resolve' : 'Release'), h('div', {class: 'card sheet'},
    needs_review(entry) ? h('p', {class: 'item'}, 'First look up the request in your service, by its key, request ID or time.') : null,
    needs_review(entry) ? option('executed', 'The request took effect') : null,
    option('not-executed', needs_review(entry) ? 'The request had no effect' : 'Only if the request had no effect')));
}

function key_view(entry) {
  const mono = text => text && h('span', {class: 'mono'}, text);
  return [back_link(), h('h1', {class: 'mono'}, key_name(entry)), h('p', {}, pill(entry), ' \u00a0', request_of(entry), ' · ', relative(entry.claimed)), notices(),
    h('div', {id: 'columns', class: 'columns'},
      h('div', {},
        h('section', {id: 'happened'}, h('h2', {}, 'What happened'), h('div', {class: 'card sheet'}, h('p', {class: 'lead'}, message(entry.happened)), timeline(entry))),
        h('section', {id: 'retry'}, h('h2', {}, 'What a retry gets'), h('div', {class: 'card sheet'}, h('p', {class: 'lead'}, message(entry.retry)))),
        stored_response(entry), resolve_part(entry)),
      h('section', {id: 'details'}, h('h2', {}, 'Details'), h('div', {class: 'card sheet'}, facts_list([
        [entry.status ? 'Response from' : 'Completed by', SOURCES[entry.source]], ['Route', entry.route], ['Service', entry.service], ['Store', entry.store],
        ['Request ID', mono(entry.request_id)], ['Key ID', mono(entry.id)], ...recorded(entry).map(([name, value]) => [name, mono(value)])], 'single')),
        entry.path_may_be_cut ? h('p', {class: 'note'}, 'The store keeps only the first 128 bytes of a path. The access log has the rest.') : null,
        entry.why_unrecorded ? h('p', {class: 'note'}, sentence(entry.why_unrecorded)) : null,
        namesakes ? h('p', {class: 'note'}, h('a', {href: search_url(entry.key)}, `${plural(namesakes, 'other request')} used the same key`)) : null))];
}

// ---- loading ----

// A search that has found several entries stays a list. Otherwise, after the release of one entry, another
// caller's would take its place.
const single_entry = () => opened && found.entries[0];

function draw() {
  const page = document.getElementById('page'), entry = single_entry();
  const focused = document.activeElement, around = focused.parentElement?.closest('[tabindex]');
  redraw(page, h('main', {id: 'page'},
    h('header', {}, h('b', {}, sidecar.node || 'outrider'), sidecar.service ? h('span', {}, sidecar.service) : null, zone_note()),
    h('div', {id: entry ? 'one' : 'many'}, entry ? key_view(entry) : searched != null ? search_view() : list_view())));
  document.title = `${page.querySelector('h1').textContent} · ${sidecar.node || 'outrider'}`;
  if (!focused.isConnected) (around?.isConnected ? around : document.getElementById('notices')).focus({preventScroll: true});

  // update() copies attributes, and these are properties.
  for (const box of page.querySelectorAll('[data-entry]')) box.checked = picked.has(box.dataset.entry);
  const all = document.getElementById('all');
  if (all) Object.assign(all, {checked: picked.size > 0 && picked.size === selectable().length, indeterminate: picked.size > 0 && picked.size < selectable().length});
}

const newest_first = entries => [...new Map(entries.map(entry => [entry_path(entry), entry])).values()]
  .sort((a, b) => Date.parse(b.claimed) - Date.parse(a.claimed)).slice(0, ROWS_MAX);

async function search(key, names) {
  const next = {entries: [], errors: [], reasons: [], cursors: new Map()};
  await Promise.all(names.map(store => api(`${store_path(store)}?key=${encodeURIComponent(key)}`).then(page => {
    next.entries.push(...page.keys);
    next.reasons.push(...page.reasons || []);
  }, error => next.errors.push([store, error]))));
  // As within one store, an ID comes first, so that no client's key can pose as another entry.
  const by_id = next.entries.filter(entry => entry.id === key.toLowerCase());
  next.entries = newest_first(by_id.length ? by_id : next.entries);
  return next;
}

let follow_timer = null;
async function load_key() {
  const turn = ++loading, shown = single_entry();
  clearTimeout(follow_timer);
  let next = opened ? await search(opened.id, [opened.store]) : await search(searched, chosen_stores);
  // A key that was copied from a header or a ticket often brings quotes or spaces with it.
  const bare = searched.trim().replace(/^"(.+)"$/, '$1');
  if (!opened && !next.entries.length && bare && bare !== searched) next = await search(bare, chosen_stores);
  if (opened) next.entries = next.errors.length && shown ? [shown] : next.entries.filter(entry => entry.id === opened.id);
  // Only an entry's own path says where its response came from.
  if (next.entries.length === 1 && next.entries[0].state === 'done') next.entries[0] = await api(entry_path(next.entries[0])).catch(() => next.entries[0]);
  if (turn !== loading) return;

  if (!found && next.entries.length === 1) opened = next.entries[0];
  if (!opened && result) {
    const gone = result.resolved.filter(entry => result.outcome === 'not-executed' || entry.state === 'expired');
    next.entries = newest_first([...found.entries.filter(entry => entry.released), ...gone.map(entry => ({...entry, released: true})), ...next.entries]);
  }
  found = next;
  const entry = single_entry();
  if (entry?.etag !== shown?.etag) response = null;
  draw();
  if (entry && entry.state !== 'done') follow_timer = setTimeout(load_key, 3000);
  if (!entry?.key || shown) return;
  namesakes = (await search(entry.key, sidecar.stores)).entries.filter(other => entry_path(other) !== entry_path(entry)).length;
  draw();
}

// Reads on from `next.cursors`, which has an entry for each store that is not finished.
async function load_list(next = {entries: [], errors: [], cursors: new Map(chosen_stores.map(store => [store, '']))}) {
  if (mistyped != null) {
    found = {entries: [], errors: [['', {status: 400, message: `there is no filter "${mistyped}"; use state, ${FILTERS.join(', ')}`}]], cursors: new Map()};
    return draw();
  }
  const turn = ++loading;
  reading = true;
  api('/idempotency').catch(() => ({stores: null})).then(body => {
    stores = body.stores;
    draw();
  });
  for (let requests = 0; requests < REQUESTS_MAX && next.cursors.size; ++requests) {
    await Promise.all([...next.cursors].map(async ([store, cursor]) => {
      const page = await api(`${store_path(store)}?${query_text([['state', tab], ...filters(), ['newest', ROWS_MAX], ['cursor', cursor]])}`)
        .catch(error => (next.errors.push([store, error]), {keys: []}));
      next.entries = newest_first([...next.entries, ...page.keys]);
      page.cursor ? next.cursors.set(store, page.cursor) : next.cursors.delete(store);
    }));
    if (turn !== loading) return;
    found = next;
    for (const entry of next.entries) if (entry.service) services.add(entry.service);
    picked = new Set(next.entries.map(entry_path).filter(path => picked.has(path)));
    draw();
  }
  reading = false;
  draw();
}

const load = () => searched != null ? load_key() : load_list();

// ---- input ----

function resolve(outcome) {
  confirm_resolution(single_entry() ? [single_entry()] : found.entries.filter(entry => picked.has(entry_path(entry))), outcome, async outcomes => {
    result = outcomes;
    outdated = false;
    picked.clear();
    await load();
    document.getElementById('notices').focus();
  });
}

const ACTIONS = new Map(Object.entries({
  'executed': () => resolve('executed'),
  'not-executed': () => resolve('not-executed'),
  'refresh': () => {
    result = null;
    load();
  },
  'more': () => {
    load_list(found);
    draw();
  },
  // The entry is read again afterward, because the response may belong to a later attempt.
  'show-response': async () => {
    const shown = single_entry(), read = await api(entry_path(shown) + '/response', {method: 'POST'}).catch(error => ({error}));
    await load_key();
    outdated = single_entry()?.etag !== shown.etag;
    if (!outdated && !found.errors.length) response = read;
    draw();
  },
}));

// The bar of selected keys floats over the list, and must not cover the row that has the keyboard's focus.
const show_row = target => target.matches(':focus-visible') && target.closest('li.entry')?.scrollIntoView({block: 'nearest'});

const main = document.getElementById('page');
main.addEventListener('click', event => ACTIONS.get(event.target.id)?.());
main.addEventListener('submit', event => {
  event.preventDefault();
  location.assign(search_url(document.getElementById('key').value));
});
main.addEventListener('change', ({target}) => {
  if (target.id === 'store') return location.assign(list_url(tab, target.value));
  if (FILTERS.includes(target.id)) {
    query.set(target.id, target.value);
    if (mistyped != null) return location.assign(list_url(tab));
    history.replaceState(null, '', list_url(tab));
    found = result = null;
    picked.clear();
    load_list();
  } else if (target.id === 'all') {
    picked = new Set(target.checked ? selectable().map(entry_path) : []);
  } else if (target.dataset.entry) {
    target.checked ? picked.add(target.dataset.entry) : picked.delete(target.dataset.entry);
  }
  draw();
  show_row(target);
});
main.addEventListener('focusin', ({target}) => show_row(target));
// The Back button may restore a page whose keys have been resolved since.
window.addEventListener('pageshow', event => event.persisted && ACTIONS.get('refresh')());
// Another tab may have changed the key.
document.addEventListener('visibilitychange', () => !document.hidden && single_entry() && load());
// Keeps the ages true.
setInterval(() => document.hidden || draw(), 5000);

draw();
load();
