// The list of current problems: root causes first, then their effects, then edges that appear to have recovered, then
// failing connections, then demoted pods.

import { byID, html, setChildren, setText } from './dom.mjs';
import { callHealth, connectionHealth, failures, health, outcome, portOf, recently } from './format.mjs';
import { keyOf } from './graph.mjs';

/** @typedef {import('./types').Edge} Edge */
/** @typedef {import('./types').Overview} Overview */

const maxProblems = 5;

/**
 * Follows the chain of failing edges that starts at an edge, and returns its root cause and length. An edge is its own
 * cause if its callee was not reached, or if none of the callee's own calls fail at least half as often.
 * @param {Edge} edge
 * @param {Edge[]} failing
 */
function causeOf(edge, failing) {
  const seen = new Set([edge]);
  let cause = edge;
  for (;;) {
    const code = cause.failures[0].reason_code;
    const isAnswered = !code || code === 'deadline_exceeded'; // a server that waits for a dependency misses the deadline
    const next = isAnswered && failing.filter((e) => e.from.id === cause.to.id && 2 * e.failed >= cause.failed).sort((a, b) => b.failed - a.failed)[0];
    if (!next) return { cause, steps: seen.size - 1 };
    if (seen.has(next)) return { cause: edge, steps: 0 }; // a cycle
    seen.add(next);
    cause = next;
  }
}

/** @param {Edge} e */
const nameOf = (e) => `${e.from.name} → ${e.to.name}`;

/** @param {number} seconds */
const ago = (seconds) => (seconds < recently ? 'just now' : `${Math.round(seconds)}s ago`);

export class Problems {
  /** @type {Map<string, HTMLLIElement>} */
  items = new Map();
  /** @type {string[]} keys of the displayed edges, in order */
  order = [];

  /** @param {(key: string) => void} open  called when an edge is clicked */
  constructor(open) {
    this.open = open;
    this.root = byID('problems');
  }

  /**
   * Shows the problems among the given edges.
   * @param {Edge[]} edges
   * @param {Overview} overview
   */
  show(edges, overview) {
    const failing = overview.edges.filter((e) => callHealth(e) === 'failing');
    const causes = new Map(failing.map((e) => [keyOf(e), causeOf(e, failing)]));
    const rank = (/** @type {Edge} */ e) => causes.get(keyOf(e))?.steps ?? Infinity;
    const wrong = edges.filter((e) => ['failing', 'mended'].includes(callHealth(e)));
    const place = (/** @type {Edge} */ e) => this.order.indexOf(keyOf(e)) + 1 || Infinity;
    const compare = (/** @type {number} */ a, /** @type {number} */ b) => (a === b ? 0 : a - b);
    // Keep the order stable: an item moves only if its rank changes, and never while the list is hovered or focused. If
    // the list overflows, show the worst edges.
    const isUsed = this.root.matches(':hover, :focus-within');
    const isFull = wrong.length > maxProblems;
    wrong.sort((a, b) => (isUsed && compare(place(a), place(b))) || compare(rank(a), rank(b)) || (!isFull && compare(place(a), place(b))) || b.failed - a.failed);
    const shown = wrong.slice(0, maxProblems);
    const items = shown.map((e) => this.problem(e, causes.get(keyOf(e))?.cause));
    if (wrong.length > maxProblems) items.push(this.item('more', 'failing', `${wrong.length - maxProblems} more at the top of the table`));
    const cut = edges.filter((e) => e.connections?.some((c) => connectionHealth(c) === 'failing'));
    items.push(...cut.slice(0, maxProblems).map((e) => this.connectionProblem(e)));
    if (cut.length > maxProblems) {
      items.push(this.item('more connections', 'failing', `${cut.length - maxProblems} more with failing connections in the table`));
    }
    const demoted = overview.demoted.filter((d) => edges.some((e) => e.to.id === d.to));
    for (const d of demoted.slice(0, maxProblems)) items.push(this.item(`demoted ${d.id}`, 'demoted', d.text));
    if (demoted.length > maxProblems) {
      items.push(this.item('more demoted', 'demoted', `${demoted.length - maxProblems} more demoted; see fingerpost top --by pod`));
    }
    for (const note of overview.notes) items.push(this.item(`note ${note}`, 'note', note));
    if (items.length === 0 && overview.error) items.push(this.item('stale', 'note', 'The current state is unknown.'));
    if (items.length === 0) {
      items.push(this.item('good', 'good', edges.some((e) => health(e) !== 'idle') ? '✓ No problems in the last minute.' : 'No calls in the last minute.'));
    }
    this.order = shown.map(keyOf);
    setChildren(this.root, items);
    const kept = new Set(items);
    for (const [key, item] of this.items) if (!kept.has(item)) this.items.delete(key);
  }

  /**
   * Returns the list item for a key, creating it if needed, and sets its text.
   * @param {string} key
   * @param {string} state
   * @param {string} text
   */
  item(key, state, text) {
    const item = this.items.get(key) ?? html('li', { class: state });
    this.items.set(key, item);
    setText(item, text);
    return item;
  }

  /**
   * Returns the list item with a link to an edge, creating it if needed.
   * @param {string} key
   * @param {Edge} e
   */
  linkItem(key, e) {
    const item = this.items.get(key) ?? html('li', {},
      html('button', { type: 'button', class: 'link', click: () => this.open(keyOf(e)) }, nameOf(e)), ' ', html('span'), html('div', { class: 'quiet why' }));
    this.items.set(key, item);
    return item;
  }

  /**
   * Returns the list item for an edge whose connections fail.
   * @param {Edge} e
   */
  connectionProblem(e) {
    const item = this.linkItem(`connections ${keyOf(e)}`, e);
    item.className = 'failing';
    const [, state, why] = item.children;
    setText(state, '✕ connections failing');
    setText(why, (e.connections ?? []).filter((c) => c.failed > 0).map((c) => `port ${portOf(c)}: ${c.failures}`).join('; '));
    return item;
  }

  /**
   * Returns the list item for an edge whose calls fail.
   * @param {Edge} e
   * @param {Edge} [cause]
   */
  problem(e, cause) {
    const item = this.linkItem(keyOf(e), e);
    item.className = callHealth(e);
    const [, state, why] = item.children;
    let text = outcome(e.last ? { status: e.last.status, reason_text: e.last.reason } : e.failures[0]);
    if (cause && cause !== e) text = `caused by ${nameOf(cause)}: ${text}`;
    else if (cause && e.last) text = `${ago(e.last.ago)}: ${text}`;
    setText(state, cause ? `✕ ${failures(e)} failing` : `recovering: no failures for ${Math.round(e.last?.ago ?? 0)}s`);
    setText(why, text);
    why.setAttribute('title', text);
    return item;
  }
}
