// The table of all edges beside the map.

import { byID, html, setChildren, setText } from './dom.mjs';
import { byHealth, describeConnections, describeHeadless, describeProxyless, duration, failures, health, portOf, proxylessRate, rate } from './format.mjs';
import { keyOf } from './graph.mjs';

/** @typedef {import('./types').Edge} Edge */

const page = 100; // rows

export class List {
  /** @type {Map<string, HTMLTableRowElement>} */
  rows = new Map();
  /** @type {Map<string, number>} row positions, used while the order is frozen */
  places = new Map();
  limit = page;

  /** @param {{open: (key: string) => void, point: (key: string) => void}} on  callbacks for opening and hovering over a row */
  constructor(on) {
    this.on = on;
    this.body = byID('edges');
    byID('more').addEventListener('click', () => {
      this.limit += 5 * page;
      this.show(this.edges ?? []);
    });
  }

  /** Resets the row order and the row limit. */
  reset() {
    this.places.clear();
    this.limit = page;
  }

  /**
   * Shows edges, worst first. The order is frozen while the list is hovered or focused.
   * @param {Edge[]} edges
   */
  show(edges) {
    this.edges = edges;
    if (!this.body.matches(':hover, :focus-within')) this.places.clear();
    const place = (/** @type {Edge} */ e) => this.places.get(keyOf(e)) ?? this.places.size;
    const sorted = [...edges].sort((a, b) => place(a) - place(b) || byHealth(a, b));
    this.places = new Map(sorted.map((e, i) => [keyOf(e), i]));
    const shown = sorted.slice(0, this.limit).map((e) => this.row(e));
    setChildren(this.body, shown);
    const kept = new Set(shown);
    for (const [key, row] of this.rows) if (!kept.has(row)) this.rows.delete(key);
    const more = byID('more');
    more.hidden = edges.length <= this.limit;
    setText(more, `Show more (${edges.length.toLocaleString('en')} total)`);
  }

  /** @param {Edge} e */
  row(e) {
    const key = keyOf(e);
    let row = this.rows.get(key);
    if (!row) {
      const button = html('button', { type: 'button', class: 'link' },
        e.from.name, html('span', { 'aria-hidden': 'true' }, ' → '), html('span', { class: 'spoken' }, ' calls '), e.to.name);
      const where = e.from.namespace === e.to.namespace ? e.from.namespace : `${e.from.namespace} → ${e.to.namespace}`;
      row = html('tr', { click: () => this.on.open(key), pointerenter: () => this.on.point(key), pointerleave: () => this.on.point(''), focusin: () => this.on.point(key), focusout: () => this.on.point('') },
        html('th', { scope: 'row', title: `${e.from.id} → ${e.to.id}` }, button, html('div', { class: 'quiet' }, e.to.unreached ? `${where} · no endpoint reached` : where),
          html('div', { class: 'quiet tcp' })),
        html('td'), html('td', { class: 'fails' }), html('td'));
      this.rows.set(key, row);
    }
    row.className = health(e);
    const [name, calls, fails, p95] = row.children;
    const ports = [...new Set(e.connections?.map(portOf))].join(', ');
    const tcp = e.connections && `TCP ${ports}: ${describeConnections(e.connections).filter(Boolean).join(', ')}`;
    const notes = [tcp, e.proxyless && describeProxyless(e.proxyless), e.headless && describeHeadless(e.headless)];
    setText(/** @type {Element} */ (name.lastElementChild), notes.filter(Boolean).join('; '));
    const hasCalls = e.methods.length > 0;
    setText(calls, hasCalls || e.proxyless ? rate(e.per_minute + proxylessRate(e)) : '–');
    setText(fails, e.failed > 0 || hasCalls ? failures(e) : '–');
    setText(p95, duration(e.p95));
    return row;
  }

  /**
   * Focuses the row with the given key, or else the first row.
   * @param {string} key
   */
  focus(key) {
    const button = this.rows.get(key)?.querySelector('button') ?? this.body.querySelector('button');
    button?.focus();
  }
}
