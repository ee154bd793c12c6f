// Builds the elements and formats the values that the sidecar's pages share. It runs after base/page/common.js.
// Everything shown is made of text nodes and attributes: no value of the JSON is ever read as HTML.
const SVG = /^(svg|path|line)$/;
function h(tag, attributes, ...children) {
  const node = SVG.test(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes || {})) if (value != null) node.setAttribute(name, value);
  node.append(...children.flat(9).filter(child => child != null && child !== false));
  return node;
}

// toLocaleString() loads its tables at the first call: that took longer than all the rest before the first paint.
const count = n => String(n).replace(/\B(?=(\d{3})+$)/g, ',');
const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? '' : 's'}`;
const digits = n => n >= 100 ? n.toFixed(0) : n >= 10 ? n.toFixed(1).replace('.0', '') : n.toFixed(2).replace(/\.?0+$/, '');
const latency = us => !us ? '–' : us >= 1e6 ? digits(us / 1e6) + ' s' : us < 10 ? '< 0.01 ms' : digits(us / 1e3) + ' ms';
const decimal = n => Number.isInteger(n) || n >= 100 ? count(Math.round(n)) : String(Number(n.toPrecision(3)));
const share = (part, all) => !all ? '–' : !part ? '0 %' : part / all < .0001 ? '< 0.01 %' : digits(100 * part / all) + ' %';
// Writes the same text as rough_duration() in base/units.h.
const spell = seconds => {
  const s = Math.max(0, Math.floor(seconds));
  const [size, unit] = [[86400, 'day'], [3600, 'hour'], [60, 'minute']].find(([size]) => s >= 2 * size) || [1, 'second'];
  return `${Math.floor(s / size)} ${unit}${s === 1 ? '' : 's'}`;
};
const duration = us => !us ? '0 s' : us >= 120e6 ? spell(us / 1e6) : latency(us);
const since = (time, now) => h('time', {datetime: time, title: time, class: 'soft'},
  `since ${Date.parse(now) - Date.parse(time) > 86400e3 ? date(time) : ''}${clock(time)} · ${spell((Date.parse(now) - Date.parse(time)) / 1e3)}`);

// Each page names its time zone once. A time beyond a change to or from daylight saving time names its own.
const zone_note = () => h('span', {id: 'zone'}, 'times in ' + zone(Date.now()));
const moment = time => h('time', {datetime: time, title: time}, date(time) + clock(time), zone(time) === zone(Date.now()) ? null : ' ' + zone(time));
const dot = (tone, ...text) => h('span', {class: 'dot ' + tone}, text);
const store_state = s => dot(s.ok ? 'good' : s.works ? 'warn' : 'bad', s.ok ? 'working' : s.works ? 'working, but may lose keys' : 'failing');

// Shows the times in a sentence as local times, like all others on the page. Only these words introduce a time,
// so a time within a client's key stays as it is.
const with_local_times = text => text.split(/(?<=\b(?:at|claimed|since|until) )(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)/).map((part, i) => i % 2 ? moment(part) : part);

// Shows a message's `commands` as code, by the rule of message_html() in base/page/page.h.
const message = text => text.split(/(?<=^|[ (])`([^`]*)`/).map((part, i) => i % 2 ? h('code', {}, part) : with_local_times(part));
