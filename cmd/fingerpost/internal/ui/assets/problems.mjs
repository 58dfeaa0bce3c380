// Finds the current problems, and rates their harm.

import { callHealth, connectionHealth, failures, outcome, plural, portOf, recently } from './format.mjs';
import { countPods, keyOf } from './graph.mjs';

/** @typedef {import('./types').Demotion} Demotion */
/** @typedef {import('./types').Edge} Edge */
/** @typedef {import('./types').Overview} Overview */
/** @typedef {import('./types').Problem} Problem */

/**
 * The kinds of problems, most harmful first. The load balancer has already limited the harm of a demoted pod.
 * @type {Problem['kind'][]}
 */
export const kinds = ['failing', 'failure', 'warning', 'demoted', 'mended', 'note'];

/**
 * Returns the problems of the given edges, and those that belong to no edge.
 * @param {Edge[]} edges
 * @param {Overview} overview
 * @returns {Problem[]}
 */
export function findProblems(edges, overview) {
  return [
    ...failingCalls(edges, overview.edges),
    ...edges.filter((e) => e.connections?.some((c) => connectionHealth(c) === 'failing')).map(failingConnections),
    ...overview.warnings.map((w) => ({ ...w, key: w.code, kind: w.severity, harm: 0 })),
    ...demotedPods(edges, overview.demoted),
    ...edges.filter((e) => callHealth(e) === 'mended').map(recoveringCalls),
  ];
}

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

/** @param {Edge} e */
const lastOutcome = (e) => outcome(e.last ? { status: e.last.status, reason_text: e.last.reason } : e.failures[0]);

/**
 * Returns a problem for each edge whose calls fail. The harm of a root cause includes the failures that it causes.
 * @param {Edge[]} edges
 * @param {Edge[]} all  including the edges that the filter hides
 * @returns {Problem[]}
 */
function failingCalls(edges, all) {
  const failing = all.filter((e) => callHealth(e) === 'failing');
  const chains = failing.map((edge) => ({ edge, ...causeOf(edge, failing) }));
  /** @type {Map<Edge, number>} */
  const caused = new Map();
  for (const { edge, cause } of chains) caused.set(cause, (caused.get(cause) ?? 0) + edge.failed);
  const shown = new Set(edges);
  return chains.filter(({ edge }) => shown.has(edge)).map(({ edge, cause, steps }) => ({
    key: keyOf(edge),
    kind: 'failing',
    steps,
    harm: caused.get(edge) ?? edge.failed,
    subject: nameOf(edge),
    headline: `✕ ${failures(edge)} failing`,
    details: [`${steps > 0 ? `caused by ${nameOf(cause)}` : ago(edge.last?.ago ?? 0)}: ${lastOutcome(edge)}`],
    edge,
  }));
}

/**
 * @param {Edge} edge
 * @returns {Problem}
 */
function failingConnections(edge) {
  const ports = (edge.connections ?? []).filter((c) => c.failed > 0);
  return {
    key: `connections ${keyOf(edge)}`,
    kind: 'failing',
    harm: ports.reduce((n, c) => n + c.failed, 0),
    subject: nameOf(edge),
    headline: '✕ connections failing',
    details: ports.map((c) => `port ${portOf(c)}: ${c.failures}`),
    edge,
  };
}

/**
 * Returns a problem for each called workload that has demoted pods.
 * @param {Edge[]} edges
 * @param {Demotion[]} all
 * @returns {Problem[]}
 */
function demotedPods(edges, all) {
  return [...new Set(all.map((d) => d.to))].flatMap((id) => {
    const [edge] = edges.filter((e) => e.to.id === id).sort((a, b) => b.calls - a.calls);
    if (!edge) return [];
    const demotions = all.filter((d) => d.to === id);
    const reasons = [...new Set(demotions.map((d) => d.reason))].sort().join(' or ');
    return {
      key: `demoted ${id}`,
      kind: 'demoted',
      harm: countPods(demotions),
      subject: edge.to.name,
      headline: `${plural(countPods(demotions), `${reasons} pod`)} demoted`,
      details: demotions.map((d) => d.text),
      edge,
    };
  });
}

/**
 * @param {Edge} edge
 * @returns {Problem}
 */
function recoveringCalls(edge) {
  return {
    key: keyOf(edge),
    kind: 'mended',
    harm: edge.failed,
    subject: nameOf(edge),
    headline: 'recovering',
    details: [`no failures for ${Math.round(edge.last?.ago ?? 0)}s; before that: ${lastOutcome(edge)}`],
    edge,
  };
}
