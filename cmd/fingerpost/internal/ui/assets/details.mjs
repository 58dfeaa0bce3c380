// The details panel for one edge: its methods, pods and connections, its recent failed calls and their explanations.

import { byID, html, setText } from './dom.mjs';
import { connectionHealth, describeHeadless, describeProxyless, duration, failures, health, outcome, portOf, rate } from './format.mjs';
import { podBars } from './pods.mjs';

/** @typedef {import('./types').Call} Call */
/** @typedef {import('./types').Details} DetailsResponse */
/** @typedef {import('./types').Edge} Edge */
/** @typedef {import('./types').Explanation} Explanation */

export class Details {
  /** The displayed calls as JSON, for detecting changes. */
  calls = '';

  /** @param {(path: string, query: Record<string, string>) => Promise<any>} request */
  constructor(request) {
    this.request = request;
    this.root = byID('details');
  }

  /**
   * Shows an edge, and moves the focus to it.
   * @param {Edge} edge
   */
  async open(edge) {
    this.key = edge.from.id + edge.to.id;
    this.calls = '';
    byID('methods').replaceChildren();
    byID('pods').replaceChildren();
    byID('failed-calls').replaceChildren(html('li', { class: 'quiet' }, 'Loading…'));
    this.root.hidden = false;
    this.root.parentElement.scrollTop = 0;
    byID('edge-name').focus();
    this.update(edge);
  }

  /**
   * Reloads the edge's details.
   * @param {Edge} edge
   */
  async update(edge) {
    const key = this.key;
    setText(byID('edge-name'), `${edge.from.name} → ${edge.to.name}`);
    setText(byID('edge-ends'), `${edge.from.id} calls ${edge.to.id}${edge.to.unreached ? ' (no endpoint reached)' : ''}`);
    byID('connection-table').hidden = !edge.connections;
    byID('connections').replaceChildren(...(edge.connections ?? []).flatMap(connectionRows));
    byID('proxyless').hidden = !edge.proxyless;
    setText(byID('proxyless'), edge.proxyless ? `${describeProxyless(edge.proxyless)}; methods, statuses and latencies are unknown` : '');
    byID('headless').hidden = !edge.headless;
    setText(byID('headless'), edge.headless ? describeHeadless(edge.headless) : '');
    byID('call-details').hidden = byID('failure-details').hidden = edge.methods.length === 0;
    /** @type {DetailsResponse} */
    let response;
    try {
      response = await this.request('edge', { from: edge.from.id, to: edge.to.id });
    } catch (error) {
      response = { methods: [], calls: [], error: String(error) };
    }
    if (key !== this.key || this.root.hidden) return; // another edge was opened
    if (response.methods.length > 0) byID('methods').replaceChildren(...response.methods.flatMap(methodRows));
    byID('pods').replaceChildren(...podBars(response.pods ?? []));
    this.showCalls(response);
  }

  /**
   * Shows the recent failed calls. The list is not updated while the user interacts with it.
   * @param {DetailsResponse} response
   */
  showCalls({ calls, error }) {
    const list = byID('failed-calls');
    const shown = JSON.stringify([calls, error]);
    if (shown === this.calls || (this.calls && list.matches(':hover, :focus-within, :has([aria-expanded=true])'))) return;
    this.calls = shown;
    const items = calls.map((c) => this.callItem(c));
    if (error) items.unshift(html('li', { class: 'bad' }, error));
    if (items.length === 0) items.push(html('li', { class: 'quiet' }, 'None in the last 5 minutes.'));
    list.replaceChildren(...items);
  }

  /** @param {Call} c */
  callItem(c) {
    const explanation = html('div', { class: 'explanation', hidden: true });
    const button = html('button', { type: 'button', 'aria-expanded': 'false', click: () => this.explain(c, button, explanation) }, 'Explain');
    if (!c.caller.pod) button.disabled = true;
    let took = `${duration(c.seconds)}`;
    if (c.deadline) took += ` of ${duration(c.deadline)}`;
    if (c.attempts && c.attempts > 1) took += `, ${c.attempts} attempts`;
    const time = new Date(c.time);
    return html('li', {},
      html('div', { class: 'call' },
        html('time', { datetime: c.time }, time.toLocaleTimeString('en-GB')),
        html('strong', {}, outcome(c)), button),
      html('div', { class: 'message' }, c.message && !c.cause.includes(c.message) ? `${c.message}. ` : '', c.cause),
      html('div', { class: 'quiet' }, `${c.method} · ${c.caller.pod ?? 'unknown'} → ${c.callee.pod ?? c.authority}${c.address ? ` (${c.address})` : ''} · ${took}`),
      explanation);
  }

  /**
   * Toggles the result of "explain call" for a call.
   * @param {Call} c
   * @param {HTMLButtonElement} button
   * @param {HTMLElement} into
   */
  async explain(c, button, into) {
    into.hidden = !into.hidden;
    button.setAttribute('aria-expanded', String(!into.hidden));
    if (into.hidden) return;
    into.replaceChildren('Loading…');
    try {
      /** @type {Explanation} */
      const response = await this.request('explain', { from: `${c.caller.namespace}/${c.caller.pod}`, authority: c.authority, method: c.method });
      const facts = response.facts.map((f) => html('tr', {}, html('th', { scope: 'row' }, f.what), html('td', {}, f.says)));
      into.replaceChildren(html('p', {}, response.verdict), html('table', {}, html('tbody', {}, ...facts)));
    } catch (error) {
      into.replaceChildren(html('p', { class: 'bad' }, String(error)));
    }
  }

  close() {
    this.root.hidden = true;
    this.key = '';
  }
}

/** @param {import('./types').Connections} c */
function connectionRows(c) {
  const how = `${c.service ? ` of ${c.service}` : ''}, ${c.encrypted ? 'tunneled over mTLS' : 'passed through'}`;
  const rows = [html('tr', { class: connectionHealth(c) },
    html('th', { scope: 'row' }, portOf(c), html('span', { class: 'quiet' }, how)),
    html('td', {}, c.open.toLocaleString('en')),
    html('td', {}, rate(c.opened)),
    html('td', { class: 'fails' }, rate(c.failed)),
    ...[c.sent, c.received].map((bytes) => html('td', {}, bytes === '0' ? bytes : `${bytes}/s`)))];
  if (c.failures) rows.push(html('tr', { class: 'reason' }, html('td', { colspan: '6' }, c.failures)));
  return rows;
}

/** @param {DetailsResponse['methods'][0]} m */
function methodRows(m) {
  const slash = m.method.lastIndexOf('/');
  const rows = [html('tr', { class: health(m) },
    html('th', { scope: 'row', title: m.method }, html('span', { class: 'quiet' }, m.method.slice(0, slash + 1)), html('wbr'), m.method.slice(slash + 1)),
    html('td', {}, rate(m.per_minute)),
    html('td', { class: 'fails' }, failures(m)),
    ...[m.p50, m.p95, m.p99].map((p) => html('td', {}, duration(p))))];
  for (const o of m.failures) {
    rows.push(html('tr', { class: 'reason' }, html('td', { colspan: '6' }, `${o.minute.toLocaleString('en')} × ${outcome(o)}`)));
  }
  return rows;
}
