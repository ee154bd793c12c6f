// Code shared by the sidecar's admin UI and the control plane's fleet page.
'use strict';

// Makes `old` look like `fresh` and keeps its nodes, so that focus, selection and opened rows stay.
// A child with an id keeps its node even when the order changes.
function update(old, fresh) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  if (old.isEqualNode(fresh)) return;
  for (const {name} of [...old.attributes]) if (name !== 'open' && !fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const {name, value} of fresh.attributes) if (name !== 'open' && old.getAttribute(name) !== value) old.setAttribute(name, value);
  const unused = new Set(old.childNodes), named = new Map([...unused].filter(node => node.id).map(node => [node.id, node]));
  const unnamed = [...unused].filter(node => !node.id).reverse();
  const next = [...fresh.childNodes].map(child => {
    const match = child.id ? named.get(child.id) : unnamed.pop();
    if (match?.nodeName !== child.nodeName || !unused.delete(match)) return child;
    update(match, child);
    return match;
  });
  unused.forEach(node => node.remove());
  let at = old.firstChild;
  for (const node of next) node === at ? at = at.nextSibling : old.insertBefore(node, at);
}

// Works like update(), and keeps the focus even on an element that has moved.
function redraw(old, fresh) {
  const focused = document.activeElement;
  update(old, fresh);
  if (focused?.isConnected && document.activeElement !== focused) focused.focus({preventScroll: true});
}

const two = n => String(n).padStart(2, '0');
const clock = (time, seconds = true) => {
  const t = new Date(time);
  return `${two(t.getHours())}:${two(t.getMinutes())}${seconds ? ':' + two(t.getSeconds()) : ''}`;
};
const date = time => {
  const t = new Date(time);
  return `${t.getFullYear()}-${two(t.getMonth() + 1)}-${two(t.getDate())} `;
};
// Returns the browser's offset at that time, such as UTC+01:00.
const zone = time => {
  const minutes = -new Date(time).getTimezoneOffset(), size = Math.abs(minutes);
  return minutes ? `UTC${minutes < 0 ? '-' : '+'}${two(Math.floor(size / 60))}:${two(size % 60)}` : 'UTC';
};

// Shows the state in the browser's tab, where it is seen from other tabs too.
function mark_tab(tone, title) {
  document.title = title;
  const colour = {good: '2a9d64', warn: 'd9902f', bad: 'd0453a'}[tone];
  const icon = `data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 8 8'%3E%3Ccircle cx='4' cy='4' r='3.5' fill='%23${colour}'/%3E%3C/svg%3E`;
  const link = document.querySelector('link[rel=icon]');
  if (link.href !== icon) link.href = icon;
}

// Calls `poll` after the pause. A hidden tab polls rarely, so that its mark stays true, and at once when it is shown.
function poll_after(pause, poll) {
  const now = () => {
    clearTimeout(timer);
    document.removeEventListener('visibilitychange', now);
    poll();
  };
  const timer = setTimeout(now, document.hidden ? 30000 : pause);
  document.addEventListener('visibilitychange', now);
}
