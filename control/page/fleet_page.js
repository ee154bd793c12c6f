// Keeps the control plane's fleet page up to date. The node writes all HTML. This runs after
// base/page/common.js.
const main = document.getElementById('page');
const mark = () => mark_tab(main.querySelector('h1').className, `${main.querySelector('h1').textContent} · fleet`);

function show_local_times(root) {
  for (const time of root.querySelectorAll('time')) time.textContent = `${date(time.dateTime)}${clock(time.dateTime)} ${zone(time.dateTime)}`;
}

function show_stale(reason) {
  if (main.classList.contains('stale')) return;
  main.classList.add('stale');
  Object.assign(main.querySelector('.live'), {className: 'live dot bad', textContent: 'no response'});
  Object.assign(main.querySelector('h1'), {className: 'bad', textContent: reason});
  main.querySelector('.totals').textContent = `since ${clock(Date.now())} ${zone(Date.now())}. The data below is stale. Is the port-forward still running?`;
}

async function poll() {
  const began = performance.now();
  let pause = 2000;
  try {
    const response = await fetch(location.pathname + location.search, {signal: AbortSignal.timeout(5000)});
    const html = await response.text();
    if (!response.ok) throw new Error(response.status);
    // The response's own style and script have another nonce, so only its main element is parsed.
    const fresh = new DOMParser().parseFromString(html.slice(html.indexOf('<main'), html.indexOf('</main>')), 'text/html');
    for (const service of fresh.querySelectorAll('[data-severity][open]')) {
      const shown = document.getElementById(service.id);
      if (shown && shown.dataset.severity !== service.dataset.severity) shown.open = true;
    }
    show_local_times(fresh);
    redraw(main, fresh.getElementById('page'));
    // A large fleet is fetched less often, to spare the node and the browser.
    pause = Math.min(10000, Math.max(pause, 10 * (performance.now() - began)));
  } catch {
    show_stale('The control-plane node is not responding');
  }
  mark();
  poll_after(pause, poll);
}

show_local_times(main);
mark();
poll_after(2000, poll);
