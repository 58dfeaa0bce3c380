// The list of current problems, most harmful first. Each is a headline that expands to its details.

import { byID, html, setChildren, setParagraphs, setText } from './dom.mjs';
import { health, plural } from './format.mjs';
import { keyOf } from './graph.mjs';
import { findProblems, kinds } from './problems.mjs';

/** @typedef {import('./types').Edge} Edge */
/** @typedef {import('./types').Overview} Overview */
/** @typedef {import('./types').Problem} Problem */

/** Number of problems of each kind that are shown at first. */
const maxPerKind = 5;

/** Relative change of a problem's harm that is ignored, so that similar problems do not keep changing places. */
const tolerance = 0.2;

export class ProblemList {
  /** @type {Map<string, {element: HTMLLIElement, problem: Problem, place: number}>} the displayed problems, by key */
  items = new Map();
  allClear = html('li');
  isExpanded = false;

  /** @param {{open: (key: string) => void, point: (key: string) => void}} on  callbacks for opening and hovering over an edge */
  constructor(on) {
    this.on = on;
    this.root = byID('problems');
  }

  /**
   * Shows the problems among the given edges.
   * @param {Edge[]} edges
   * @param {Overview} overview
   */
  show(edges, overview) {
    const all = this.sort(findProblems(edges, overview));
    const rest = new Set(kinds.flatMap((kind) => all.filter((p) => p.kind === kind).slice(maxPerKind)));
    const shown = all.filter((p) => this.isExpanded || !rest.has(p));
    this.items = new Map(shown.map((problem, place) => [problem.key, { element: this.item(problem), problem, place }]));
    this.allClear.className = overview.error ? 'warning' : 'good';
    setText(this.allClear, describeAllClear(edges, overview));
    const elements = [...this.items.values()].map((item) => item.element);
    setChildren(this.root, all.every((p) => p.kind === 'note') ? [this.allClear, ...elements] : elements);

    const more = byID('more-problems');
    more.hidden = rest.size === 0;
    setText(more, this.isExpanded ? 'Show fewer' : `Show ${plural(rest.size, 'more problem')}`);
    more.onclick = () => {
      this.isExpanded = !this.isExpanded;
      this.show(edges, overview);
    };

    const notes = byID('notes');
    notes.hidden = overview.missing.length === 0;
    setText(notes.firstElementChild, `${plural(overview.missing.length, 'note')} about missing metrics`);
    setParagraphs(notes.lastElementChild, overview.missing);
  }

  /**
   * Sorts problems by kind, then root causes before their effects, then by harm. Nothing moves while the list is in use.
   * @param {Problem[]} problems
   */
  sort(problems) {
    for (const p of problems) {
      const before = this.items.get(p.key)?.problem.harm ?? 0;
      if (Math.abs(p.harm - before) < tolerance * before) p.harm = before;
    }
    const isUsed = this.root.matches(':hover, :has(:focus-visible)');
    const place = (/** @type {Problem} */ p) => (isUsed ? this.items.get(p.key)?.place ?? this.items.size : 0);
    return problems.sort((a, b) =>
      place(a) - place(b) || kinds.indexOf(a.kind) - kinds.indexOf(b.kind) || (a.steps ?? 0) - (b.steps ?? 0) || b.harm - a.harm);
  }

  /**
   * Returns the list item for a problem. It reuses an existing item, which stays expanded.
   * @param {Problem} p
   */
  item(p) {
    const item = this.items.get(p.key)?.element ?? html('li', {}, html('details', {},
      html('summary', {}, html('strong'), ' ', html('span')),
      html('div', { class: 'quiet' }),
      html('button', { type: 'button', class: 'link', hidden: !p.edge }, 'Inspect')));
    const [summary, details, button] = item.children[0].children;
    const edge = p.edge ? keyOf(p.edge) : '';
    item.className = p.steps ? `${p.kind} effect` : p.kind;
    item.onpointerenter = () => this.on.point(edge);
    item.onpointerleave = () => this.on.point('');
    /** @type {HTMLElement} */ (button).onclick = () => this.on.open(edge);
    setText(summary.children[0], p.subject ?? '');
    setText(summary.children[1], p.headline);
    setParagraphs(details, p.details);
    return item;
  }
}

/**
 * Returns the text for a list without problems.
 * @param {Edge[]} edges
 * @param {Overview} overview
 */
function describeAllClear(edges, overview) {
  if (overview.error) return 'The current state is unknown.';
  const period = `${overview.missing.length > 0 ? 'reported ' : ''}in the last minute`;
  return edges.some((e) => health(e) !== 'idle') ? `✓ No problems ${period}.` : `No calls ${period}.`;
}
