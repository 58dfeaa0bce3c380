// Number formatting and health classification.

/** @typedef {{calls: number, failed: number, canceled?: number, unseen?: number, failing?: boolean, last?: {ago: number}}} Counts  for the last minute; last is the latest failure */

/** @typedef {import('./types').Connections} Connections */
/** @typedef {import('./types').Proxyless} Proxyless */

/** @param {number} calls  per minute */
export function rate(calls) {
  if (calls === 0) return '0';
  if (calls < 59.5) return `${Math.max(Math.round(calls), 1)}/min`;
  const second = calls / 60;
  return `${second < 10 ? Number(second.toFixed(1)) : Math.round(second).toLocaleString('en')}/s`;
}

/**
 * Returns the share of failed calls, or a dash if none is known to have failed but some may have.
 * @param {Counts} counts
 */
export function failures({ calls, failed, canceled = 0, unseen = 0 }) {
  const isUnknown = unseen > 0 || (canceled > 0 && canceled === calls);
  if (failed === 0) return isUnknown ? '–' : '0';
  const percent = (100 * failed) / (calls - canceled);
  if (percent < 0.1) return '<0.1 %';
  return `${percent < 10 ? Number(percent.toFixed(1)) : Math.min(Math.floor(percent), 100)} %`;
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds === 0) return '–';
  if (seconds >= 1) return `${Number(seconds.toFixed(seconds < 10 ? 1 : 0))} s`;
  return `${Number((1000 * seconds).toFixed(seconds < 0.01 ? 1 : 0))} ms`;
}

/** @typedef {import('./types').Health} Health */

/** Age in seconds at which a failure no longer counts as current. */
export const recently = 10;

/**
 * Reports whether calls appear to have recovered: some succeeded, and the latest failure is much older than the average
 * interval between failures.
 * @param {Counts} counts
 */
function isMended({ calls, failed, canceled = 0, last }) {
  return !!last && last.ago >= recently && calls - canceled > failed && last.ago * failed >= 3 * (60 - last.ago);
}

/**
 * Returns "failing" if the server says so, "mended" if the calls appear to have recovered since, "some" if fewer fail,
 * "good" if none fail, and "idle" if there are no calls.
 * @param {Counts} counts
 * @returns {Health}
 */
export function callHealth(counts) {
  const { calls, failed } = counts;
  if (calls === 0) return 'idle';
  if (failed === 0) return 'good';
  if (!counts.failing) return 'some';
  return isMended(counts) ? 'mended' : 'failing';
}

/**
 * Like callHealth, for connections. They are never idle, because the server sends only active ones.
 * @param {Connections} c
 */
export const connectionHealth = (c) => callHealth({ ...c, calls: Math.max(c.opened + c.failed, 1) });

/**
 * Returns the worst health of the calls and the connections.
 * @param {Counts & {connections?: Connections[], proxyless?: Proxyless}} counts
 */
export const health = (counts) => [
  callHealth(counts), callHealth({ calls: proxylessRate(counts), failed: 0 }), ...(counts.connections ?? []).map(connectionHealth),
].sort(compareHealth)[0];

/**
 * Returns an edge's proxyless calls per minute.
 * @param {{proxyless?: Proxyless}} edge
 */
export const proxylessRate = ({ proxyless }) => 60 * (proxyless?.calls_per_second ?? 0);

/** @param {Proxyless} p */
export const describeProxyless = ({ calls_per_second: calls, not_ok_per_second: failed }) =>
  `proxyless: ${rate(60 * calls)}, ${failures({ calls, failed })} not OK`;

/** @param {string} service */
export const describeHeadless = (service) => `headless Service ${service}: calls are not measured`;

/** @param {Connections} c */
export const portOf = (c) => String(c.port || 'other');

/**
 * Summarizes connections, such as ["3 open", "5 failed"]. Either text can be empty.
 * @param {Connections[]} all
 */
export function describeConnections(all) {
  const [open, opened, failed] = /** @type {const} */ (['open', 'opened', 'failed']).map((key) => all.reduce((n, c) => n + c[key], 0));
  const count = (/** @type {number} */ n) => n.toLocaleString('en');
  const state = open === 0 && opened > 0 ? `${rate(opened)} new` : `${count(open)} open`;
  return failed > 0 ? [open + opened > 0 ? state : '', `${count(failed)} failed`] : [state, ''];
}

const order = ['failing', 'mended', 'some', 'good', 'idle'];

/**
 * Orders health states, worst first.
 * @param {Health} a
 * @param {Health} b
 */
export const compareHealth = (a, b) => order.indexOf(a) - order.indexOf(b);

/**
 * Orders counts by health, worst first.
 * @param {Counts} a
 * @param {Counts} b
 */
export const byHealth = (a, b) => compareHealth(health(a), health(b));

/** @param {{status: string, reason_text: string}} outcome */
export const outcome = ({ status, reason_text: reason }) => (reason ? `${status}: ${reason}` : status);

/**
 * @param {number} n
 * @param {string} noun
 */
export const plural = (n, noun) => `${n.toLocaleString('en')} ${noun}${n === 1 ? '' : 's'}`;
