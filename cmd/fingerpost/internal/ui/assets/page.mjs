// Entry point of the "fingerpost ui" page.

import { Details } from './details.mjs';
import { byID, html, setText } from './dom.mjs';
import { plural } from './format.mjs';
import { hasWorkload, keyOf, makeGraph, select, sizes } from './graph.mjs';
import { List } from './list.mjs';
import { CallMap } from './map.mjs';
import { ProblemList } from './problem-list.mjs';

/** @typedef {import('./types').Edge} Edge */
/** @typedef {import('./types').Graph} Graph */
/** @typedef {import('./types').MapEdge} MapEdge */
/** @typedef {import('./types').MapNode} MapNode */
/** @typedef {import('./types').Overview} Overview */

const token = new URLSearchParams(location.hash.slice(1)).get('token') ?? '';

/**
 * Fetches JSON from the server. Throws a message for the user on failure.
 * @param {string} path
 * @param {Record<string, string>} [query]
 */
async function request(path, query = {}) {
  let response;
  try {
    response = await fetch(`data/${path}?${new URLSearchParams(query)}`, { headers: { Authorization: `Bearer ${token}` } });
  } catch {
    throw 'Cannot reach fingerpost ui. If the command has exited, run it again.';
  }
  if (!response.ok) throw (await response.text()).trim();
  return response.json();
}

/** @type {Overview | null} */
let overview = null;
/** @type {Graph | null} */
let graph = null;
/** Index into sizes. */
let size = 0;
/** Key of the edge in the details panel. */
let opened = '';
/** @type {{title: string, has: (e: Edge) => boolean} | null} the map selection that filters the list */
let chosen = null;

const namespace = byID('namespace');
const text = byID('text');
const details = new Details(request);
const list = new List({ open, point: mark });
const problems = new ProblemList({ open, point: mark });
const map = new CallMap(byID('map'), {
  edge(e) {
    if (e.edges.length === 1) open(keyOf(e.edges[0]));
    else choose(`${nameOf(e.from)} → ${nameOf(e.to)}`, (other) => hasWorkload(e.from, other.from) && hasWorkload(e.to, other.to));
  },
  node(n) {
    if (n.workloads === 0) choose(n.name, (e) => hasWorkload(n.id, e.from) || hasWorkload(n.id, e.to));
    else if (namespace.value !== n.namespace) {
      namespace.value = n.namespace;
      changeFilter();
    }
  },
});

/** @param {string} id */
const nameOf = (id) => graph?.nodes.get(id)?.name ?? id;

/**
 * Filters the list.
 * @param {string} title
 * @param {(e: Edge) => boolean} has
 */
function choose(title, has) {
  close();
  chosen = { title, has };
  list.reset();
  show();
  list.focus('');
}

function showAll() {
  chosen = null;
  list.reset();
  show();
}

/** @param {string} key */
function open(key) {
  const edge = overview?.edges.find((e) => keyOf(e) === key);
  if (!edge) return;
  opened = key;
  byID('all').hidden = true;
  details.open(edge);
  mark();
}

/** Closes the details panel. */
function close() {
  if (!opened) return;
  const key = opened;
  opened = '';
  details.close();
  byID('all').hidden = false;
  mark();
  list.focus(key);
}

/**
 * Highlights the open edge and the hovered edge on the map.
 * @param {string} [pointed]
 */
function mark(pointed = '') {
  map.mark((e) => e.edges.some((one) => keyOf(one) === opened || keyOf(one) === pointed));
}

/** Discards the layout, so that the next render computes a new one. */
function arrange() {
  graph = null;
  size = 0;
  map.reset();
}

function changeFilter() {
  arrange();
  chosen = null;
  list.reset();
  show();
}

/** Renders the latest overview. */
function show() {
  if (!overview) return;
  const edges = select(overview.edges, namespace.value, text.value);
  graph = makeGraph(edges, overview.demoted, namespace.value, graph, sizes[size]);
  while (!map.show(graph) && size < sizes.length - 1) {
    size++;
    map.reset();
    graph = makeGraph(edges, overview.demoted, namespace.value, null, sizes[size]);
  }
  const isEmpty = edges.length === 0;
  byID('empty').hidden = !isEmpty;
  setText(byID('empty'), overview.edges.length === 0 ? 'No calls reported yet.' : 'No calls match the filter.');
  setText(byID('omitted'), graph.omitted > 0 ? `${plural(graph.omitted, 'more edge')} in the table` : '');
  const listed = chosen ? edges.filter(chosen.has) : edges;
  setText(byID('list-title'), chosen ? chosen.title : 'All calls');
  byID('show-all').hidden = !chosen;
  list.show(listed);
  problems.show(edges, overview);
  mark();
}

/** Populates the namespace selector. */
function showNamespaces() {
  const names = new Set((overview?.edges ?? []).flatMap((e) => [e.from.namespace, e.to.namespace]));
  names.add(namespace.value);
  names.delete('');
  const all = ['', ...[...names].sort()];
  if (all.length === namespace.options.length && all.every((name, i) => namespace.options[i].value === name)) return;
  const value = namespace.value;
  namespace.replaceChildren(...all.map((name) => html('option', { value: name }, name || 'all')));
  namespace.value = value;
}

/**
 * Shows the time of the data, and any error. Screen readers announce the error.
 * @param {string} error
 */
function showState(error) {
  const at = overview && new Date(Date.now() - 1000 * overview.age).toLocaleTimeString('en-GB');
  setText(byID('state'), overview ? `${overview.asked}, as of ${at}` : '');
  setText(byID('error'), error && overview ? `Showing data from ${at}. ${error}` : error);
}

async function refresh() {
  let pause = 5;
  try {
    const isFirst = overview === null;
    /** @type {Overview} */
    const response = await request('calls');
    overview = response;
    pause = Math.max(response.pause, 1);
    if (isFirst && response.namespace) {
      namespace.append(html('option', { value: response.namespace }, response.namespace));
      namespace.value = response.namespace;
    }
    showNamespaces();
    show();
    const edge = response.edges.find((e) => keyOf(e) === opened);
    if (edge && !isFirst) details.update(edge);
    showState(response.error);
  } catch (error) {
    showState(String(error));
  }
  setTimeout(refreshIfVisible, 1000 * pause);
}

/** Refreshes, or waits until the page is visible again. */
function refreshIfVisible() {
  if (document.hidden) document.addEventListener('visibilitychange', refreshIfVisible, { once: true });
  else refresh();
}

namespace.addEventListener('change', changeFilter);
/** @type {number | undefined} */
let typing;
text.addEventListener('input', () => {
  clearTimeout(typing);
  typing = setTimeout(changeFilter, 150); // debounce
});
byID('show-all').addEventListener('click', showAll);
byID('close').addEventListener('click', close);
byID('zoom-in').addEventListener('click', () => map.zoom(0.8));
byID('zoom-out').addEventListener('click', () => map.zoom(1.25));
byID('fit').addEventListener('click', () => {
  arrange();
  show();
});
document.addEventListener('keydown', (event) => {
  if (event.key !== 'Escape') return;
  if (opened) close();
  else if (chosen) showAll();
});
refresh();
