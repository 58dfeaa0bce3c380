// Reduces the edges to a graph that is small enough to read.

import { byHealth, compareHealth, health, portOf, proxylessRate } from './format.mjs';

/** @typedef {import('./types').Demotion} Demotion */
/** @typedef {import('./types').Edge} Edge */
/** @typedef {import('./types').Graph} Graph */
/** @typedef {import('./types').MapNode} MapNode */
/** @typedef {import('./types').MapEdge} MapEdge */
/** @typedef {import('./types').Workload} Workload */

/**
 * Limits on the size of the map. The page uses the first limit at which text is legible.
 * @type {{nodes: number, edges: number}[]}
 */
export const sizes = [{ nodes: 40, edges: 70 }, { nodes: 26, edges: 40 }, { nodes: 17, edges: 24 }, { nodes: 11, edges: 14 }];

/**
 * Returns the edges that match every search word and have an end in the namespace. Calls that reached no endpoint are
 * omitted after a minute.
 * @param {Edge[]} edges
 * @param {string} namespace  empty: all
 * @param {string} text
 */
export function select(edges, namespace, text) {
  const words = text.toLowerCase().split(/\s+/).filter(Boolean);
  return edges.filter((e) => {
    if (e.to.unreached && health(e) === 'idle') return false;
    if (namespace && e.from.namespace !== namespace && e.to.namespace !== namespace) return false;
    if (words.length === 0) return true;
    const all = [e.from.id, e.to.id, ...e.methods, ...(e.connections ?? []).map(portOf)].join(' ').toLowerCase();
    return words.every((w) => all.includes(w));
  });
}

/** @param {Edge} e */
export const keyOf = (e) => `${e.from.id}\n${e.to.id}`;

/** @param {string} namespace */
const groupOf = (namespace) => `namespace ${namespace}`;

/**
 * Reports whether a map node represents the workload.
 * @param {string} node  ID of a [MapNode]
 * @param {Workload} w
 */
export const hasWorkload = (node, w) => node === w.id || node === groupOf(w.namespace);

/**
 * Counts demoted pods. A pod has one demotion per destination.
 * @param {Demotion[]} demotions
 */
export const countPods = (demotions) => new Set(demotions.map((d) => d.pod)).size;

/**
 * Builds the graph for the edges. If it would be too large, namespaces collapse into single nodes, and failing edges
 * and workloads with demoted pods take priority. Edges of the previous graph are kept if there is room.
 * @param {Edge[]} edges
 * @param {Demotion[]} demotions
 * @param {string} namespace  always expanded
 * @param {Graph | null} previous
 * @param {{nodes: number, edges: number}} size
 * @returns {Graph}
 */
export function makeGraph(edges, demotions, namespace, previous, size) {
  const open = openNamespaces(edges, namespace, previous, size.nodes);
  /** @type {Map<string, MapEdge>} */
  const all = new Map();
  /** @type {Map<string, MapNode>} */
  const nodes = new Map();
  /** @type {Map<string, Set<string>>} */
  const members = new Map();
  /** @param {Workload} w @param {boolean} isCalling */
  const add = (w, isCalling) => {
    const isOpen = open.has(w.namespace);
    const id = isOpen ? w.id : groupOf(w.namespace);
    if (!nodes.has(id)) {
      const name = isOpen ? w.name : w.namespace || 'unknown';
      const kind = isOpen ? w.kind : 'namespace';
      nodes.set(id, { id, name, namespace: w.namespace, kind, workloads: 0, demoted: 0, inside: null, unreached: isOpen && !!w.unreached, idle: true });
      members.set(id, new Set());
    }
    members.get(id)?.add(w.id);
    if (isCalling) /** @type {MapNode} */ (nodes.get(id)).idle = false;
    return id;
  };
  for (const e of edges) {
    const isActive = health(e) !== 'idle';
    const [from, to] = [add(e.from, isActive), add(e.to, isActive)];
    const id = `${from}\n${to}`;
    const edge = all.get(id) ?? { id, from, to, calls: 0, per_minute: 0, failed: 0, canceled: 0, health: 'idle', edges: [] };
    edge.calls += e.calls;
    edge.per_minute += e.per_minute + proxylessRate(e);
    edge.failed += e.failed;
    edge.canceled += e.canceled ?? 0;
    if (compareHealth(health(e), edge.health) < 0) edge.health = health(e);
    edge.edges.push(e);
    all.set(id, edge);
  }
  for (const [id, node] of nodes) {
    if (!open.has(node.namespace)) node.workloads = members.get(id)?.size ?? 0;
    node.demoted = countPods(demotions.filter((d) => members.get(id)?.has(d.to)));
  }

  const kept = previous?.edges;
  const sorted = [...all.values()].sort((a, b) =>
    compareHealth(a.health, b.health) || Number(kept?.has(b.id) ?? 0) - Number(kept?.has(a.id) ?? 0) || b.calls - a.calls);
  const failing = sorted.filter((e) => e.health === 'failing');
  const toDemoted = [...nodes.values()].filter((n) => n.demoted > 0).flatMap((n) => sorted.find((e) => e.to === n.id) ?? []);
  /** @type {Graph} */
  const graph = { nodes: new Map(), edges: new Map(), open, omitted: 0 };
  for (const e of new Set([...failing, ...toDemoted, ...sorted])) {
    const added = new Set([e.from, e.to].filter((id) => !graph.nodes.has(id)));
    if (graph.nodes.size + added.size > size.nodes || (e.from !== e.to && graph.edges.size >= size.edges)) {
      graph.omitted += e.edges.length;
      continue;
    }
    for (const id of added) graph.nodes.set(id, /** @type {MapNode} */ (nodes.get(id)));
    if (e.from === e.to) /** @type {MapNode} */ (nodes.get(e.from)).inside = e;
    else graph.edges.set(e.id, e);
  }
  return graph;
}

/**
 * Returns the namespaces to expand into workloads, as far as there is room: first the selected namespace, then those
 * that were already expanded, then those with failures. Without a selection, a namespace that has most of the workloads
 * counts as selected, because the map would otherwise be nearly empty.
 * @param {Edge[]} edges
 * @param {string} namespace
 * @param {Graph | null} previous
 * @param {number} maxNodes
 */
function openNamespaces(edges, namespace, previous, maxNodes) {
  /** @type {Map<string, {name: string, workloads: Set<string>, calls: number, failed: number}>} */
  const all = new Map();
  for (const e of edges) {
    for (const w of [e.from, e.to]) {
      const n = all.get(w.namespace) ?? { name: w.namespace, workloads: new Set(), calls: 0, failed: 0 };
      n.workloads.add(w.id);
      n.calls += e.calls;
      n.failed += e.failed;
      all.set(w.namespace, n);
    }
  }
  const total = [...all.values()].reduce((sum, n) => sum + n.workloads.size, 0);
  namespace ||= [...all.values()].find((n) => 2 * n.workloads.size > total)?.name ?? '';
  /** @param {string} name */
  const rank = (name) => (name === namespace ? 2 : previous?.open.has(name) ? 1 : 0);
  let nodes = all.size;
  const open = new Set();
  for (const n of [...all.values()].sort((a, b) => rank(b.name) - rank(a.name) || byHealth(a, b) || b.failed - a.failed || b.calls - a.calls)) {
    if (n.name !== namespace && nodes + n.workloads.size - 1 > maxNodes) continue;
    nodes += n.workloads.size - 1;
    open.add(n.name);
  }
  return open;
}
