// Asks the operator to confirm a resolution of idempotency keys, and then sends it. It runs after elements.js.
// The sidecar says what each entry allows, and what follows (`resolutions` in key_explanation.h).
const sidecar = JSON.parse(document.getElementById('data').textContent);

// Returns the JSON of an admin path. An error has the sidecar's reason, and its `status`.
async function api(path, options = {}) {
  const response = await fetch(path, {...options, headers: {'Outrider-Admin': '1'}, signal: AbortSignal.timeout(60000)})
    .catch(() => Promise.reject(new Error('the sidecar is not responding')));
  const body = await response.json();
  if (!response.ok) throw Object.assign(new Error(body.detail), {status: response.status});
  return body;
}

const store_path = store => '/idempotency/' + encodeURIComponent(store);
const entry_path = entry => `${store_path(entry.store)}/${entry.id}`;
const key_name = entry => entry.key || entry.id;
const sentence = text => text[0].toUpperCase() + text.slice(1) + '.';

// In a shared store, an operator must see whose keys these are. Without node.service, an entry has its namespace instead.
const has_other_services = names => new Set([sidecar.service, ...names].filter(Boolean)).size > 1;

function group_by(items, name_of) {
  const groups = new Map();
  for (const item of items) groups.set(name_of(item), [...groups.get(name_of(item)) || [], item]);
  return [...groups];
}

// Commands name an entry by its ID, because a client chose the key.
const shell_word = word => /^[\w.:/@=-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
const keys_command = (verb, store, words) =>
  ['outrider', 'keys', verb, ...words, '--store', store, '--admin', sidecar.admin].map(shell_word).join(' ');
const run_it_there = commands => [
  h('p', {class: 'note'}, 'The page can do this only on localhost, for example through ', h('code', {}, 'kubectl port-forward'),
    '. From here, run this on the sidecar\'s machine or in its container:'),
  h('pre', {class: 'box command'}, commands.join('\n'))];

// One confirmation. `form` holds what the operator has entered.
class Resolution {
  constructor(entries, outcome) {
    this.outcome = outcome;
    this.skipped = entries.filter(entry => !this.terms(entry).allowed);
    this.entries = entries.filter(entry => this.terms(entry).allowed);
    this.forced = this.entries.filter(entry => this.terms(entry).force);
    this.takes_response = this.entries.length > 0 && this.entries.every(entry => this.terms(entry).takes_response);
    this.form = {respond: false, status: '200', body: '', force: false};
    this.problem = null;
    this.sent = null;                 // how many keys are finished, once confirmed
  }

  terms(entry) {
    return entry.resolutions[this.outcome];
  }

  consequence(entry) {
    if (!this.form.respond) return this.terms(entry).text;
    return `A retry gets your ${this.form.status} response${this.form.body ? '' : ' with an empty body'}, and is not executed.`;
  }

  services() {
    if (!has_other_services(this.entries.map(entry => entry.service))) return null;
    const groups = group_by(this.entries, entry => entry.service || '(unnamed)');
    return h('p', {id: 'services', class: 'warn'}, groups.length > 1 ? `This affects ${groups.length} services: ` : 'This affects another service: ',
      groups.map(([name, entries]) => `${name} (${plural(entries.length, 'key')})`).join(', '), '.');
  }

  // A stored response cannot be corrected afterward, so a typo must be caught now.
  mistake() {
    const {respond, status, body} = this.form;
    if (!respond) return null;
    if (!/^[2-5]\d\d$/.test(status)) return 'Enter a status from 200 to 599.';
    if (body && (status === '204' || status === '304')) return `A ${status} response cannot have a body.`;
    if (new Blob([body]).size > 65536) return 'The body must not exceed 64 KiB.';
    try {
      if (body) JSON.parse(body);
    } catch {
      return 'The body must be valid JSON, or empty.';
    }
    return null;
  }

  commands() {
    const {respond, status, body} = this.form;
    return group_by(this.entries, entry => entry.store).map(([store, entries]) =>
      (respond && body ? `printf %s ${shell_word(body)} | ` : '') + keys_command('resolve', store, [
        ...entries.map(entry => entry.id), '--' + this.outcome, ...this.forced.length && this.form.force ? ['--force'] : [],
        ...respond ? ['--status', status] : [], ...respond && body ? ['--body', '-'] : []]));
  }

  // `if_match` keeps a page that has been open for a while from resolving a key that has since changed.
  send(entry) {
    const {respond, status, body} = this.form;
    const query = `outcome=${this.outcome}&if_match=${entry.etag}${this.terms(entry).force ? '&force' : ''}${respond ? '&status=' + status : ''}`;
    return api(`${entry_path(entry)}/resolve?${query}`, {method: 'POST', body: respond ? body : ''});
  }

  response_fields() {
    if (!this.takes_response) return null;
    return h('div', {id: 'response-fields'},
      h('label', {class: 'check'}, h('input', {type: 'checkbox', name: 'respond'}),
        this.entries.length === 1 ? 'Give retries a response.' : 'Give retries a response with an empty body. To give a body, resolve each key by itself.',
        ' You cannot add one later.'),
      this.form.respond ? [
        h('label', {}, 'Status', h('input', {type: 'number', name: 'status', value: this.form.status})),
        // A body is the response to one request.
        this.entries.length === 1 ? h('label', {}, 'Body, as JSON', h('textarea', {name: 'body', class: 'mono', rows: 4, spellcheck: 'false'}, this.form.body)) : null] : null);
  }

  force_field() {
    if (!this.forced.length) return null;
    const succeeded = this.forced.filter(entry => !(entry.status >= 400)).length;
    const which = this.entries.length === 1 ? 'This key is' : `${count(this.forced.length)} of these keys ${this.forced.length === 1 ? 'is' : 'are'}`;
    return h('div', {id: 'force-field'},
      h('p', {class: 'bad'}, `${which} already done.`, succeeded ? ` Outrider has recorded ${plural(succeeded, 'request')} as executed without an error.` : ''),
      h('label', {class: 'check'}, h('input', {type: 'checkbox', name: 'force'}), 'Release anyway. I have checked that there was no effect.'));
  }

  content() {
    const names = entries => h('div', {class: 'mono'}, entries.slice(0, 3).map(key_name).join(', '), entries.length > 3 ? ` and ${count(entries.length - 3)} more` : '');
    const executed = this.outcome === 'executed', words = executed ? 'executed' : 'not executed', busy = this.sent != null;
    const possible = this.entries.length > 0, ready = possible && !busy && (!this.forced.length || this.form.force);
    return h('form', {id: 'confirmation', novalidate: '', inert: busy ? '' : null},
      h('h2', {id: 'question'}, possible ? `Resolve ${plural(this.entries.length, 'key')} as ${words}?` : `These keys cannot be resolved as ${words}`),
      this.services(),
      h('div', {id: 'consequences'},
        group_by(this.entries, entry => this.consequence(entry)).map(([text, entries]) => h('div', {class: 'consequence'}, names(entries), h('p', {}, message(text)))),
        group_by(this.skipped, entry => this.terms(entry).text).map(([text, entries]) =>
          h('div', {class: 'consequence soft'}, names(entries), h('p', {}, 'Left unchanged. ', message(text))))),
      possible ? h('p', {id: 'warning'}, 'You cannot undo this. If you cannot tell what happened, do nothing.') : null,
      this.response_fields(), this.force_field(),
      h('div', {id: 'mistake', role: 'alert'}, this.problem ? h('p', {class: 'bad'}, this.problem) : null),
      h('div', {id: 'commands'}, ready && !sidecar.may_change && !this.problem ? run_it_there(this.commands()) : null),
      h('div', {id: 'answers', class: 'buttons'}, h('button', {type: 'button', id: 'cancel', autofocus: '', disabled: busy ? '' : null}, sidecar.may_change ? 'Cancel' : 'Close'),
        possible && sidecar.may_change ? h('button', {id: 'confirm', class: executed ? 'primary' : 'danger', disabled: ready ? null : ''},
          busy ? `Resolving ${count(this.sent + 1)} of ${count(this.entries.length)}…` : `Resolve as ${words}`) : null));
  }
}

// An obstacle, such as attempt_end, may have passed since the entry was read. But the operator has not seen
// an entry that has changed, so it stays refused.
async function with_present_terms(entry, outcome) {
  if (entry.resolutions[outcome].allowed) return entry;
  const refused = text => ({...entry, resolutions: {[outcome]: {allowed: false, text}}});
  const changed = refused('The key has changed since it was shown. Look at it again.');
  return api(entry_path(entry)).then(fresh => fresh.etag === entry.etag ? fresh : changed, error => error.status === 404 ? changed : refused(sentence(error.message)));
}

// Shows the confirmation. If the operator confirms, calls `done` with the keys that were resolved and those that failed.
async function confirm_resolution(entries, outcome, done) {
  const resolution = new Resolution(await Promise.all(entries.map(entry => with_present_terms(entry, outcome))), outcome);
  if (document.querySelector('dialog')) return;     // a double click
  const dialog = h('dialog', {'aria-labelledby': 'question'}, resolution.content());
  const draw = () => redraw(dialog.firstChild, resolution.content());

  dialog.addEventListener('input', ({target}) => {
    resolution.form[target.name] = target.type === 'checkbox' ? target.checked : target.value;
    resolution.problem = sidecar.may_change ? null : resolution.mistake();
    draw();
  });
  dialog.addEventListener('click', event => event.target.id === 'cancel' && dialog.close());
  dialog.addEventListener('cancel', event => resolution.sent != null && event.preventDefault());
  dialog.addEventListener('close', () => dialog.remove());
  // Enter in a field must not confirm what cannot be undone.
  dialog.addEventListener('keydown', event => event.key === 'Enter' && event.target.tagName === 'INPUT' && event.preventDefault());
  dialog.addEventListener('submit', async event => {
    event.preventDefault();
    resolution.problem = resolution.mistake();
    if (resolution.problem) return draw();

    const resolved = [], failed = [];
    for (const entry of resolution.entries) {
      resolution.sent = resolved.length + failed.length;
      draw();
      await resolution.send(entry).then(() => resolved.push(entry), error => failed.push({entry, error}));
    }
    dialog.close();
    done({outcome, resolved, failed});
  });
  document.body.append(dialog);
  dialog.showModal();
}
