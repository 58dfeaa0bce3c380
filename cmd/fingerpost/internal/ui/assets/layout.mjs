// Computes the positions of the map's nodes and edges.
//
// Columns of nodes alternate with columns of labels. An edge crosses each column in a horizontal lane of its own, and
// bends only in the gaps between columns, so it never touches a node or another edge's label.

import { Graph, layout } from './dagre.mjs';

/** @typedef {import('./types').Box} Box */
/** @typedef {import('./types').Graph} MapGraph */
/** @typedef {import('./types').Layout} Layout */
/** @typedef {import('./types').Point} Point */

export const nodeWidth = 136;
export const nodeHeight = 44;
export const labelWidth = 60;
export const labelHeight = 34;
export const arrowLength = 8;
const gap = 32;
const columnWidth = nodeWidth + labelWidth + 2 * gap;
const nodeSpacing = 22;
const laneSpacing = 8;

/**
 * Lays out a graph with callers to the left of their callees. Existing nodes and edges keep their positions, unless most
 * nodes are new.
 * @param {MapGraph} graph
 * @param {Layout | null} previous
 * @returns {Layout}
 */
export function arrange(graph, previous) {
  const added = [...graph.nodes.keys()].filter((id) => !previous?.nodes.has(id));
  if (!previous || 2 * added.length > graph.nodes.size) return arrangeAll(graph);
  const edges = [...graph.edges.values()].filter((e) => !previous.edges.has(e.id));
  if (added.length + edges.length === 0) return previous;
  const nodes = new Map([...previous.nodes].filter(([id]) => graph.nodes.has(id)));
  const result = { nodes, edges: new Map([...previous.edges].filter(([id]) => graph.edges.has(id))) };
  for (const id of added) {
    const caller = nodes.get(edges.find((e) => e.to === id && nodes.has(e.from))?.from ?? '');
    const callee = nodes.get(edges.find((e) => e.from === id && nodes.has(e.to))?.to ?? '');
    const x = caller ? caller.x + columnWidth : callee ? callee.x - columnWidth : nodeWidth / 2;
    nodes.set(id, findRoom(result, { x, y: (caller ?? callee)?.y ?? 0, width: nodeWidth, height: nodeHeight }));
  }
  for (const e of edges) {
    const [from, to] = [e.from, e.to].map((id) => /** @type {Box} */ (nodes.get(id)));
    const distance = Math.abs(to.x - from.x);
    const width = distance === 0 ? nodeWidth : distance - nodeWidth - 2 * gap;
    const lane = findRoom(result, { x: (from.x + to.x) / 2, y: (from.y + to.y) / 2, width, height: labelHeight });
    result.edges.set(e.id, { path: pathOf(from, [lane], to), lanes: [lane], label: lane });
  }
  return result;
}

/** @param {Layout} layout */
const boxesOf = ({ nodes, edges }) => [...nodes.values(), ...[...edges.values()].flatMap((e) => e.lanes)];

/**
 * Moves a box up or down to the nearest place where it overlaps nothing.
 * @param {Layout} layout
 * @param {Box} box
 */
function findRoom(layout, box) {
  const others = boxesOf(layout).filter((b) => Math.abs(b.x - box.x) < (b.width + box.width) / 2);
  const clearance = (/** @type {Box} */ b) => (b.height + box.height + nodeSpacing + laneSpacing) / 2;
  const [y] = [box.y, ...others.flatMap((b) => [b.y + clearance(b) + 1, b.y - clearance(b) - 1])]
    .filter((y) => others.every((b) => Math.abs(b.y - y) >= clearance(b)))
    .sort((a, b) => Math.abs(a - box.y) - Math.abs(b - box.y));
  return { ...box, y };
}

/**
 * Returns the top left corner and the size of the area that all nodes and edges cover.
 * @param {Layout} layout
 */
export function boundsOf(layout) {
  const margin = 20;
  const x = boxesOf(layout).flatMap((b) => [b.x - b.width / 2, b.x + b.width / 2]);
  const y = boxesOf(layout).flatMap((b) => [b.y - b.height / 2, b.y + b.height / 2]);
  const [left, top] = [Math.min(...x) - margin, Math.min(...y) - margin];
  return { x: left, y: top, width: Math.max(...x) + margin - left, height: Math.max(...y) + margin - top };
}

/** @param {MapGraph} graph */
function arrangeAll(graph) {
  const g = new Graph();
  g.setGraph({ rankdir: 'LR', nodesep: nodeSpacing, edgesep: laneSpacing, ranksep: 2 * gap, acyclicer: 'greedy' });
  for (const id of [...graph.nodes.keys()].sort()) g.setNode(id, { width: nodeWidth, height: nodeHeight });
  for (const id of [...graph.edges.keys()].sort()) {
    const e = /** @type {import('./types').MapEdge} */ (graph.edges.get(id));
    g.setEdge(e.from, e.to, { width: labelWidth, height: labelHeight, labelpos: 'c' });
  }
  layout(g);
  /** @type {Layout} */
  const result = { nodes: new Map(), edges: new Map() };
  for (const id of graph.nodes.keys()) {
    const { x, y } = g.node(id);
    result.nodes.set(id, { x, y, width: nodeWidth, height: nodeHeight });
  }
  for (const e of graph.edges.values()) {
    const { x, y, points } = g.edge(e.from, e.to);
    // Between its ends, an edge has one point per column.
    const lanes = points.slice(1, -1).map((p, i) =>
      ({ ...p, width: i % 2 === 0 ? labelWidth : nodeWidth, height: p.x === x ? labelHeight : 0 }));
    result.edges.set(e.id, { path: pathOf(g.node(e.from), lanes, g.node(e.to)), lanes, label: { x, y } });
  }
  return result;
}

/**
 * Returns the SVG path from one node through the lanes to the arrowhead at another node.
 * @param {Point} from
 * @param {Box[]} lanes
 * @param {Point} to
 */
function pathOf(from, lanes, to) {
  const direction = from.x <= to.x ? 1 : -1;
  let [x, y] = [from.x + direction * nodeWidth / 2, from.y];
  const end = to.x - direction * (nodeWidth / 2 + arrowLength);
  let path = `M${x} ${y}`;
  if (from.x === to.x) { // leave on the right, cross the column, and enter on the left
    const [lane, right, left] = [lanes[0].y, x + gap / 2, end - gap / 3];
    return `${path}C${right} ${y} ${right} ${lane} ${x} ${lane}H${end}C${left} ${lane} ${left} ${to.y} ${end} ${to.y}`;
  }
  for (const lane of [...lanes, { x: end, y: to.y, width: 0 }]) {
    const start = lane.x - direction * lane.width / 2;
    const middle = (x + start) / 2;
    path += `C${middle} ${y} ${middle} ${lane.y} ${start} ${lane.y}`;
    [x, y] = [start + direction * lane.width, lane.y];
    if (lane.width > 0) path += `H${x}`;
  }
  return path;
}
