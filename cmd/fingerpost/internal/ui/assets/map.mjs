// The call map: an SVG of nodes and edges that supports panning and zooming.

import { setChildren, setText, svg } from './dom.mjs';
import { callHealth, compareHealth, describeConnections, failures, plural, rate } from './format.mjs';
import { arrange, arrowLength, boundsOf, labelHeight, labelWidth, nodeHeight, nodeWidth } from './layout.mjs';

/** @typedef {import('./types').Graph} Graph */
/** @typedef {import('./types').Layout} Layout */
/** @typedef {import('./types').MapEdge} MapEdge */
/** @typedef {import('./types').MapNode} MapNode */
/** @typedef {import('./types').Point} Point */

/** Maximum factor by which a text is condensed to fit its place. */
const maxCondensing = 1.5;

/** Maximum number of map units per pixel at which text is still legible. */
const smallest = 1.45;

export class CallMap {
  /** @type {Layout | null} */
  layout = null;
  /** @type {Graph | null} */
  graph = null;
  /** @type {Map<string, SVGGElement>} */
  elements = new Map();
  view = { x: 0, y: 0, width: 1, height: 1 };
  isFitted = true;

  /**
   * @param {SVGSVGElement} root
   * @param {{edge: (e: MapEdge) => void, node: (n: MapNode) => void}} open  click handlers
   */
  constructor(root, open) {
    this.root = root;
    this.open = open;
    this.edges = svg('g');
    this.labels = svg('g');
    this.nodes = svg('g');
    const arrows = ['good', 'idle', 'some', 'mended', 'failing'].map((name) =>
      svg('marker', { id: `arrow-${name}`, viewBox: '0 0 8 8', refX: 0.5, refY: 4, markerWidth: arrowLength, markerHeight: arrowLength, markerUnits: 'userSpaceOnUse', orient: 'auto', class: name },
        svg('path', { d: 'M0 0 8 4 0 8z' })));
    root.append(svg('defs', {}, ...arrows), this.edges, this.labels, this.nodes);
    new ResizeObserver(() => (this.isFitted ? this.fit() : this.setView(this.view))).observe(root);
    this.listen();
  }

  /** Discards the node positions, so that the next graph gets a new layout. */
  reset() {
    this.layout = null;
    this.isFitted = true;
  }

  /**
   * Shows a graph. Returns false if the whole graph does not fit at a legible size.
   * @param {Graph} graph
   */
  show(graph) {
    const layout = arrange(graph, this.layout);
    const isChanged = layout !== this.layout;
    this.layout = layout;
    this.graph = graph;
    const shown = new Set();
    for (const e of graph.edges.values()) for (const key of this.showEdge(e, layout)) shown.add(key);
    for (const n of graph.nodes.values()) shown.add(this.showNode(n, layout));
    for (const [id, element] of this.elements) {
      if (shown.has(id)) continue;
      element.remove();
      this.elements.delete(id);
    }
    const worstOnTop = [...graph.edges.values()].sort((a, b) => compareHealth(b.health, a.health) || a.id.localeCompare(b.id));
    setChildren(this.edges, worstOnTop.flatMap((e) => this.elements.get(`edge ${e.id}`) ?? []));
    this.root.setAttribute('aria-label', `Map of ${plural(graph.nodes.size, 'node')} and ${plural(graph.edges.size, 'edge')}. The table contains the same data.`);
    return !isChanged || !this.isFitted || this.fit() <= smallest;
  }

  /**
   * Returns the element for a key, creating it if needed.
   * @param {string} key
   * @param {SVGGElement} parent
   * @param {() => SVGElement[]} children
   */
  element(key, parent, children) {
    let g = this.elements.get(key);
    if (!g) {
      g = svg('g', {}, ...children());
      this.elements.set(key, g);
      parent.append(g);
    }
    return g;
  }

  /**
   * @param {MapEdge} e
   * @param {Layout} layout
   */
  showEdge(e, layout) {
    const state = e.health;
    const { path, label } = /** @type {import('./types').Route} */ (layout.edges.get(e.id));
    const open = () => this.graph?.edges.has(e.id) && this.open.edge(/** @type {MapEdge} */ (this.graph.edges.get(e.id)));
    const keys = [`edge ${e.id}`, `label ${e.id}`];
    const g = this.element(keys[0], this.edges, () => [svg('path', { class: 'line' }), svg('path', { class: 'hit', click: open }), svg('title')]);
    const [line, hit, title] = g.children;
    g.setAttribute('class', `edge ${state}`);
    const labelled = this.element(keys[1], this.labels, () => [
      svg('rect', { x: -labelWidth / 2, y: -labelHeight / 2, width: labelWidth, height: labelHeight, click: open }),
      svg('text', { y: -6 }),
      svg('text', { y: 14, class: 'fails' }),
    ]);
    const [, ...texts] = labelled.children;
    labelled.setAttribute('class', `label ${state}`);
    labelled.setAttribute('transform', `translate(${label.x} ${label.y})`);
    labelled.dataset.edge = e.id;
    line.setAttribute('d', path);
    line.setAttribute('marker-end', `url(#arrow-${state})`);
    line.setAttribute('stroke-width', (1.25 + Math.min(Math.log10(1 + e.per_minute) / 2, 2.5)).toFixed(2));
    hit.setAttribute('d', path);
    const isBlank = state === 'idle' && !isOnlyHeadless(e);
    describeEdge(e).forEach((text, i) => fitText(texts[i], isBlank ? '' : text, labelWidth));
    setText(title, `${e.edges[0].from.id} → ${e.edges[0].to.id}${e.edges.length > 1 ? ` and ${e.edges.length - 1} more` : ''}`);
    return keys;
  }

  /**
   * @param {MapNode} n
   * @param {Layout} layout
   */
  showNode(n, layout) {
    const key = `node ${n.id}`;
    const open = () => this.graph?.nodes.has(n.id) && this.open.node(/** @type {MapNode} */ (this.graph.nodes.get(n.id)));
    const g = this.element(key, this.nodes, () => [
      svg('rect', { width: nodeWidth, height: nodeHeight, rx: 7 }), svg('text', { x: 12, y: 19, class: 'name' }), svg('text', { x: 12, y: 34, class: 'kind' }), svg('title'),
      svg('g', { class: 'badge', transform: `translate(${nodeWidth / 2} -2)` },
        svg('rect', { x: -56, y: -8, width: 112, height: 16, rx: 8 }), svg('text', { y: 4 })),
    ]);
    if (!g.onclick) g.onclick = open;
    const [, name, kind, title, badge] = g.children;
    const place = /** @type {Point} */ (layout.nodes.get(n.id));
    const state = n.idle ? 'idle' : n.inside && n.inside.health !== 'idle' ? n.inside.health : '';
    g.setAttribute('class', `node ${state}${n.workloads > 0 ? ' group' : ''}${n.unreached ? ' unreached' : ''}`);
    g.classList.toggle('demoted', n.demoted > 0);
    g.setAttribute('transform', `translate(${place.x - nodeWidth / 2} ${place.y - nodeHeight / 2})`);
    let detail = n.workloads > 0 ? plural(n.workloads, 'workload') : n.unreached ? 'no endpoint reached' : n.namespace;
    if (n.inside && n.inside.failed > 0) detail = `${n.workloads > 0 ? 'internal' : 'to itself'}: ${describeFailures(n.inside)}`;
    if (n.idle) detail += ' · idle';
    fitText(name, n.name, nodeWidth - 20);
    fitText(kind, detail, nodeWidth - 20);
    fitText(badge.children[1], n.demoted > 0 ? `${plural(n.demoted, 'pod')} demoted` : '', 102);
    setText(title, n.workloads > 0 ? `namespace ${n.name}` : `${n.kind} ${n.namespace}/${n.name}`);
    return key;
  }

  /**
   * Highlights the edges for which isMarked returns true.
   * @param {(e: MapEdge) => boolean} isMarked
   */
  mark(isMarked) {
    for (const e of this.graph?.edges.values() ?? []) this.elements.get(`edge ${e.id}`)?.classList.toggle('marked', isMarked(e));
  }

  /**
   * Fits the map to the viewport, within the zoom range at which text is legible. If the map does not fit, centers on
   * the worst edge. Returns the map units per pixel that the whole map would need.
   */
  fit() {
    this.isFitted = true;
    const { clientWidth, clientHeight } = this.root;
    if (!this.layout || this.layout.nodes.size === 0 || clientWidth === 0 || clientHeight === 0) return 1;
    const box = boundsOf(this.layout);
    const needed = Math.max(box.width / clientWidth, box.height / clientHeight);
    const scale = Math.min(Math.max(needed, 0.87), smallest);
    const [width, height] = [scale * clientWidth, scale * clientHeight];
    const worst = [...(this.graph?.edges.keys() ?? [])].map((id) => this.layout?.edges.get(id)?.label).find((p) => p);
    /** @param {number} start @param {number} size @param {number} seen @param {number} [at] */
    const place = (start, size, seen, at = start) =>
      size <= seen ? start + (size - seen) / 2 : Math.min(Math.max(at - seen / 2, start), start + size - seen);
    this.setView({ x: place(box.x, box.width, width, worst?.x), y: place(box.y, box.height, height, worst?.y), width, height });
    return needed;
  }

  /** @param {{x: number, y: number, width: number, height: number}} view */
  setView(view) {
    const { clientWidth, clientHeight } = this.root;
    if (clientWidth === 0 || clientHeight === 0) return;
    view.height = (view.width * clientHeight) / clientWidth;
    this.view = view;
    this.root.setAttribute('viewBox', `${view.x} ${view.y} ${view.width} ${view.height}`);
  }

  /**
   * @param {number} factor  greater than 1 zooms out
   * @param {{x: number, y: number}} [at]  the fixed point, as a fraction of the width and height
   */
  zoom(factor, at = { x: 0.5, y: 0.5 }) {
    const { x, y, width, height } = this.view;
    const next = Math.min(Math.max(width * factor, 200), 20000);
    const change = next / width - 1;
    this.isFitted = false;
    this.setView({ x: x - at.x * width * change, y: y - at.y * height * change, width: next, height });
  }

  listen() {
    const root = this.root;
    root.addEventListener('wheel', (event) => {
      event.preventDefault();
      const box = root.getBoundingClientRect();
      this.zoom(Math.exp(event.deltaY / 500), { x: (event.clientX - box.x) / box.width, y: (event.clientY - box.y) / box.height });
    }, { passive: false });
    root.addEventListener('pointermove', (event) => {
      if (event.buttons !== 1 || (event.movementX === 0 && event.movementY === 0)) return;
      const scale = this.view.width / root.clientWidth;
      this.isFitted = false;
      this.setView({ ...this.view, x: this.view.x - event.movementX * scale, y: this.view.y - event.movementY * scale });
    });
  }
}

/**
 * Sets an SVG text. A text that is too wide is condensed, and truncated if that is not enough.
 * @param {Element} element
 * @param {string} content
 * @param {number} width
 */
function fitText(element, content, width) {
  const text = /** @type {SVGTextElement} */ (element);
  if ((text.dataset.content ?? '') === content) return; // measuring forces a reflow
  text.dataset.content = content;
  text.removeAttribute('textLength');
  setText(text, content);
  const excess = text.getComputedTextLength() / width;
  if (excess <= 1) return;
  if (excess > maxCondensing) setText(text, `${content.slice(0, Math.floor(content.length * maxCondensing / excess) - 3)}…`);
  text.setAttribute('textLength', String(width));
  text.setAttribute('lengthAdjust', 'spacingAndGlyphs');
}

/**
 * Reports whether an edge has only connections to a headless Service, whose calls are not measured.
 * @param {MapEdge} e
 */
function isOnlyHeadless(e) {
  return e.per_minute === 0 && e.edges.every((one) => !one.connections?.length) && e.edges.some((one) => one.headless);
}

/**
 * Returns the texts above and below an edge: its rate and its failures. They mention tunneled connections only if those
 * fail, or if there are no calls.
 * @param {MapEdge} e
 */
function describeEdge(e) {
  const connections = e.edges.flatMap((one) => one.connections ?? []);
  if (isOnlyHeadless(e)) return ['headless', ''];
  if (e.per_minute === 0) return describeConnections(connections);
  const failing = describeFailures(e) || (connections.some((c) => c.failed > 0) ? 'TCP fails' : '');
  return [rate(e.per_minute), failing];
}

/**
 * Formats an edge's failure rate, or the number of failing edges if it aggregates several.
 * @param {MapEdge} e
 */
function describeFailures(e) {
  if (e.failed === 0) return '';
  const failing = e.edges.filter((one) => callHealth(one) === 'failing').length;
  return failing > 0 && e.edges.length > 1 ? `${failing} of ${e.edges.length} fail` : `${failures(e)} fail`;
}
